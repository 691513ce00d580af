//! Pure. Decides what becomes of a record that both sides of a divided fleet have changed.
//!
//! | record | the value that counts |
//! | --- | --- |
//! | key, credential, invitation, person | a revocation; the lower role; the newer password |
//! | legal hold, suspension, pause | it stays in force |
//! | retention of logs | the longer period |
//! | consent that staff give support or read mail | the one that ends first |
//! | a redirection by staff | it stays until the customer saves the relay again |
//! | sessions, counters, other bookkeeping | merged without a conflict |
//! | anything else | a deletion, or else the primary's |
//!
//! Two changes also override what only the other side has changed, each time with a conflict. A
//! domain with a new owner gets that owner's route, mailbox list, directory, keys and filter, and
//! loses the former owner's aliases. A removed customer loses the domains, people and keys that it
//! has gained on the other side, but a legal hold stays.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::queue::record_change::{REMOVED, RecordWrite};
use holdfast_core::queue::shared_settings::copy::SettingsCopy;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::activity_block;
use super::addresses::Links;
use super::beginnings;
use super::customer::Customer;
use super::dkim_keys::{DkimKeys, KeyState};
use super::domain::{Domain, Owner};
use super::filter::packed_senders;
use super::kind::Kind;
use super::permission::Role;
use super::person::Person;
use super::record::{decode, encode};
use super::reseller_terms::Terms;
use super::retention::Retention;

/// The meaning of a record in a conflict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// It lets somebody in. Its deletion wins, and so does its absence if no side knows why.
    Access,
    /// It keeps mail or logs, or stops somebody. It wins over its deletion.
    Hold,
    /// Its deletion wins.
    Setting,
    /// The service wrote it by itself. Its deletion wins, and nobody is told.
    Bookkeeping,
}

impl Rule {
    /// Returns the rule for the record `key`.
    pub fn of(key: &str) -> Rule {
        use Kind::*;
        let Some(kind) = Kind::of(key) else { return Rule::Setting };
        match kind {
            ApiKey | KeyRealm | Credential | CredentialIndex | Invitation | Person | Address | SsoLogin => {
                Rule::Access
            }
            Beginning | FormerDomain | Retention | Suspended | Suspension | Pause | Owner | Sso | TlsHeld
            | UpgradeHold => Rule::Hold,
            Addresses | Contacts | Customer | Directory | Dkim | Domain | Feed | Filter | FilterRemoval
            | LogStore | Mailbox | Model | Protected | Reseller | ResellerLogo | Secret | Sender
            | Sending | SendingLimits | Statements => Rule::Setting,
            Activity | ActivityBlock | Allowance | Archiving | FormerHolder | Awaited | Backup | Conflict
            | Counts | CountsSerial | CustomerIndex | Decision | DecisionBell | Delivery | DeliveryAlarm
            | DeliveryRetry | Digest | DirectoryRuns | Drill | Egress | FeedResult | Guard
            | InvitationBounce | KeyUse | ListChange | LoginLink | Notification | Outage | Outbox
            | PasswordLink | PlansTold | RejectionsTold | RelayAllowance | RelayCheck | Request
            | SendingCheck | SendingRemoval | SentForms | Session | SsoAttempt | TestMail | TestMailWay
            | Undelivered | Webhook | WebhookResult | Heard | Postmaster | TlsHost => Rule::Bookkeeping,
        }
    }
}

/// True if the record `key` can get its other value without a change of further records.
pub fn stands_by_itself(key: &str) -> bool {
    use Kind::*;
    matches!(
        Kind::of(key),
        Some(
            Retention
                | Suspended
                | Suspension
                | Contacts
                | Model
                | Protected
                | Filter
                | Mailbox
                | Sender
                | SendingLimits
                | Statements
                | UpgradeHold
        )
    )
}

/// Returns the keys that the customer `id` has while it is restricted, and otherwise.
pub fn customer_keys(id: &str) -> [String; 2] {
    ["restricted", "open"].map(|part| Kind::Customer.key(&format!("{part}/{id}")))
}

/// Lists the parts of `key` that may name a customer with whom the record ends.
pub fn customers_in(key: &str) -> impl Iterator<Item = &str> {
    key.split('/').skip(1).filter(move |_| Kind::of(key) != Some(Kind::Retention))
}

/// Returns the customer in `value`, if `key` names a domain's owner.
pub fn owner_in(key: &str, value: &[u8]) -> Option<String> {
    (Kind::of(key)? == Kind::Owner).then(|| Some(decode::<Owner>(value).ok()?.customer.to_string()))?
}

