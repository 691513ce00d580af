//! Tests of the list of our addresses.
