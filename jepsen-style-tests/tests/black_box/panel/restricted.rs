//! Tests of the absence of restricted customers for unmarked staff.
