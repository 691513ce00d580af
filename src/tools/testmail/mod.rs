//! Test messages, and the plain SMTP client and server that drills, `bench` and the demo share.

pub(crate) mod mail;
pub(crate) mod smtp_client;
pub(crate) mod smtp_server;
