//! Verifies a receipt offline, as JSON or as a page.
//!
//! The signatures cover the data. The file must also equal, octet for octet, the text that this
//! data produces, so a page cannot show anything but what the nodes signed.

use anyhow::{Context, ensure};
use data_encoding::HEXLOWER;
use rustls::pki_types::CertificateDer;

use super::page;
use super::receipt::{FORMAT, Receipt};
use super::signature::{self, Fingerprint};

/// The authorities that the verifier trusts. A receipt's own certificates earn no trust.
#[derive(Default)]
pub struct Trust {
    /// Certificates of authorities.
    pub certificates: Vec<CertificateDer<'static>>,
    /// SHA-256 digests of authorities' certificates, which are then taken from the receipt.
    pub fingerprints: Vec<[u8; 32]>,
}

/// A receipt that has passed every check.
#[derive(Debug)]
pub struct Verified {
    /// The receipt.
    pub receipt: Receipt,
    /// The trusted authorities that issued the signers' certificates.
    pub authorities: Vec<Fingerprint>,
}

/// Verifies the contents of a receipt file.
///
/// # Errors
/// The first check that fails.
pub fn verify(file: &[u8], trust: &Trust) -> anyhow::Result<Verified> {
    const UNREADABLE: &str = "not a Holdfast receipt, or one that was changed";
    let embedded =
        if file.starts_with(b"<") { Some(page::embedded_json(file).context(UNREADABLE)?) } else { None };
    let json = embedded.as_deref().unwrap_or(file);
    let receipt: Receipt = serde_json::from_slice(json).ok().context(UNREADABLE)?;
    ensure!(
        receipt.format == FORMAT,
        "its format is not {FORMAT}: it was changed, or needs a newer Holdfast"
    );
    same(json, &receipt.to_json(), "JSON")?;
    let nodes: Vec<u64> = receipt.statements().map(|statement| statement.node).collect();
    ensure!(
        !nodes.is_empty() && nodes == receipt.inquiry.nodes && nodes.is_sorted_by(|a, b| a < b),
        "its statements are not those of the nodes that were asked: the receipt was changed"
    );
    let is_pinned = |der: &CertificateDer<'_>| {
        trust.fingerprints.iter().any(|pin| HEXLOWER.encode(pin) == Fingerprint::of(der).sha256)
    };
    let mut authorities = Vec::new();
    for answer in &receipt.answers {
        let mut trusted = trust.certificates.clone();
        trusted.extend(signature::chain_of(answer).pop().filter(is_pinned));
        let authority = signature::check(&receipt.inquiry, answer, &trusted)?;
        if !authorities.contains(&authority) {
            authorities.push(authority);
        }
    }
    let cluster = &receipt.answers[0].statement.cluster;
    ensure!(
        receipt.statements().all(|other| other.cluster == *cluster),
        "its nodes belong to different clusters"
    );
    if embedded.is_some() {
        same(file, &page::render(&receipt), "page")?;
    }
    Ok(Verified { receipt, authorities })
}

fn same(found: &[u8], expected: &str, what: &str) -> anyhow::Result<()> {
    ensure!(
        found == expected.as_bytes(),
        "the {what} departs from the signed data at octet {}: the receipt was changed",
        found.iter().zip(expected.as_bytes()).take_while(|(a, b)| a == b).count() + 1
    );
    Ok(())
}
