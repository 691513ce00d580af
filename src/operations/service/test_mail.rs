//! Sends a test mail and follows it.
