//! The SMTP and LMTP client.

pub mod connection;
pub mod credentials;
pub(crate) mod envelope;
pub mod reply_policy;
pub(crate) mod transaction;
