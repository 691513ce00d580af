//! Pure. A receipt: one inquiry and the nodes' statements in answer to it.
//!
//! A node signs `DOMAIN`, followed by the compact JSON array of the inquiry, its own statement and
//! its certificates. The inquiry lists the nodes that answered, so no statement can be dropped,
//! added or taken from another receipt.

use serde::{Deserialize, Serialize};

use super::statement::{Statement, Time};

/// The value of [`Receipt::format`].
pub const FORMAT: &str = "holdfast-receipt-1";

/// Prefix of every signed message. It separates receipts from the TLS handshakes of the same key.
const DOMAIN: &[u8] = b"Holdfast receipt statement, version 1\0";

/// The answers of all reachable nodes to one inquiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// Always [`FORMAT`].
    pub format: String,
    /// The question.
    pub inquiry: Inquiry,
    /// The answers, in the order of [`Inquiry::nodes`].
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
}

/// The question that the operator's command put to each node.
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
    /// The nodes that answered.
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
