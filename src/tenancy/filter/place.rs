//! Pure. The keys of a domain's records for the filter, their quotas, and their removal.
//!
//! Each key is `KIND/CUSTOMER/DOMAIN/…`, so a domain's next owner finds none of them.

use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::queue::tables::record_partitions::Partition;
use holdfast_core::text::thousands;
use serde::{Deserialize, Serialize};

use super::packed_senders;
use crate::domain::{Domain, Owner};
use crate::error::{ServiceError, ServiceResult};
use crate::ids::CustomerId;
use crate::kind::Kind;
use crate::life_events::{Fate, LifeEvent};
use crate::record::{Key, Prefix, encode_new};
use crate::secret;
use crate::timestamp::Timestamp;
use crate::transaction::Transaction;
use crate::view::View;

/// Most records that one change deletes, so that it fits into a log entry.
const DELETIONS_MAX: usize = 500;
/// Most records of one kind that a customer may reach while their partition is crowded.
const CROWDED_MAX: usize = 500;

/// Returns the owner that a claim is once it is proven.
pub fn quarantine_owner_of(claim: &Domain) -> QuarantineOwner {
    QuarantineOwner { customer: claim.customer.to_string(), domain: claim.name.clone() }
}

/// Returns the owner whose settings count: for an alias, that of its main domain.
pub fn followed(view: &View<'_>, owner: &QuarantineOwner) -> QuarantineOwner {
    let main = view.queue().alias_of(&owner.domain).filter(|_| is_owned(view, owner) == Ok(true));
    QuarantineOwner { customer: owner.customer.clone(), domain: main.unwrap_or(&owner.domain).into() }
}

/// Lists the owner of a main domain, and those of its aliases.
pub fn family(view: &View<'_>, main: &QuarantineOwner) -> Vec<QuarantineOwner> {
    let aliases = view
        .queue()
        .aliases_of(&main.domain)
        .into_iter()
        .map(|domain| QuarantineOwner { domain, ..main.clone() });
    std::iter::once(main.clone()).chain(aliases.filter(|it| is_owned(view, it) == Ok(true))).collect()
}

/// True if the owner's customer owns its domain now.
pub fn is_owned(view: &View<'_>, quarantine_owner: &QuarantineOwner) -> ServiceResult<bool> {
    Ok(view
        .get(&Owner::key(&quarantine_owner.domain))?
        .is_some_and(|owner| owner.customer.as_str() == quarantine_owner.customer))
}

pub(crate) fn prefix<T>(kind: Kind, owner: &QuarantineOwner) -> Prefix<T> {
    Prefix::new(kind, &format!("{}/{}/", owner.customer, owner.domain))
}

/// Returns the segment of a key for a mailbox, whose name may have a slash, or for the whole domain.
pub(super) fn segment(mailbox: Option<&str>) -> String {
    mailbox.map_or("-".into(), |name| secret::hash(name)[..24].into())
}

/// Checks that the owner's customer has room for `more` records of `kind`, of which it may have `max`.
pub(super) fn check_quota(
    view: &View<'_>,
    kind: Kind,
    owner: &QuarantineOwner,
    (more, max): (usize, usize),
    items: &str,
) -> ServiceResult<()> {
    let prefix = kind.key(&format!("{}/", owner.customer));
    let fits = more == 0 || packed_senders::scan(view, &prefix).count() + more <= max;
    let refusal =
        || format!("An organization can have {} {items}. Remove some first.", thousands(max as u64));
    fits.ok_or_else(|| ServiceError::Refused(refusal()))
}

/// Checks the same for records that a person adds. In a crowded partition the quota is lower.
///
/// Life events keep the full quota, because they would lose what does not fit.
pub(super) fn check_addition(
    view: &View<'_>,
    kind: Kind,
    owner: &QuarantineOwner,
    (more, max): (usize, usize),
    items: &str,
) -> ServiceResult<()> {
    if !view.is_crowded(Partition::of(&kind.key(""))) {
        return check_quota(view, kind, owner, (more, max), items);
    }
    check_quota(view, kind, owner, (more, CROWDED_MAX), items)
        .map_err(|why| ServiceError::Refused(format!("The service is short of room for now. {why}")))
}

/// The mark of a quarantine whose customer was removed. A missing owner alone never erases mail.
#[derive(Serialize, Deserialize)]
struct Removal {}

/// The mark of a domain that its customer has lost. The customer keeps the quarantine.
#[derive(Serialize, Deserialize)]
struct FormerDomain {
    /// The domain's setting at that time. The next owner's does not count.
    quarantine_days: u16,
    /// The time at which the customer had proven it.
    proven_at: Option<Timestamp>,
    /// True while records are left to delete. Later ones are those of a move back.
    #[serde(default)]
    has_records: bool,
}

fn mark_key<T>(kind: Kind, owner: &QuarantineOwner) -> Key<T> {
    Key::new(kind, &format!("{}/{}", owner.customer, owner.domain))
}

/// True if the owner's quarantine is to be erased.
pub fn is_removed(view: &View<'_>, owner: &QuarantineOwner) -> bool {
    let mark = view.get(&mark_key::<Removal>(Kind::FilterRemoval, owner));
    matches!(mark, Ok(Some(_))) && is_owned(view, owner) == Ok(false)
}

