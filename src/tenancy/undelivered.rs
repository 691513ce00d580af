//! Pure. The addresses at which the panel's own mail has bounced, or is still awaited.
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
/// Time after which a notice is overdue. Greylisting takes less.
const OVERDUE_S: u64 = 15 * 60;

/// The last bounce at one address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Undelivered {
    /// Its time.
    pub at: Timestamp,
    /// The reply, without the local parts of addresses.
    pub reply: String,
    /// True until a later mail has arrived there.
    pub is_failing: bool,
    /// The time of the first notice since the last mail arrived or bounced there.
    #[serde(default)]
    awaited_since: Option<Timestamp>,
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

    /// True if the last mail to `to` has bounced, or a notice is overdue there.
    pub fn is_unreached(view: &View<'_>, to: &Mailbox) -> bool {
        let is_overdue = |since: Timestamp| since.plus(OVERDUE_S) <= view.now();
        Self::of(view.queue(), to).is_some_and(|it| it.is_failing || it.awaited_since.is_some_and(is_overdue))
    }

    /// True if the arrival of a mail at `to` would be news.
    pub fn is_in_doubt(queue: &Queue, to: &Mailbox) -> bool {
        Self::of(queue, to).is_some_and(|it| it.is_failing || it.awaited_since.is_some())
    }

    /// True if the notice that went to `to` at `time` has arrived.
    pub fn has_arrived(view: &View<'_>, to: &Mailbox, time: Timestamp) -> bool {
        // The notice may have been written by this very transaction, which the queue does not show yet.
        let is_clear = |it: Undelivered| !it.is_failing && it.awaited_since.is_none() && it.at < time;
        view.get(&Self::key(to)).is_ok_and(|it| it.is_none_or(is_clear))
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
        let reply = without_addresses(reply);
        Undelivered { at: tx.now(), reply, is_failing: true, awaited_since: None }.save(tx, to)
    }

    /// Notes that a notice is on its way to `to`.
    pub fn note_sending(tx: &mut Transaction<'_>, to: &Mailbox) -> ServiceResult<()> {
        let last = tx.get(&Self::key(to))?.unwrap_or_default();
        Undelivered { awaited_since: last.awaited_since.or(Some(tx.now())), ..last }.save(tx, to)
    }

    /// Notes that a mail to `to` has arrived.
    pub fn note_delivery(tx: &mut Transaction<'_>, to: &Mailbox) -> ServiceResult<()> {
        match tx.get(&Self::key(to))? {
            Some(last) if last.at.plus(KEPT_S) > tx.now() => {
                Undelivered { is_failing: false, awaited_since: None, ..last }.save(tx, to)
            }
            _ => {
                tx.delete(&Self::key(to));
                Ok(())
            }
        }
    }

    fn save(&self, tx: &mut Transaction<'_>, to: &Mailbox) -> ServiceResult<()> {
        tx.put_until(&Self::key(to), self, self.awaited_since.unwrap_or(self.at).plus(KEPT_S))
    }
}
