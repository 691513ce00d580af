//! Keys and certificates, for every part that speaks TLS.
//!
//! | file | content |
//! | --- | --- |
//! | `certificate` | reading certificates and keys |
//! | `cluster_ca` | issuing the cluster's own certificates |
//! | `x509`, `pem_file` | a parsed certificate; replacing its file atomically |
//! | `operator` | an operator's name and role in a certificate |
//! | `expiry_tolerant` | reaching a node whose certificate has expired |
//! | `raw_key` | verifying a handshake against a bare public key |

pub mod certificate;
pub mod cluster_ca;
pub mod expiry_tolerant;
pub mod operator;
pub mod pem_file;
pub mod raw_key;
pub mod x509;
