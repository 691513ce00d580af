//! Mail and name servers that the tests run as peers.

pub mod dovecot;
pub mod exim;
pub mod haproxy;
pub mod knot;
pub mod milter;
pub mod name_server;
pub mod odd_host;
pub mod odd_scanner;
pub mod opendmarc;
pub mod postfix;
pub mod question;
pub mod scanners;
pub mod unbound;
pub mod zone_server;
