//! Pure. A receipt: one inquiry and the nodes' statements in answer to it.
//!
//! A node signs `DOMAIN`, followed by the compact JSON array of the inquiry, its own statement and
//! its certificates. The inquiry lists the nodes that answered, so no statement can be dropped,
//! added or taken from another receipt. In a fleet, all clusters' nodes sign the same inquiry.
//!
//! A fleet's receipt has the format `holdfast-fleet-receipt-1`. Each node also signs the list of
//! clusters, so none can be left out unnoticed.
//!
//! A receipt quotes the hosts' replies, but has no subject, body, From field or refusals. It proves
//! only that the holders of the nodes' keys made these statements. A stolen key, even an expired or
//! retired one, can sign a backdated receipt, and root on a node can alter the journal beforehand.
//! Nor does it prove that no other message matched.

use serde::{Deserialize, Serialize};

use super::scope::Scope;
use super::statement::{Statement, Time};

/// The value of [`Receipt::format`] outside a fleet.
pub const FORMAT: &str = "holdfast-receipt-1";
/// The value of [`Receipt::format`] in a fleet.
pub const FLEET_FORMAT: &str = "holdfast-fleet-receipt-1";

/// Prefix of every signed message. It separates receipts from the TLS handshakes of the same key.
const DOMAIN: &[u8] = b"Holdfast receipt statement, version 1\0";

/// The answers of all reachable nodes to one inquiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The value of [`Inquiry::format`].
    pub format: String,
    /// The question.
    pub inquiry: Inquiry,
    /// The answers, in the order of [`Inquiry::nodes`], or of [`Inquiry::clusters`] and their nodes.
    pub answers: Vec<Answer>,
}

impl Receipt {
    /// Returns the only JSON text of this receipt that verifies.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a receipt has a form in JSON") + "\n"
    }

    /// Lists the statements.
    pub fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.answers.iter().map(|answer| &answer.statement)
    }

    /// Returns the part of a fleet's receipt that `asked` has answered, without signatures.
    pub(super) fn part_of(&self, asked: &AskedCluster) -> Receipt {
        let nodes = asked.nodes.clone();
        let absent = asked.absent.clone();
        let inquiry = Inquiry { nodes, absent, clusters: Vec::new(), ..self.inquiry.clone() };
        let statements = self.statements().filter(|statement| statement.cluster == asked.cluster);
        let answers = statements.map(|it| Answer { statement: it.clone(), ..Answer::default() }).collect();
        Receipt { format: FORMAT.into(), inquiry, answers }
    }
}

/// The question that an operator's command, or the panel, put to each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inquiry {
    /// The queue id, Message-ID or recipient.
    pub query: String,
    /// The beginning of the searched period.
    pub since: Option<Time>,
    /// The operator's clock at the search.
    pub asked_at: Time,
    /// The queue ids that the search found, oldest first.
    pub ids: Vec<String>,
    /// True if older messages may match too.
    pub more: bool,
    /// The nodes that answered; empty in a fleet.
    pub nodes: Vec<u64>,
    /// The members that did not; empty in a fleet.
    pub absent: Vec<Absent>,
    /// The clusters of a fleet that were asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<AskedCluster>,
    /// The customer who asked, and sees only its own recipients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// True if the query names recipients. The statements then name no others, who may be blind ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_recipients: bool,
}

impl Inquiry {
    /// True if the clusters of a fleet were asked, even if only one of them.
    pub fn is_of_fleet(&self) -> bool {
        !self.clusters.is_empty()
    }

    /// Returns the format of its receipt.
    pub fn format(&self) -> &'static str {
        if self.is_of_fleet() { FLEET_FORMAT } else { FORMAT }
    }

    /// Returns the name in the fleet of the cluster that made `statement`.
    pub fn datacenter_of(&self, statement: &Statement) -> Option<&str> {
        self.clusters.iter().find(|asked| asked.cluster == statement.cluster).map(|asked| &*asked.name)
    }
}

/// A cluster of a fleet to which an inquiry was put.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedCluster {
    /// Its name in the fleet.
    pub name: String,
    /// Its `[cluster] id`.
    pub cluster: String,
    /// The nodes that answered; none if the cluster is silent.
    pub nodes: Vec<u64>,
    /// The members that did not.
    pub absent: Vec<Absent>,
}

/// A member without a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absent {
    /// The node's id.
    pub node: u64,
    /// The reason.
    pub cause: AbsenceCause,
}

/// The reason why a member made no statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AbsenceCause {
    /// The node did not answer.
    Unreachable,
    /// The node runs a version without traces.
    OldVersion,
    /// The node answered with an error.
    Failed,
}

/// A node's statement, signed if the inquiry was for a receipt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The statement.
    pub statement: Statement,
    /// The signer's chain in base64 DER, from the node's certificate to its authority's.
    pub certificates: Vec<String>,
    /// The signature in base64.
    pub signature: String,
}

impl Answer {
    /// Returns the bytes that the signature covers.
    pub(super) fn signed_bytes(&self, inquiry: &Inquiry) -> Vec<u8> {
        let mut bytes = DOMAIN.to_vec();
        serde_json::to_writer(&mut bytes, &(inquiry, &self.statement, &self.certificates))
            .expect("a statement has a form in JSON");
        bytes
    }
}
