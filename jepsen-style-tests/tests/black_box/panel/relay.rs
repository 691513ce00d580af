//! Tests of the relay that a customer names.
