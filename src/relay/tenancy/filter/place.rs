//! Pure. The keys of a domain's records for the filter, their quotas, and their removal.
//!
//! Each key is `KIND/CUSTOMER/DOMAIN/…`, so a domain's next owner finds none of them.

use holdfast_core::queue::quarantine::Holder;
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::text::thousands;
use serde::{Deserialize, Serialize};

use crate::tenancy::domain::{Domain, Owner};
use crate::tenancy::error::{ServiceError, ServiceResult};
use crate::tenancy::kind::Kind;
use crate::tenancy::record::{Key, Prefix, encode_new};
use crate::tenancy::secret;
use crate::tenancy::transaction::Transaction;
use crate::tenancy::view::View;

/// The kinds that go with their domain.
const KINDS: [Kind; 5] = [Kind::Filter, Kind::Mailbox, Kind::Sender, Kind::Request, Kind::Digest];
/// Most records that one change deletes, so that it fits into a log entry.
const DELETIONS_MAX: usize = 500;

/// Returns the holder that a claim is once it is proven.
pub fn holder_of(claim: &Domain) -> Holder {
    Holder { customer: claim.customer.to_string(), domain: claim.name.clone() }
}

/// Returns the holder whose settings count: for an alias, that of its main domain.
pub(crate) fn followed(view: &View<'_>, holder: &Holder) -> Holder {
    let main = view.queue().alias_of(&holder.domain).filter(|_| is_owned(view, holder) == Ok(true));
    Holder { customer: holder.customer.clone(), domain: main.unwrap_or(&holder.domain).into() }
}

/// True if the holder's customer owns its domain now.
pub fn is_owned(view: &View<'_>, holder: &Holder) -> ServiceResult<bool> {
    Ok(view.get(&Owner::key(&holder.domain))?.is_some_and(|owner| owner.customer.as_str() == holder.customer))
}

pub(super) fn prefix<T>(kind: Kind, holder: &Holder) -> Prefix<T> {
    Prefix::new(kind, &format!("{}/{}/", holder.customer, holder.domain))
}

/// Returns the segment of a key for a mailbox, whose name may have a slash, or for the whole domain.
pub(super) fn segment(mailbox: Option<&str>) -> String {
    mailbox.map_or("-".into(), |name| secret::hash(name)[..24].into())
}

/// Checks that the holder's customer has room for `more` records of `kind`, of which it may have `max`.
pub(super) fn check_quota(
    view: &View<'_>,
    kind: Kind,
    holder: &Holder,
    (more, max): (usize, usize),
    items: &str,
) -> ServiceResult<()> {
    let fits =
        more == 0 || view.scan(&kind.key(&format!("{}/", holder.customer)), None).count() + more <= max;
    let refusal =
        || format!("An organisation can have {} {items}. Remove some first.", thousands(max as u64));
    fits.then_some(()).ok_or_else(|| ServiceError::Refused(refusal()))
}

/// The mark of a domain that its customer has lost. A missing owner alone never erases mail.
#[derive(Serialize, Deserialize)]
struct Removal {}

fn removals() -> Prefix<Removal> {
    Prefix::new(Kind::FilterRemoval, "")
}

fn removal_key(holder: &Holder) -> Key<Removal> {
    removals().key(&format!("{}/{}", holder.customer, holder.domain))
}

/// True if the holder's customer has lost the domain, so that its quarantine is to be erased.
pub fn is_removed(view: &View<'_>, holder: &Holder) -> bool {
    matches!((view.get(&removal_key(holder)), is_owned(view, holder)), (Ok(Some(_)), Ok(false)))
}

/// Lists the holders that have lost their domain lately.
pub fn removed(view: &View<'_>) -> Vec<Holder> {
    let holder =
        |(customer, domain): (&str, &str)| Holder { customer: customer.into(), domain: domain.into() };
    view.names(&removals()).iter().filter_map(|name| name.split_once('/')).map(holder).collect()
}

/// Deletes some of a holder's records. Returns true if more may be left.
pub fn delete_some(tx: &mut Transaction<'_>, holder: &Holder) -> bool {
    let records = tx.queue().records();
    let all = KINDS.into_iter().flat_map(|kind| records.range(prefix::<()>(kind, holder).as_str(), None));
    let keys = Vec::from_iter(all.take(DELETIONS_MAX).map(|(key, _)| key));
    keys.iter().for_each(|key| tx.write(key, None, None));
    keys.len() == DELETIONS_MAX
}

/// Begins to remove the records and the quarantine of a claim whose ownership ends.
pub(in crate::tenancy) fn forget(tx: &mut Transaction<'_>, claim: &Domain) {
    let (holder, queue) = (holder_of(claim), tx.queue());
    let is_filtered =
        queue.routes().get(&claim.name).and_then(|it| it.route.as_ref()).is_some_and(|it| it.filter);
    if delete_some(tx, &holder) || is_filtered || queue.quarantine_usage(Some(&holder)).items > 0 {
        tx.write(removal_key(&holder).as_str(), Some(encode_new(&Removal {})), Some(Days::MAX.ms()));
    }
}
