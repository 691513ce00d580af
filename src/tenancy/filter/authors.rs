//! Pure. Finds out who made the senders, scores and invitations that an earlier version has stored.
//!
//! What a user chose ends with the user's right, and an invitation with its sender's account. The
//! activity names the author. Where it no longer does, an allowance or score counts as the user's
//! if the user may set it now. So no guess ends a choice at once.

use std::collections::BTreeMap;

use holdfast_core::queue::quarantine::QuarantineOwner;

use super::place::{self, segment};
use super::senders::SenderEntry;
use super::settings::{Exceptions, MailboxWithExceptions, UserRights};
use crate::activity::{Activity, ActorKind, Excerpt};
use crate::error::ServiceResult;
use crate::ids::Realm;
use crate::invitation::{self, INVITATION_S};
use crate::kind::Kind;
use crate::mailbox_user;
use crate::person::{Inviter, OpenInvitation, Person, PersonRef};
use crate::record::Key;
use crate::transaction::Transaction;
use crate::view::View;

/// Most records of one kind in one step.
const STEP: usize = 200;

/// The changes in a realm's activity, newest first, by the key segment of the mailbox or account concerned.
pub struct Changes(BTreeMap<String, Vec<Activity>>);

/// Copies a realm's changes; `None` if it has no record without an author.
pub fn read_if_needed(view: &View<'_>, realm: &Realm) -> ServiceResult<Option<Excerpt>> {
    let is_needed =
        [Kind::Sender, Kind::Mailbox].iter().any(|it| !without_author(view, realm, *it).is_empty())
            || !invited_by_unknown(view, realm)?.is_empty();
    Ok(is_needed.then(|| Excerpt::all_changes(view, realm)))
}

impl Changes {
    /// Decodes them. That takes long, so the queue must not be locked.
    pub fn of(excerpt: &Excerpt) -> ServiceResult<Changes> {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for entry in excerpt.page(usize::MAX, &|_| true)?.items {
            // The entry for a new customer has no subject, and ends with the first administrator.
            let address = entry.subject.as_deref().or(entry.text.rsplit(' ').next()).unwrap_or_default();
            by_name.entry(segment_of(address)).or_default().push(entry);
        }
        Ok(Changes(by_name))
    }

    /// Lists the changes to the mailbox of a record whose key is `KIND/CUSTOMER/DOMAIN/MAILBOX…`.
    fn of_mailbox<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Activity> {
        let [domain, mailbox] = [2, 3].map(|at| key.split('/').nth(at));
        let all = mailbox.and_then(|it| self.0.get(it)).into_iter().flatten();
        all.filter(move |it| it.domain.as_deref() == domain)
    }

    /// True if the account was reset after it had made the invitation.
    fn is_reset_since(&self, account: &Person, open: &OpenInvitation) -> bool {
        let mut all = self.0.get(&segment_of(&account.address)).into_iter().flatten();
        all.any(|it| {
            it.subject.as_ref() == Some(&account.address)
                && it.text.starts_with("Reset")
                && it.at.plus(INVITATION_S) > open.expires_at
        })
    }

    /// Returns the realm and the address of the person who has made an invitation, also through a key.
    fn inviter(&self, person: &Person, open: &OpenInvitation) -> Option<(Realm, &str)> {
        let names_it = |it: &Activity| {
            it.subject.as_ref().map_or(it.text.ends_with(&person.address), |to| *to == person.address)
                && ["Invited", "Reset", "Sent", "Created", "Changed"]
                    .iter()
                    .any(|verb| it.text.starts_with(verb))
        };
        let mut all = self.0.get(&segment_of(&person.address))?.iter();
        let actor = &all.find(|it| it.at.plus(INVITATION_S) == open.expires_at && names_it(it))?.actor;
        let address = match actor.kind {
            ActorKind::Person => &actor.name,
            // A key of the organization has no maker after its quoted name.
            ActorKind::Key if !actor.name.ends_with('"') => actor.name.rsplit_once(" of ")?.1,
            _ => return None,
        };
        Some((if actor.is_staff { Realm::Staff } else { person.realm.clone() }, address))
    }
}

fn segment_of(address: &str) -> String {
    segment(Some(address.rsplit_once('@').map_or(address, |it| it.0)))
}