/// True if the owner's customer has lost the domain, so that none of its quarantine can be delivered.
pub fn is_lost(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<bool> {
    Ok(!owner.customer.is_empty() && !is_owned(view, owner)?)
}

/// Returns how long an owner's quarantined mail stays.
pub fn quarantine_days(queue: &Queue, owner: &QuarantineOwner) -> Days {
    let view = View::new(queue, Default::default());
    let present = queue.quarantine_days(owner);
    match view.peek(&mark_key::<FormerDomain>(Kind::FormerDomain, owner)) {
        // A new route's days must not erase the mail from before the loss.
        Ok(Some(mark)) if is_owned(&view, owner) == Ok(true) => Days(mark.quarantine_days.max(present.0)),
        Ok(Some(mark)) => Days(mark.quarantine_days),
        _ => present,
    }
}

/// Lists the domains that a customer has lost lately, each after the time at which it had proven it.
pub fn former_domains(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<(Timestamp, String)>> {
    let prefix = Prefix::<FormerDomain>::new(Kind::FormerDomain, &format!("{customer}/"));
    let all = view.all(&prefix)?.into_iter().zip(view.names(&prefix));
    Ok(all.filter_map(|(mark, name)| Some((mark.proven_at?, name))).collect())
}

/// Lists the quarantine owners that have lost their domain, and may still have records of it.
pub fn lost(view: &View<'_>) -> Vec<QuarantineOwner> {
    let owner = |(customer, domain): (&str, &str)| QuarantineOwner {
        customer: customer.into(),
        domain: domain.into(),
    };
    let former = Prefix::<FormerDomain>::new(Kind::FormerDomain, "");
    let mut names = view.names(&former);
    names.retain(|name| matches!(view.peek(&former.key(name)), Ok(Some(mark)) if mark.has_records));
    names.extend(view.names(&Prefix::<Removal>::new(Kind::FilterRemoval, "")));
    names.iter().filter_map(|name| name.split_once('/')).map(owner).collect()
}

/// Deletes some records of an owner that [`lost`] has listed.
pub fn clean_up(tx: &mut Transaction<'_>, owner: &QuarantineOwner) -> ServiceResult<()> {
    let key = mark_key::<FormerDomain>(Kind::FormerDomain, owner);
    if is_lost(tx, owner)?
        && !delete_some(tx, owner)
        && let Some(mark) = tx.get(&key)?.filter(|it| it.has_records)
    {
        tx.write(
            key.as_str(),
            Some(encode_new(&FormerDomain { has_records: false, ..mark })),
            Some(former_ttl_ms()),
        );
    }
    Ok(())
}

fn former_ttl_ms() -> u64 {
    Days::MAX.ms() + Days(1).ms()
}

/// Deletes some of the records that end with an owner's domain. Returns true if more may be left.
fn delete_some(tx: &mut Transaction<'_>, owner: &QuarantineOwner) -> bool {
    let records = tx.queue().records();
    let kinds = LifeEvent::DomainRemoved.kinds(Fate::deletes);
    let all = kinds.into_iter().flat_map(|kind| records.range(prefix::<()>(kind, owner).as_str(), None));
    let keys = Vec::from_iter(all.take(DELETIONS_MAX).map(|(key, _)| key));
    for key in &keys {
        // A sender that is packed meanwhile would stay, so its record is read.
        if Kind::of(key) == Some(Kind::Sender) {
            tx.bytes(key);
        }
        tx.write(key, None, None);
    }
    keys.len() == DELETIONS_MAX
}

/// Begins to delete the records of a claim whose ownership ends.
pub(crate) fn forget(tx: &mut Transaction<'_>, claim: &Domain) {
    let owner = quarantine_owner_of(claim);
    let queue = tx.queue();
    let is_filtered =
        queue.routes().get(&claim.name).and_then(|it| it.route.as_ref()).is_some_and(|it| it.filter);
    let has_records = delete_some(tx, &owner);
    if has_records || is_filtered || queue.may_have_quarantined(&owner) {
        let mark = FormerDomain {
            quarantine_days: quarantine_days(queue, &owner).0,
            proven_at: claim.proven_at,
            has_records,
        };
        tx.write(
            mark_key::<()>(Kind::FormerDomain, &owner).as_str(),
            Some(encode_new(&mark)),
            Some(former_ttl_ms()),
        );
    }
}

/// Lets the mark of a domain that its former owner gets back end with the earlier mail. Returns true if it had one.
pub(crate) fn regain(tx: &mut Transaction<'_>, owner: &QuarantineOwner) -> ServiceResult<bool> {
    let removal = mark_key::<Removal>(Kind::FilterRemoval, owner);
    let former = mark_key::<FormerDomain>(Kind::FormerDomain, owner);
    let was_removed = tx.get(&removal)?.is_some();
    let mark = tx.get(&former)?;
    tx.delete(&removal);
    if let Some(mark) = &mark {
        tx.write(former.as_str(), Some(encode_new(mark)), Some(Days(mark.quarantine_days).ms()));
    }
    Ok(was_removed || mark.is_some())
}

/// Lists every owner under which a customer may have quarantined mail.
pub fn possible_owners(view: &View<'_>, customer: &CustomerId) -> Vec<QuarantineOwner> {
    let mut owners = view.queue().owners_of(customer.as_str());
    if view.queue().has_other_cells() {
        let former = view.names(&Prefix::<FormerDomain>::new(Kind::FormerDomain, &format!("{customer}/")));
        let domains = view.names(&Domain::prefix(customer)).into_iter().chain(former);
        owners.extend(domains.map(|domain| QuarantineOwner { customer: customer.to_string(), domain }));
        owners.sort();
        owners.dedup();
    }
    owners
}

/// Has the quarantine of a customer that is being removed erased.
pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) {
    for owner in possible_owners(tx, customer) {
        let key = mark_key::<Removal>(Kind::FilterRemoval, &owner);
        tx.write(key.as_str(), Some(encode_new(&Removal {})), Some(Days::MAX.ms()));
    }
}
