//! Pure. The table of life events: the fate of each kind of record in each of them.
//!
//! A new [`Kind`] does not compile until it has a row. The table decides which records of mailboxes
//! and filters are set aside, copied or deleted, and which deletions a warning counts.

use super::kind::Kind;
use super::record::Key;
use super::transaction::Transaction;

/// An event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifeEvent {
    /// An address gets a new holder, or enters the list again.
    NewHolder,
    /// A person's account is removed or reset.
    PersonRemoved,
    /// A customer removes a domain.
    DomainRemoved,
    /// A domain is assigned to another customer.
    DomainMoved,
    /// A domain becomes an alias.
    AliasBegins,
    /// A domain stops being an alias.
    AliasEnds,
    /// A customer is removed.
    CustomerRemoved,
    /// A customer leaves its reseller. It affects only what came through that reseller.
    ResellerLeft,
    /// A reseller is removed, once it has no customers.
    ResellerRemoved,
}

/// What an event does to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Nothing.
    Stays,
    /// It is deleted.
    Ends,
    /// It gives nobody anything from then on, and is collected later.
    Lapses,
    /// It is kept for 30 days, so that the event can be undone.
    SetAside,
    /// The domain's new owner gets a copy, or a former alias one of its main domain's. A former owner's ends.
    Copied,
    /// That of the main domain counts in its place.
    Follows,
}

impl Fate {
    /// True if the record of a domain's former owner is deleted.
    pub fn deletes(self) -> bool {
        matches!(self, Fate::Ends | Fate::Copied)
    }
}

/// Returns the fates of a kind, in the order of [`LifeEvent`].
#[rustfmt::skip]
fn row(kind: Kind) -> [Fate; 9] {
    use Fate::*;
    use Kind::*;
    match kind {
        // New holder; person removed; domain removed, moved; alias begins, ends; customer removed;
        // reseller left, removed.
        Sender =>    [SetAside, Stays, Ends, Ends,   Stays,   Copied, Ends, Stays, Ends],
        Mailbox =>   [SetAside, Stays, Ends, Copied, Stays,   Copied, Ends, Stays, Stays],
        Digest =>    [SetAside, Stays, Ends, Ends,   Stays,   Stays,  Ends, Stays, Stays],
        Filter =>    [Stays,    Stays, Ends, Copied, Follows, Copied, Ends, Stays, Stays],
        Protected => [Stays,    Stays, Ends, Ends,   Follows, Copied, Ends, Stays, Stays],
        Addresses => [Stays,    Stays, Ends, Copied, Follows, Stays,  Ends, Stays, Stays],
        Request | Dkim | Sending | SendingCheck | Feed | FeedResult | Owner | Pause | RelayCheck
        | Delivery | DeliveryAlarm =>
                     [Stays,    Stays, Ends, Ends,   Stays,   Stays,  Ends, Stays, Stays],
        ListChange => [Stays,   Stays, Ends, Ends,   Ends,    Stays,  Ends, Stays, Stays],
        Domain =>    [Stays,    Stays, Ends, Stays,  Stays,   Stays,  Ends, Stays, Stays],
        Session =>   [Ends,     Ends,  Lapses, Lapses, Stays, Lapses, Lapses, Ends, Lapses],
        LoginLink => [Ends,     Stays, Lapses, Lapses, Stays, Lapses, Lapses, Stays, Stays],
        Person | Address | ApiKey | KeyRealm | KeyUse | Invitation =>
                     [Stays,    Ends,  Stays, Stays, Stays,   Stays,  Ends, Ends,  Ends],
        PasswordLink | InvitationBounce | SentForms | SsoAttempt =>
                     [Stays,    Lapses, Stays, Stays, Stays,  Stays,  Lapses, Lapses, Lapses],
        CustomerIndex | Sso | SsoLogin =>
                     [Stays,    Stays, Stays, Stays, Stays,   Stays,  Ends, Ends,  Stays],
        Activity | ActivityBlock =>
                     [Stays,    Stays, Stays, Stays, Stays,   Stays,  Ends, Stays, Lapses],
        Contacts | Counts | Credential | CredentialIndex | Customer | Directory | DirectoryRuns | Outage
        | Notification | PlansTold | SendingLimits | Suspended | Suspension =>
                     [Stays,    Stays, Stays, Stays, Stays,   Stays,  Ends, Stays, Stays],
        Allowance | Beginning | Decision | DecisionBell | DeliveryRetry | FormerDomain | FormerHolder
        | Heard | RejectionsTold | RelayAllowance | SendingRemoval | TestMail | TestMailWay | Undelivered
        | Webhook | WebhookResult =>
                     [Stays,    Stays, Stays, Stays, Stays,   Stays,  Lapses, Stays, Stays],
        Reseller | ResellerLogo =>
                     [Stays,    Stays, Stays, Stays, Stays,   Stays,  Stays, Stays, Ends],
        // These are the service's own. A customer's logs outlive it.
        Archiving | Awaited | Backup | Conflict | CountsSerial | Drill | Egress | FilterRemoval | Guard
        | LogStore | Model | Outbox | Postmaster | Retention | Secret | Statements | TlsHeld | TlsHost | UpgradeHold => [Stays; 9],
    }
}

impl LifeEvent {
    /// Returns what it does to the records of `kind`.
    pub fn fate(self, kind: Kind) -> Fate {
        row(kind)[self as usize]
    }

    /// Deletes the records that it ends among those whose key, after its kind, is `path`.
    pub fn end_records(self, tx: &mut Transaction<'_>, path: &str) {
        for kind in self.kinds(|fate| fate == Fate::Ends) {
            tx.delete(&Key::<()>::new(kind, path));
        }
    }

    /// Lists the kinds to which it does what `is_wanted` says.
    pub fn kinds(self, is_wanted: impl Fn(Fate) -> bool) -> Vec<Kind> {
        Kind::ALL.iter().copied().filter(|kind| is_wanted(self.fate(*kind))).collect()
    }
}
