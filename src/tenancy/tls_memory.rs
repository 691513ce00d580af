//! Pure. Remembers the TLS of hosts and held routes, so that mail never slips into plaintext.
//!
//! | record | written | read |
//! | --- | --- | --- |
//! | `tls-host/HOST:PORT` | by the leader, when a host that a route names has done TLS | before each connection |
//! | `tls-held/NAME` | before a route is put on hold | when it is set again, and by an export |

use holdfast_core::queue::Queue;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::tables::routes::TlsPolicy;

use super::kind::Kind;
use super::{Timestamp, Transaction};

/// Time for which a host's last TLS session is remembered.
const HOST_KEPT_S: u64 = 400 * 86_400;
/// Age from which that record is written again.
const HOST_RENEWED_S: u64 = 30 * 86_400;

/// The key of a host's record.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsHost(String);

impl TlsHost {
    /// Names a host as its route does.
    pub fn new(name: &str, port: u16) -> TlsHost {
        TlsHost(Kind::TlsHost.key(&format!("{name}:{port}")))
    }

    /// True if the host has done TLS.
    pub fn is_known(&self, queue: &Queue) -> bool {
        queue.records().get(&self.0).is_some()
    }

    /// True if a TLS session at `now` should be saved.
    pub fn is_news(&self, queue: &Queue, now: Timestamp) -> bool {
        let saved = queue.records().get(&self.0).and_then(|it| serde_json::from_slice(&it.value).ok());
        saved.is_none_or(|at: u64| at.abs_diff(now.0) >= HOST_RENEWED_S)
    }

    /// Saves that the host does TLS.
    pub fn save(&self, tx: &mut Transaction<'_>) {
        tx.write(&self.0, Some(tx.now().0.to_string().into()), Some(HOST_KEPT_S * 1000));
    }
}

/// Returns the policy under which mail for `name` is accepted or held, if that forbids plaintext.
pub fn mandatory_policy(queue: &Queue, name: &str) -> Option<TlsPolicy> {
    let (name, entry) = queue.route(name)?;
    let held = || serde_json::from_slice(&queue.records().get(&Kind::TlsHeld.key(name))?.value).ok();
    let policy = entry.route.as_ref().map(|route| route.tls).or_else(held)?;
    (!matches!(policy, TlsPolicy::None | TlsPolicy::Opportunistic)).then_some(policy)
}

/// Returns the write that must precede a hold of the route `name`, if any.
pub fn before_hold(queue: &Queue, name: &str) -> Option<RecordWrite> {
    let key = Kind::TlsHeld.key(name);
    let policy = mandatory_policy(queue, name);
    let value = policy.map(|it| serde_json::to_vec(&it).expect("a word has a form in JSON"));
    let is_news = queue.records().get(&key).map(|it| &*it.value) != value.as_deref();
    is_news.then_some(RecordWrite { key, value, ttl_ms: None })
}
