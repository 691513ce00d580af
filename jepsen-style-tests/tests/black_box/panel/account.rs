//! Tests of a person's own account and sessions.
