//! Pure. Sets aside, brings back, joins, parts and copies the filter's records at a life event.
//!
//! Each function does what fits into a log entry. The caller repeats it until it writes nothing.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::queue::quarantine::QuarantineOwner;

use super::digest::Cursor;
use super::packed_senders::{self, Stored};
use super::place::{self, segment};
use super::senders::SenderEntry;
use super::settings::{DomainFilter, Exceptions, MailboxWithExceptions};
use crate::error::ServiceResult;
use crate::kind::Kind;
use crate::life_events::{Fate, LifeEvent};
use crate::record::{decode, encode_new};
use crate::transaction::Transaction;
use crate::view::View;

/// Time for which a former owner's records are kept.
const SET_ASIDE_MS: u64 = 30 * 86_400_000;
/// Most records of one kind that a customer gets by these steps. That is twice the largest quota.
const RECORDS_MAX: usize = 40_000;
/// Most records, and most of their bytes, in one step.
const STEP: (usize, usize) = (200, 300_000);

/// Names of mailboxes by their segment in keys, each with a value.
pub struct Mailboxes<T>(BTreeMap<String, T>);

impl<T> Mailboxes<T> {
    /// Hashes the names. That takes long for many, so the queue must not be locked.
    pub fn new<'a>(all: impl Iterator<Item = (&'a String, T)>) -> Mailboxes<T> {
        Mailboxes(all.map(|(name, value)| (segment(Some(name)), value)).collect())
    }
}

/// A record of a domain's filter.
struct Found {
    kind: Kind,
    owner: QuarantineOwner,
    /// The key after the domain: a mailbox's segment, and for a sender its name.
    rest: String,
    value: Vec<u8>,
}

impl Found {
    fn segment(&self) -> &str {
        self.rest.split('/').next().unwrap_or_default()
    }

    fn key(&self) -> String {
        format!("{}{}", place::prefix::<()>(self.kind, &self.owner).as_str(), self.rest)
    }
}

impl Mailboxes<Mailboxes<String>> {
    /// Hashes the names of mailboxes, each with its further addresses.
    pub fn with_addresses(all: &BTreeMap<&String, Vec<&String>>) -> Self {
        let hashed = |names: &[&String]| Mailboxes::new(names.iter().map(|it| (*it, it.to_string())));
        Mailboxes::new(all.iter().map(|(main, names)| (*main, hashed(names))))
    }
}

