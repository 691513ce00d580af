//! Replies to RCPT.
