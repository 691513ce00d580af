//! Pure. SMTP on the wire, both directions: addresses, commands, replies, message data. Knows no queue and no socket.

pub mod address;
pub mod auth;
pub mod chunk;
pub mod command;
pub mod data;
pub mod dsn_options;
pub mod line;
pub mod reply;
pub mod xclient;