/// Returns one step's worth of the records that `keep` accepts.
fn find(
    view: &View<'_>,
    kinds: &[Kind],
    owners: &[QuarantineOwner],
    keep: &dyn Fn(Kind, &str, Stored<'_>) -> bool,
) -> Vec<Found> {
    let mut found = Vec::new();
    let mut bytes = 0;
    for (&kind, owner) in kinds.iter().flat_map(|kind| owners.iter().map(move |it| (kind, it))) {
        let prefix = place::prefix::<()>(kind, owner);
        let all = packed_senders::scan(view, prefix.as_str()).map(|(rest, value)| (rest.concat(), value));
        for (rest, value) in all.filter(|(rest, value)| keep(kind, rest, *value)) {
            if found.len() == STEP.0 || bytes > STEP.1 {
                return found;
            }
            let value = value.bytes().into_owned();
            bytes += value.len();
            found.push(Found { kind, owner: owner.clone(), rest, value });
        }
    }
    found
}

fn of_mailboxes<T>(view: &View<'_>, owner: &QuarantineOwner, names: &Mailboxes<T>) -> Vec<Found> {
    let kinds = LifeEvent::NewHolder.kinds(|fate| fate == Fate::SetAside);
    let keep =
        |_, rest: &str, _: Stored<'_>| names.0.contains_key(rest.split('/').next().unwrap_or_default());
    find(view, &kinds, &place::family(view, owner), &keep)
}

fn former_prefix(owner: &QuarantineOwner, segment: &str, at_ms: u64) -> String {
    format!("{}{segment}/{at_ms}/", place::prefix::<()>(Kind::FormerHolder, owner).as_str())
}

/// Sets aside the records of mailboxes that begin anew at `at_ms`.
pub fn set_aside_some(tx: &mut Transaction<'_>, owner: &QuarantineOwner, names: &Mailboxes<()>, at_ms: u64) {
    let has_room = place::check_quota(tx, Kind::FormerHolder, owner, (STEP.0, RECORDS_MAX), "").is_ok();
    for found in of_mailboxes(tx, owner, names) {
        packed_senders::remove(tx, &found.key());
        if has_room {
            let key = former_prefix(owner, found.segment(), at_ms) + &found.key();
            tx.write(&key, Some(found.value), Some(SET_ASIDE_MS));
        }
    }
}

/// Brings back what was set aside for the mailbox `name` at `at_ms`. Later records stay.
pub fn bring_back_some(tx: &mut Transaction<'_>, owner: &QuarantineOwner, name: &str, at_ms: u64) {
    let prefix = former_prefix(owner, &segment(Some(name)), at_ms);
    let some = tx.scan(&prefix, None).take(STEP.0).map(|(key, value)| (key.to_owned(), value.to_vec()));
    for (key, value) in Vec::from_iter(some) {
        tx.write(&format!("{prefix}{key}"), None, None);
        if packed_senders::find(tx, &key).is_none() {
            tx.write(&key, Some(value), None);
        }
    }
}

/// Returns the value of a record that has both `present` and `coming`. Blocks and narrower rights win.
fn joined(kind: Kind, present: Option<&[u8]>, coming: &[u8]) -> ServiceResult<Vec<u8>> {
    Ok(match (kind, present) {
        (Kind::Sender, Some(present)) if !decode::<SenderEntry>(coming)?.blocks() => present.into(),
        (Kind::Mailbox, Some(present)) => {
            let mut new = decode::<MailboxWithExceptions>(coming)?;
            let own = decode::<MailboxWithExceptions>(present)?.filter.rights;
            new.filter = Exceptions { rights: new.filter.rights.within(own), ..new.filter };
            encode_new(&new)
        }
        (Kind::Digest, Some(present)) => {
            encode_new(&decode::<Cursor>(present)?.back_to(&decode::<Cursor>(coming)?.since))
        }
        _ => coming.into(),
    })
}

/// Gives the records of each mailbox in `names` to the mailbox that it becomes an address of.
pub fn join_some(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    names: &Mailboxes<String>,
) -> ServiceResult<()> {
    for found in of_mailboxes(tx, owner, names) {
        let main = &names.0[found.segment()];
        packed_senders::remove(tx, &found.key());
        let value = match found.kind {
            Kind::Mailbox => {
                encode_new(&MailboxWithExceptions { name: main.clone(), ..decode(&found.value)? })
            }
            Kind::Digest => encode_new(&Cursor { mailbox: Some(main.clone()), ..decode(&found.value)? }),
            _ => found.value.clone(),
        };
        let rest = found.rest.replacen(found.segment(), &segment(Some(main)), 1);
        let new = Found { rest, value, ..found };
        let present = packed_senders::find(tx, &new.key()).map(Stored::bytes);
        let value = joined(new.kind, present.as_deref(), &new.value)?;
        tx.write(&new.key(), Some(value), None);
    }
    Ok(())
}

/// Moves the digests of the mailboxes `mains` back to the domain's, which has served their new addresses.
pub fn rewind_some(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    mains: &BTreeSet<String>,
) -> ServiceResult<()> {
    let since = Cursor::of_domain(tx, owner)?.since;
    let prefix = Cursor::prefix(owner);
    let all = tx.scan(prefix.as_str(), None).filter_map(|(_, value)| decode::<Cursor>(value).ok());
    let ahead =
        all.filter(|it| it.mailbox.as_ref().is_some_and(|it| mains.contains(it)) && it.is_past(&since));
    Vec::from_iter(ahead.take(STEP.0)).into_iter().try_for_each(|it| it.back_to(&since).save(tx, owner))
}

/// Copies the settings, blocks and digest of each mailbox in `names` to its further addresses, which part from it.
pub fn hand_down_some(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    names: &Mailboxes<Mailboxes<String>>,
) -> ServiceResult<()> {
    let family = place::family(tx, owner);
    let mut writes = Vec::new();
    for (kind, owner) in
        family.iter().flat_map(|it| [Kind::Mailbox, Kind::Sender, Kind::Digest].map(|kind| (kind, it)))
    {
        let prefix = place::prefix::<()>(kind, owner);
        let before = writes.len();
        for (rest, value) in packed_senders::scan(tx, prefix.as_str()) {
            let rest = rest.concat();
            let main = rest.split('/').next().unwrap_or_default();
            let Some(further) = names.0.get(main).filter(|_| writes.len() < STEP.0) else { continue };
            if kind == Kind::Sender && !value.entry()?.blocks() {
                continue;
            }
            let value = &*value.bytes();
            for (segment, name) in &further.0 {
                let key = format!("{}{segment}{}", prefix.as_str(), &rest[main.len()..]);
                let copy = match kind {
                    Kind::Mailbox => {
                        encode_new(&MailboxWithExceptions { name: name.clone(), ..decode(value)? })
                    }
                    Kind::Digest => encode_new(&Cursor { mailbox: Some(name.clone()), ..decode(value)? }),
                    _ => value.to_vec(),
                };
                let present = packed_senders::peek(tx, &key).map(Stored::bytes);
                let new = joined(kind, present.as_deref(), &copy)?;
                writes.extend((present.as_deref() != Some(&new[..])).then_some((key, new)));
            }
        }
        // A refusal would leave the domain without a list.
        if place::check_quota(tx, kind, owner, (writes.len() - before, RECORDS_MAX / 2), "").is_err() {
            writes.truncate(before);
        }
    }
    writes.into_iter().for_each(|(key, value)| tx.write(&key, Some(value), None));
    Ok(())
}

/// Gives the owner `to` the records of `from` that `event` copies.
pub fn copy_some(
    tx: &mut Transaction<'_>,
    event: LifeEvent,
    from: &QuarantineOwner,
    to: &QuarantineOwner,
) -> ServiceResult<()> {
    let change = |view: &View<'_>, kind: Kind, rest: &str, value: &[u8]| {
        let key = format!("{}{rest}", place::prefix::<()>(kind, to).as_str());
        let present = packed_senders::peek(view, &key).map(Stored::bytes);
        let present = present.as_deref();
        let new = match kind {
            // Only a customer gives its own consent.
            Kind::Filter if from.customer != to.customer => {
                decode::<DomainFilter>(value).map(|it| encode_new(&it.without_consent()))
            }
            _ => joined(kind, present, value),
        };
        new.map(|new| (present != Some(&new[..])).then_some((key, new)))
    };
    let kinds = event.kinds(|fate| fate == Fate::Copied);
    let keep = |kind, rest: &str, value: Stored<'_>| {
        let present = packed_senders::peek(tx, &format!("{}{rest}", place::prefix::<()>(kind, to).as_str()));
        // Each step passes all senders that were copied before, so these are not decoded.
        let is_copied = kind == Kind::Sender && present.is_some_and(|it| it == value || value.allows());
        !is_copied && !matches!(change(tx, kind, rest, &value.bytes()), Ok(None))
    };
    let found = find(tx, &kinds, std::slice::from_ref(from), &keep);
    if found.iter().any(|it| it.kind == Kind::Sender) {
        place::check_quota(tx, Kind::Sender, to, (found.len(), RECORDS_MAX), "allowed and blocked senders")?;
    }
    for Found { kind, rest, value, .. } in found {
        change(tx, kind, &rest, &value)?.into_iter().for_each(|(key, new)| tx.write(&key, Some(new), None));
    }
    Ok(())
}