/// Returns the domain with whose ownership the record `key` ends.
pub fn domain_of(key: &str) -> Option<&str> {
    use Kind::*;
    let parts = Vec::from_iter(key.split('/').skip(1).take(2));
    match (Kind::of(key)?, &*parts) {
        (Dkim, ["service", _]) => None,
        (Delivery | DeliveryAlarm | TestMail, [domain, ..]) => Some(domain),
        (
            Addresses | Dkim | Domain | Feed | FeedResult | Filter | ListChange | Mailbox | RelayCheck
            | Sender | Sending | SendingCheck,
            [_, domain],
        ) => Some(domain),
        _ => None,
    }
}

/// Joins two values of the record `key`. Returns the one that counts, and one that it overrules.
pub fn join(key: &str, ours: &[u8], theirs: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
    let joined = match Kind::of(key) {
        Some(Kind::Retention) => join_as(ours, theirs, longer_retention),
        Some(Kind::ActivityBlock) => activity_block::join(ours, theirs).map(|block| (block, None)),
        Some(Kind::Sender) if theirs == REMOVED => Some((theirs.into(), Some(ours.into()))),
        Some(Kind::Customer) => join_as(ours, theirs, shorter_consents),
        Some(Kind::Person) => join_as(ours, theirs, fewer_rights),
        Some(Kind::Dkim) => join_as(ours, theirs, without_revoked_keys),
        Some(Kind::Addresses) => join_as(ours, theirs, Links::join),
        Some(Kind::Beginning) => join_as(ours, theirs, beginnings::Page::join),
        _ => None,
    };
    joined.unwrap_or_else(|| (ours.into(), Some(theirs.into())))
}

/// `join` may even out the fields whose difference is no conflict.
fn join_as<T: Serialize + DeserializeOwned + PartialEq>(
    ours: &[u8],
    theirs: &[u8],
    join: fn(&mut T, &mut T) -> T,
) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
    let mut a = decode(ours).ok()?;
    let mut b = decode(theirs).ok()?;
    let kept = join(&mut a, &mut b);
    let other = [(b, theirs), (a, ours)].into_iter().find(|(value, _)| *value != kept);
    Some((encode(&kept, Some(ours)).ok()?, other.map(|(_, bytes)| bytes.into())))
}

fn longer_retention(a: &mut Retention, b: &mut Retention) -> Retention {
    Retention {
        days: a.days.max(b.days),
        former: a
            .former
            .into_iter()
            .chain(b.former)
            .filter(|it| it.days > a.days.max(b.days))
            .max_by_key(|it| (it.days, it.until)),
        held_since: a.held_since.into_iter().chain(b.held_since).min(),
        left_at: a.left_at.or(b.left_at),
        exported_at: a.exported_at.max(b.exported_at),
        destroyed_at: a.destroyed_at.and(b.destroyed_at),
    }
}

fn shorter_consents(a: &mut Customer, b: &mut Customer) -> Customer {
    let both = b.confirming_domain.iter().chain(&a.confirming_domain);
    let confirming = both.max_by_key(|it| (it.was_proven, it.first_proven.is_some()));
    Customer {
        confirming_domain: confirming.cloned(),
        support_access_until: a.support_access_until.min(b.support_access_until),
        content_access_until: a.content_access_until.min(b.content_access_until),
        // A reseller that either side has left stays out.
        reseller: a
            .reseller
            .clone()
            .zip(b.reseller.clone())
            .filter(|(a, b)| a.id == b.id)
            .map(|(a, b)| Terms { mail_access: a.mail_access.min(b.mail_access), ..a }),
        ..a.clone()
    }
}

fn fewer_rights(a: &mut Person, b: &mut Person) -> Person {
    // A login on each side is no conflict.
    let step = a.totp_step.max(b.totp_step);
    a.totp_step = step;
    b.totp_step = step;
    let rank = |it: &Person| Role::ALL.iter().position(|role| *role == it.role);
    let (lower, higher) = if rank(b) < rank(a) { (&*b, &*a) } else { (&*a, &*b) };
    let mut kept = if (b.key_epoch, b.password_set_at) > (a.key_epoch, a.password_set_at) {
        b.clone()
    } else {
        a.clone()
    };
    kept.role = lower.role;
    kept.us_person = a.us_person && b.us_person;
    kept.has_lost_address = a.has_lost_address || b.has_lost_address;
    kept.had_resellers_address = a.had_resellers_address || b.had_resellers_address;
    kept.withheld = a.withheld.into_iter().chain(b.withheld).min();
    kept.domains = if higher.domains.is_empty() { lower.domains.clone() } else { &a.domains & &b.domains };
    kept.customers = a.customers.iter().chain(&b.customers).cloned().reduce(|a, b| &a & &b);
    if a.key_epoch == b.key_epoch {
        kept.recovery_codes.retain(|code| b.recovery_codes.contains(code));
    }
    kept
}

fn without_revoked_keys(a: &mut DkimKeys, b: &mut DkimKeys) -> DkimKeys {
    let mut kept = a.clone();
    for revoked in b.keys.iter().filter(|it| it.state == KeyState::Revoked) {
        kept.keys
            .iter_mut()
            .filter(|it| it.selector == revoked.selector)
            .for_each(|it| *it = revoked.clone());
    }
    kept
}

