//! Tests of the test mail.
