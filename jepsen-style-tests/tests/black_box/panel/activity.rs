//! Tests of the record of who looked at and changed what.