/// Builds the indexes of customers anew, because each side may have entered another name.
pub fn rebuild_indexes(records: &mut BTreeMap<String, RecordWrite>) {
    let mut wanted = BTreeMap::new();
    for write in records.values().filter(|it| Kind::of(&it.key) == Some(Kind::Customer)) {
        // The entries of a record that cannot be read are unknown.
        let Some(Ok(customer)) = write.value.as_deref().map(decode::<Customer>) else { return };
        for key in customer.index_keys().iter().map(|key| key.as_str().to_owned()) {
            let value = Some(super::record::encode_new(&customer.id));
            wanted.insert(key.clone(), RecordWrite { key, value, ttl_ms: None });
        }
    }
    records.retain(|key, _| Kind::of(key) != Some(Kind::CustomerIndex));
    records.extend(wanted);
}

/// True if the sender `key` is in its list's record among `records`.
pub fn is_packed(key: &str, records: &BTreeMap<String, RecordWrite>) -> bool {
    let line = |(list, name)| packed_senders::line_of(records.get(list)?.value.as_deref()?, name);
    packed_senders::split_key(key).and_then(line).is_some()
}

/// Removes each sender that `side` has deleted while the other side packed it.
pub fn keep_removals_of_senders(
    side: &BTreeMap<String, RecordWrite>,
    has_changed: &dyn Fn(&str) -> bool,
    merged: &mut BTreeMap<String, RecordWrite>,
) {
    let mut removed = Vec::new();
    for (list, write) in merged.iter().filter(|(key, _)| Kind::of(key) == Some(Kind::Sender)) {
        let packed =
            write.value.as_deref().filter(|_| side.get(list).is_none_or(|it| it.value != write.value));
        let keys = packed.into_iter().flat_map(packed_senders::names_in).map(|name| format!("{list}{name}"));
        removed
            .extend(keys.filter(|key| has_changed(key) && !side.contains_key(key) && !is_packed(key, side)));
    }
    for key in removed {
        merged.entry(key.clone()).or_insert(RecordWrite { key, value: Some(REMOVED.into()), ttl_ms: None });
    }
}

/// Logs out each person whose password or second factor differs between the `sides`.
pub fn end_outdated_sessions(
    sides: [&BTreeMap<String, RecordWrite>; 2],
    merged: &mut BTreeMap<String, RecordWrite>,
) {
    let mut prefixes = BTreeSet::new();
    for key in sides[0].keys().filter(|key| Kind::of(key) == Some(Kind::Person)) {
        if let [Some(a), Some(b)] = sides.map(|it| decode::<Person>(it.get(key)?.value.as_deref()?).ok())
            && (&a.password_hash, &a.totp_secret, a.key_epoch)
                != (&b.password_hash, &b.totp_secret, b.key_epoch)
        {
            prefixes.insert(Kind::Session.key(a.id.as_str()));
        }
    }
    merged.retain(|key, _| key.rsplit_once('/').is_none_or(|(prefix, _)| !prefixes.contains(prefix)));
}

/// Keeps each [redirection](super::redirection) that only one of the `sides` has, even if the other has ended it.
///
/// The merged settings may have the server that staff chose, or a login that they got by it.
pub fn keep_redirections(sides: [&BTreeMap<String, RecordWrite>; 2], merged: &mut SettingsCopy) {
    let is_disputed = |key: &&String| {
        let [ours, theirs] = sides.map(|side| side.get(*key).map(|it| &it.value));
        Kind::of(key) == Some(Kind::Domain) && ours != theirs
    };
    for key in Vec::from_iter(merged.records.keys().filter(is_disputed).cloned()) {
        let claims = sides.map(|side| decode::<Domain>(side.get(&key)?.value.as_deref()?).ok());
        for claim in claims.iter().flatten() {
            // The users of an alias are those of its main domain.
            let main = merged.routes.get(&claim.name).and_then(|route| route.as_ref()?.alias_of.as_ref());
            for name in main.into_iter().chain([&claim.name]) {
                if let Some(write) = merged.records.get_mut(Domain::key(&claim.customer, name).as_str()) {
                    write.value = write.value.take().map(|old| with_redirection(&old, claim).unwrap_or(old));
                }
            }
        }
    }
}

/// Returns the claim `stored` with the redirection of `other`; `None` if that changes nothing.
fn with_redirection(stored: &[u8], other: &Domain) -> Option<Vec<u8>> {
    let old: Domain = decode(stored).ok()?;
    let new = Domain {
        redirected: old.redirected.max(other.redirected),
        unread_recovery_at: old.unread_recovery_at.max(other.unread_recovery_at),
        ..old.clone()
    };
    (new != old).then(|| encode(&new, Some(stored)).ok())?
}
