//! Verifies a receipt offline, as JSON or as a page.
//!
//! The signatures cover the data. The file must also equal, octet for octet, the text that this
//! data produces, so a page cannot show anything but what the nodes signed.
//!
//! Each form verifies without the other. Nothing is trusted by default: the authorities come from
//! `--ca`, from `--ca-fingerprint` (as `openssl x509 -noout -fingerprint -sha256` prints it), or
//! else from `[cluster] ca` and the `retired-ca.crt` beside it. A fleet's receipt needs the
//! authority of each cluster that signed, and one authority may sign for only one cluster.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use data_encoding::HEXLOWER;
use rustls::pki_types::CertificateDer;
use serde::Serialize;

use super::page;
use super::receipt::{AskedCluster, Receipt};
use super::signature::{self, Fingerprint};

/// The authorities that the verifier trusts. A receipt's own certificates earn no trust.
#[derive(Default)]
pub struct Trust {
    /// Certificates of authorities.
    pub certificates: Vec<CertificateDer<'static>>,
    /// SHA-256 digests of authorities' certificates, which are then taken from the receipt.
    pub fingerprints: Vec<[u8; 32]>,
}

impl Trust {
    /// Lists the trusted authorities, with the answer's own if that is pinned.
    pub(super) fn for_answer(&self, answer: &super::receipt::Answer) -> Vec<CertificateDer<'static>> {
        let is_pinned = |der: &CertificateDer<'_>| {
            self.fingerprints.iter().any(|pin| HEXLOWER.encode(pin) == Fingerprint::of(der).sha256)
        };
        self.certificates.iter().cloned().chain(signature::chain_of(answer).pop().filter(is_pinned)).collect()
    }
}

/// A receipt that has passed every check.
#[derive(Debug)]
pub struct Verified {
    /// The receipt.
    pub receipt: Receipt,
    /// The trusted authorities that issued the signers' certificates.
    pub authorities: Vec<Authority>,
}

/// An authority that vouches for the nodes of one cluster.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Authority {
    /// Its certificate.
    #[serde(flatten)]
    pub certificate: Fingerprint,
    /// The cluster's name, in a fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datacenter: Option<String>,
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
    let format = receipt.inquiry.format();
    ensure!(
        receipt.format == format,
        "its format is not {format}: it was changed, or needs a newer Holdfast"
    );
    same(json, &receipt.to_json(), "JSON")?;
    ensure!(
        has_the_asked_statements(&receipt),
        "its statements are not those of the nodes that were asked: the receipt was changed"
    );
    let mut authorities: Vec<Authority> = Vec::new();
    for answer in &receipt.answers {
        let trusted = trust.for_answer(answer);
        let datacenter = receipt.inquiry.datacenter_of(&answer.statement).map(String::from);
        let certificate =
            signature::check(&receipt.inquiry, answer, &trusted).map_err(|error| match &datacenter {
                Some(name) => error.context(format!("datacenter {name}")),
                None => error,
            })?;
        // Node ids repeat among clusters, so only the authority tells their certificates apart.
        ensure!(
            authorities
                .iter()
                .all(|other| other.certificate != certificate || other.datacenter == datacenter),
            "the authority {} signs for two datacenters, but each has its own",
            certificate.name
        );
        let authority = Authority { certificate, datacenter };
        if !authorities.contains(&authority) {
            authorities.push(authority);
        }
    }
    let cluster = &receipt.answers[0].statement.cluster;
    ensure!(
        receipt.inquiry.is_of_fleet() || receipt.statements().all(|other| other.cluster == *cluster),
        "its nodes belong to different clusters"
    );
    if embedded.is_some() {
        same(file, &page::render(&receipt), "page")?;
    }
    Ok(Verified { receipt, authorities })
}

/// True if each node that the inquiry lists has made one statement, and no other node has.
fn has_the_asked_statements(receipt: &Receipt) -> bool {
    let inquiry = &receipt.inquiry;
    let mut statements = receipt.statements();
    let is_rising = |nodes: &[u64]| nodes.is_sorted_by(|a, b| a < b);
    if !inquiry.is_of_fleet() {
        let nodes: Vec<u64> = statements.map(|statement| statement.node).collect();
        return !nodes.is_empty() && nodes == inquiry.nodes && is_rising(&nodes);
    }
    let mut has_answered = |asked: &AskedCluster, node: u64| {
        statements.next().is_some_and(|statement| {
            (&statement.cluster, statement.node) == (&asked.cluster, node)
                && statement.fleet.as_ref().is_none_or(|fleet| fleet.own == asked.name)
        })
    };
    let is_complete = |asked: &AskedCluster| {
        is_rising(&asked.nodes) && asked.nodes.iter().all(|node| has_answered(asked, *node))
    };
    let ids: BTreeSet<&str> = inquiry.clusters.iter().map(|asked| &*asked.cluster).collect();
    !receipt.answers.is_empty()
        && ids.len() == inquiry.clusters.len()
        && inquiry.clusters.iter().all(is_complete)
        && statements.next().is_none()
}

fn same(found: &[u8], expected: &str, what: &str) -> anyhow::Result<()> {
    ensure!(
        found == expected.as_bytes(),
        "the {what} departs from the signed data at octet {}: the receipt was changed",
        found.iter().zip(expected.as_bytes()).take_while(|(a, b)| a == b).count() + 1
    );
    Ok(())
}
