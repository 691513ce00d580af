//! Pure. The addresses at which the panel's own mail has bounced.
//!
//! Such mail has told nobody anything. So the next digest names its messages again, and a
//! notification goes to somebody else.

use holdfast_core::queue::Queue;
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::counts::DAY_S;
use super::error::ServiceResult;
use super::kind::Kind;
use super::last_results::without_addresses;
use super::record::{Key, Prefix, decode};
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Time for which a bounce is remembered. No quarantine lasts longer.
const KEPT_S: u64 = 90 * DAY_S;

/// The last bounce at one address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Undelivered {
    /// Its time.
    pub at: Timestamp,
    /// The reply, without the local parts of addresses.
    pub reply: String,
    /// True until a later mail has arrived there.
    pub is_failing: bool,
}

impl Undelivered {
    fn prefix(domain: &str) -> Prefix<Undelivered> {
        Prefix::new(Kind::Undelivered, &format!("{domain}/"))
    }

    fn key(to: &Mailbox) -> Key<Undelivered> {
        Self::prefix(to.domain()).key(&secret::hash(&to.local().to_lowercase())[..16])
    }

    /// Reads the last bounce at `to`.
    pub fn of(queue: &Queue, to: &Mailbox) -> Option<Undelivered> {
        decode(&queue.records().get(Self::key(to).as_str())?.value).ok()
    }

    /// True if the last mail to `to` has bounced.
    pub fn is_failing(queue: &Queue, to: &Mailbox) -> bool {
        Self::of(queue, to).is_some_and(|it| it.is_failing)
    }

    /// True if a mail to `to` has bounced at `time` or later.
    pub fn since(queue: &Queue, to: &Mailbox, time: Timestamp) -> bool {
        Self::of(queue, to).is_some_and(|it| it.at >= time)
    }

    /// The same for any address of `domain`.
    pub fn any_since(view: &View<'_>, domain: &str, time: Timestamp) -> bool {
        let prefix = Self::prefix(domain);
        view.scan(prefix.as_str(), None)
            .any(|(_, it)| decode::<Undelivered>(it).is_ok_and(|it| it.at >= time))
    }

    /// Notes that a mail to `to` has bounced with `reply`.
    pub fn note_bounce(tx: &mut Transaction<'_>, to: &Mailbox, reply: &str) -> ServiceResult<()> {
        Undelivered { at: tx.now(), reply: without_addresses(reply), is_failing: true }.save(tx, to)
    }

    /// Notes that a mail to `to` has arrived.
    pub fn note_delivery(tx: &mut Transaction<'_>, to: &Mailbox) -> ServiceResult<()> {
        match tx.get(&Self::key(to))? {
            Some(last) if last.is_failing => Undelivered { is_failing: false, ..last }.save(tx, to),
            _ => Ok(()),
        }
    }

    fn save(&self, tx: &mut Transaction<'_>, to: &Mailbox) -> ServiceResult<()> {
        tx.put_until(&Self::key(to), self, self.at.plus(KEPT_S))
    }
}
