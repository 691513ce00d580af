//! Reports and changes one node's certificates. None of this needs a leader or a quorum.
//!
//! The task that reloads the node's settings does the work, so changes and reloads never overlap.

use std::collections::BTreeMap;

use holdfast_base::config::installed::Port;
use holdfast_base::tls::certificate::{Certificate, Expiry};
use holdfast_base::tls::operator::Operator;
use holdfast_base::tls::x509::{Validity, X509};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::error::OperationError;

/// Most certificates signed in advance that a node keeps for one port.
pub const SUCCESSORS_MAX: usize = 64;

/// A request about a node's certificates. Repeating one does no harm.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum PkiRequest {
    /// Changes nothing.
    Status,
    /// Makes a key, which stays in the node's memory until its certificate is installed.
    NewKey,
    /// Replaces a port's certificate.
    Install {
        /// The port.
        port: Port,
        /// A certificate for the key in use, or for the new key.
        certificate: X509,
        /// Later certificates for the same key, earliest first.
        successors: Vec<X509>,
    },
    /// Trusts an authority on each port that trusts its predecessor.
    Trust {
        /// The new authority.
        authority: X509,
        /// The predecessor's consent.
        endorsement: X509,
    },
    /// Stops trusting an authority.
    Retire {
        /// The old authority.
        authority: X509,
    },
}

/// The certificates of one node. It holds nothing secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodePki {
    /// The peer port, then the admin port.
    pub ports: Vec<PortPki>,
    /// The SMTP certificates that are not those of a port.
    pub smtp: Vec<Certificate>,
    /// The value of `[pki] self_renew`.
    pub self_renew: bool,
    /// The SubjectPublicKeyInfo of the key from [`PkiRequest::NewKey`].
    pub new_key: Option<Vec<u8>>,
    /// True if the node has not started, because its certificate has expired.
    pub is_waiting: bool,
    /// The reason why the node cannot load its files. It then uses older ones than `ports` shows.
    pub reload_error: Option<String>,
    /// The members' admin addresses; empty while the node is waiting.
    pub members: BTreeMap<u64, String>,
    /// The host of the node's peer port, as the membership has it; `None` while the node is waiting.
    pub host: Option<String>,
    /// For each revoked operator, the last time of issue that is refused, in Unix milliseconds.
    pub revoked: BTreeMap<String, u64>,
    /// The last entry that the node has applied, which tells how recent `members` is.
    pub applied_index: Option<u64>,
}

/// The certificates of one port.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PortPki {
    /// The port.
    pub port: Port,
    /// The node's certificate.
    pub certificate: X509,
    /// True if this is the admin port and it uses the peer port's certificate file.
    pub is_shared: bool,
    /// The trusted authorities.
    pub authorities: Vec<X509>,
    /// The expiry of the last successor, in Unix seconds, if the node will renew by itself.
    pub renews_until: Option<i64>,
}

impl PortPki {
    /// Returns the time of the next self-renewal; `None` if the successors are about to run out.
    pub fn lasting_renewal(&self) -> Option<i64> {
        let own = self.certificate.validity();
        let last = |until: i64| Validity { from: until - (own.until - own.from), until };
        let lasts = self.renews_until.is_some_and(|end| !Expiry::is_near(last(end)));
        lasts.then(|| own.renewal_due())
    }

    /// Returns true if the port trusts the key of `authority`.
    pub fn trusts(&self, authority: &X509) -> bool {
        self.authorities.iter().any(|trusted| trusted.public_key() == authority.public_key())
    }
}

impl NodePki {
    /// Returns true if the node knows that the certificate of `operator` is revoked.
    pub fn has_revoked(&self, operator: &Operator) -> bool {
        self.revoked.get(&operator.name).is_some_and(|until| operator.issued_unix_ms <= *until)
    }

    /// Lists the ports that have a certificate file of their own.
    pub fn identities(&self) -> impl Iterator<Item = &PortPki> {
        self.ports.iter().filter(|port| !port.is_shared)
    }
}

/// A request, and the channel for its answer.
pub type PkiJob = (PkiRequest, oneshot::Sender<Result<NodePki, OperationError>>);

/// Passes requests to the task that owns the node's certificates.
#[derive(Clone)]
pub struct PkiHandle(mpsc::Sender<PkiJob>);

impl PkiHandle {
    /// Returns a handle and the owner's end. Requests wait while the owner is busy.
    pub fn channel() -> (PkiHandle, mpsc::Receiver<PkiJob>) {
        let (sender, jobs) = mpsc::channel(1);
        (PkiHandle(sender), jobs)
    }

    /// Carries out a request, and returns the state after it.
    ///
    /// # Errors
    /// If the node refuses the change, or cannot store or load it.
    pub async fn ask(&self, request: PkiRequest) -> Result<NodePki, OperationError> {
        let (reply, answer) = oneshot::channel();
        // A failed send drops `reply`, which the next line reports.
        drop(self.0.send((request, reply)).await);
        answer.await.map_err(|_| OperationError::Refused("the node is starting or stopping".into()))?
    }
}