/// Lists some keys of the records of single mailboxes that name no author.
fn without_author(view: &View<'_>, realm: &Realm, kind: Kind) -> Vec<String> {
    let prefix = kind.key(&format!("{realm}/"));
    let whole_domain = segment(None);
    let lacks_it = |(rest, value): &(&str, &[u8])| {
        let is_single = value.starts_with(b"{");
        is_single
            && rest.split('/').nth(1) != Some(&whole_domain)
            && memchr::memmem::find(value, b"by_user\":").is_none()
    };
    view.scan(&prefix, None).filter(lacks_it).take(STEP).map(|(rest, _)| format!("{prefix}{rest}")).collect()
}

fn invited_by_unknown(view: &View<'_>, realm: &Realm) -> ServiceResult<Vec<(Person, OpenInvitation)>> {
    let with_invitation = |person: Person| {
        let open = person.invitation.clone().filter(|it| view.now() < it.expires_at);
        open.filter(|_| person.inviter.is_none()).map(|open| (person, open))
    };
    Ok(view.all(&Person::prefix(realm))?.into_iter().filter_map(with_invitation).collect())
}

/// Returns the rights of the user of a record's mailbox.
fn rights(view: &View<'_>, key: &str) -> ServiceResult<Option<UserRights>> {
    let [customer, domain, mailbox] = [1, 2, 3].map(|at| key.split('/').nth(at).unwrap_or_default());
    let owner = QuarantineOwner { customer: customer.into(), domain: domain.into() };
    let main = place::followed(view, &owner);
    let own = view.get(&Exceptions::prefix(&main).key(mailbox))?;
    // All mailboxes without exceptions have the same rights, and no name has a line break.
    mailbox_user::rights_in(view, &owner, own.as_ref().map_or("\n", |it| &it.name))
}

fn record<T>(key: &str, kind: Kind) -> Key<T> {
    Key::new(kind, key.split_once('/').unwrap_or_default().1)
}

/// Enters the authors of some records. The caller repeats it until it writes nothing.
pub fn enter_some(tx: &mut Transaction<'_>, realm: &Realm, changes: &Changes) -> ServiceResult<()> {
    let is_users = |it: &Activity| it.actor.kind == ActorKind::Mailbox;
    for key in without_author(tx, realm, Kind::Sender) {
        let place = record::<SenderEntry>(&key, Kind::Sender);
        let Some(entry) = tx.get(&place)? else { continue };
        let names_it = |text: &str| text.contains(&entry.sender) || text.contains(" senders for ");
        let made = changes.of_mailbox(&key).find(|it| it.at == entry.changed_at && names_it(&it.text));
        let may_be_users = !entry.blocks() && rights(tx, &key)?.is_some_and(|it| it.senders);
        tx.put(&place, &SenderEntry { by_user: Some(made.map_or(may_be_users, is_users)), ..entry })?;
    }
    for key in without_author(tx, realm, Kind::Mailbox) {
        let place = record::<MailboxWithExceptions>(&key, Kind::Mailbox);
        let Some(own) = tx.get(&place)? else { continue };
        let scores = [
            ("quarantine_at from ", own.filter.quarantine_at.is_some()),
            ("refuse_at from ", own.filter.refuse_at.is_some()),
        ];
        let may_be_users = rights(tx, &key)?.is_some_and(|it| it.log_in && it.thresholds);
        let by_user = scores.map(|(words, is_set)| {
            is_set
                && changes.of_mailbox(&key).find(|it| it.text.contains(words)).map_or(may_be_users, is_users)
        });
        tx.put(&place, &MailboxWithExceptions { scores_by_user: Some(by_user), ..own })?;
    }
    for (mut person, open) in invited_by_unknown(tx, realm)? {
        let Some((realm, address)) = changes.inviter(&person, &open) else { continue };
        let reference = tx.get(&PersonRef::address_key(address, &realm))?;
        let account = reference.map(|it| tx.get(&it.key())).transpose()?.flatten();
        match account.filter(|it| {
            it.created_at.plus(INVITATION_S) <= open.expires_at && !changes.is_reset_since(it, &open)
        }) {
            Some(by) => person.inviter = Some(Inviter { person: by.reference(), epoch: by.key_epoch }),
            None => invitation::end(tx, &mut person),
        }
        person.save(tx)?;
    }
    Ok(())
}
