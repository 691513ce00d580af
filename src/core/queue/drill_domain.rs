//! Pure. The reserved domains of drills, `ID.drill.invalid`.
//!
//! A drill's secret hashes to its only mailbox, and the mailbox hashes to its id. Every node can
//! therefore check a recipient or a secret against the route table, which reveals neither.

use aws_lc_rs::digest::{SHA256, digest};

use crate::smtp::address::Mailbox;

/// The end of every drill's domain. DNS never resolves `.invalid` (RFC 6761 §6.4).
pub const SUFFIX: &str = ".drill.invalid";

fn hash(text: &str, bytes: usize) -> String {
    data_encoding::HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..bytes])
}

/// Returns the local part of a drill's recipient.
pub fn mailbox(secret: &str) -> String {
    hash(secret, 12)
}

fn id_of_mailbox(local: &str) -> String {
    hash(local, 8)
}

/// Returns a drill's public id.
pub fn id(secret: &str) -> String {
    id_of_mailbox(&mailbox(secret))
}

/// Returns a drill's domain.
pub fn domain(secret: &str) -> String {
    id(secret) + SUFFIX
}

/// True for the domain of any drill.
pub fn is_reserved(domain: &str) -> bool {
    domain.ends_with(SUFFIX)
}

/// True for an address in a drill's domain other than that drill's recipient.
pub fn is_forbidden(address: &Mailbox) -> bool {
    address.domain().strip_suffix(SUFFIX).is_some_and(|id| id != id_of_mailbox(address.local()))
}
