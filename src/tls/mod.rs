//! Keys and certificates, for every part that speaks TLS.

pub mod certificate;
pub(crate) mod raw_key;
