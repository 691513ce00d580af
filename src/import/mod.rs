//! Mailbox lists as other programs export them.
