//! Servers that the tests run as peers.

pub mod dovecot;
pub mod exim;
pub mod far_host;
pub mod graph;
pub mod haproxy;
pub mod knot;
pub mod ldap_servers;
pub mod log_servers;
pub mod milter;
pub mod name_server;
pub mod odd_directory;
pub mod odd_host;
pub mod odd_issuer;
pub mod odd_scanner;
pub mod opendmarc;
pub mod postfix;
pub mod question;
pub mod scanners;
pub mod tls_server;
pub mod unbound;
pub mod zone_server;
