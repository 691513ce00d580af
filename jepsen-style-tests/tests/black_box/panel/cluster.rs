//! Tests of the cluster page for staff.
