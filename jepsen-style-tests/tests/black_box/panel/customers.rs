//! Tests of creating, changing and removing customers.
