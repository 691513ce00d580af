//! Shows and changes who is behind a mailbox: its addresses, a group's managers, and a new holder.
//!
//! A new holder, and its undoing, log the mailbox's user out. An account with that address stays,
//! but its digests have no senders or subjects until somebody says that it is the same person. The
//! same holds once the address has left the list. Administrators see all earlier mail, and are
//! warned before they release it.

use std::collections::BTreeSet;

use holdfast_core::queue::feature_level;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes::address;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::addresses::{self, Description};
use holdfast_tenancy::beginnings::{self, Beginning};
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::filter::moving::{self, Mailboxes};
use holdfast_tenancy::filter::place;
use holdfast_tenancy::import::address::name_in;
use holdfast_tenancy::import::addressee::{ALIASES_MAX, Addressee};
use holdfast_tenancy::person::Person;
use holdfast_tenancy::{
    Permission, ServiceError, ServiceResult, Timestamp, Version, Versioned, View, alias, sentence, warnings,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::require_level;
use super::filter::mailbox::{Place, Scope};

/// Most managers of one group.
const MANAGERS_MAX: usize = 20;
/// Time in which a second undo may be a repeat of the first.
const REPEAT_S: u64 = 86_400;

/// The one who is behind a mailbox.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MailboxHolder {
    /// The main address.
    pub address: String,
    /// The further addresses. All share one quarantine, digest, log and list of senders.
    pub aliases: Vec<String>,
    /// For a group, the mailboxes that get its digests; null for a person.
    pub managers: Option<Vec<String>>,
    /// The time before which its user sees nothing; null if there is no such limit.
    pub since: Option<Timestamp>,
    /// The addresses that began at that time. The others are older.
    pub newest: Vec<String>,
    /// The time from which their user would see mail after an undo; null for all earlier mail.
    #[serde(default)]
    pub since_if_undone: Option<Timestamp>,
    /// True if a directory decides its further addresses.
    pub is_from_directory: bool,
    /// What a new holder does not end, or what it has lifted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The addresses of a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HolderUpdate {
    /// The further addresses, each of which must be in the list.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Makes it a group whose digests go to these mailboxes, or without any to the quarantine managers.
    pub managers: Option<Vec<String>>,
    /// True if the addresses that it gains were already this person's, who then sees their earlier mail.
    #[serde(default)]
    pub same_person: bool,
}

/// A listed mailbox that the caller may act on.
struct Found {
    scope: Scope,
    /// The owner of its list.
    owner: QuarantineOwner,
    /// The names of its addresses, the main one first.
    names: Vec<String>,
    /// The latest beginning of any of them.
    beginning: Beginning,
    /// Those that have this beginning.
    newest: Vec<String>,
}

fn listed_names(
    view: &View<'_>,
    owner: &QuarantineOwner,
    field: &str,
    typed: &[String],
    max: usize,
) -> ServiceResult<BTreeSet<String>> {
    if typed.len() > max {
        return Err(ServiceError::invalid(field, format!("Name at most {max} addresses.")));
    }
    let read = |typed: &String| {
        let name = name_in(typed, &owner.domain)
            .map_err(|why| ServiceError::invalid(field, sentence(&why.to_string())))?;
        let fault = format!("{} is not in the recipient list. Add it first.", address(&name, &owner.domain));
        addresses::is_listed(view, owner, &name).then_some(name).ok_or(ServiceError::invalid(field, fault))
    };
    typed.iter().map(read).collect()
}

impl Caller {
    fn find_holder(&self, view: &View<'_>, place: Place<'_>, permission: Permission) -> ServiceResult<Found> {
        let scope = self.scope(view, place, permission)?;
        let owner = place::followed(view, &scope.owner);
        let name = scope
            .mailbox
            .as_ref()
            .filter(|name| scope.access.is_owner() && addresses::is_listed(view, &owner, name));
        let names = addresses::names_of(view, &owner, name.ok_or(ServiceError::NotFound)?)?;
        if permission == Permission::MailboxesChange {
            alias::require_own(view.queue(), &scope.owner.domain)?;
        }
        let all = names
            .iter()
            .map(|name| beginnings::before(view, &owner, name, None))
            .collect::<ServiceResult<Vec<_>>>()?;
        let beginning = all.iter().copied().max().unwrap_or_default();
        let newest = names.iter().zip(all).filter(|(_, it)| *it == beginning && it.time().is_some());
        let newest = newest.map(|(name, _)| name.clone()).collect();
        Ok(Found { scope, owner, names, beginning, newest })
    }

    fn describe_holder(
        &self,
        place: Place<'_>,
        permission: Permission,
    ) -> ServiceResult<Versioned<MailboxHolder>> {
        self.read(|view| {
            let Found { scope, owner, names, beginning, newest } =
                self.find_holder(view, place, permission)?;
            let written =
                |names: &[String]| Vec::from_iter(names.iter().map(|name| address(name, &owner.domain)));
            let feed = view.get(&Feed::key(&scope.access.customer.id, &owner.domain))?;
            let earlier = newest.iter().map(|name| beginnings::before(view, &owner, name, Some(beginning)));
            let earlier = earlier.collect::<ServiceResult<Vec<_>>>()?.into_iter().min();
            let value = MailboxHolder {
                since_if_undone: earlier.and_then(Beginning::time),
                address: address(&names[0], &owner.domain),
                aliases: written(&names[1..]),
                managers: addresses::managers_of(view, &owner, &names[0])?.as_deref().map(written),
                since: beginning.time(),
                newest: written(&newest),
                is_from_directory: feed.is_some_and(|it| it.is_confirmed),
                warnings: warnings::of_accounts(view, &owner, &names).into_iter().collect(),
            };
            Ok(Versioned { version: view.version(&(&value, beginning.at_ms))?, value })
        })
    }

    /// Tells who is behind an address.
    pub async fn mailbox_holder(&self, place: Place<'_>) -> ServiceResult<Versioned<MailboxHolder>> {
        let shown = self.describe_holder(place, Permission::MailboxesView)?;
        self.look_at_domain(place.customer, place.domain, Permission::MailboxesView, "the mailboxes").await?;
        Ok(shown)
    }

    /// Checks the caller's right and version, and records the act before its steps begin.
    async fn begin_act(
        &self,
        place: Place<'_>,
        expected: Option<&Version>,
        text: &str,
    ) -> ServiceResult<Found> {
        self.describe_holder(place, Permission::MailboxesChange)?.version.check(expected)?;
        let recorded = self.commit(|tx| {
            let found = self.find_holder(tx, place, Permission::MailboxesChange)?;
            require_level(tx, feature_level::HOLDERS)?;
            self.record(tx, ActivityKind::Change, found.scope.event(text).under(Topic::Mailboxes));
            Ok(found)
        });
        Ok(recorded.await?.0)
    }

    /// Sets the further addresses of a mailbox, and whether it is a group.
    pub async fn set_mailbox_holder(
        &self,
        place: Place<'_>,
        update: &HolderUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<MailboxHolder>> {
        let is_from_directory =
            self.describe_holder(place, Permission::MailboxesChange)?.value.is_from_directory;
        let (owner, addressee, managers) = self.read(|view| {
            let Found { owner, names, scope, .. } =
                self.find_holder(view, place, Permission::MailboxesChange)?;
            self.require_may_route(view, &scope.access.customer)?;
            let mut aliases = listed_names(view, &owner, "aliases", &update.aliases, ALIASES_MAX)?;
            aliases.remove(&names[0]);
            if is_from_directory && !aliases.iter().eq(&names[1..]) {
                return Err(ServiceError::invalid(
                    "aliases",
                    "Your directory decides these. Change them there, and sync.",
                ));
            }
            let typed = update.managers.as_deref().unwrap_or_default();
            let managers = listed_names(view, &owner, "managers", typed, MANAGERS_MAX)?;
            for name in &managers {
                let mailbox = addresses::mailbox_of(view, &owner, name)?;
                if mailbox == names[0]
                    || aliases.contains(name)
                    || addresses::managers_of(view, &owner, &mailbox)?.is_some()
                {
                    let fault =
                        format!("{} is a group. Name a person's mailbox.", address(name, &owner.domain));
                    return Err(ServiceError::invalid("managers", fault));
                }
            }
            Ok((
                owner,
                Addressee { name: names[0].clone(), aliases, is_group: update.managers.is_some() },
                managers,
            ))
        })?;
        let description = Description::ByHand {
            one: addressee.clone(),
            managers: managers.into_iter().collect(),
            is_same_person: update.same_person,
        };
        let plan = self.service.plan_regrouping(&owner, description, Default::default()).await?;
        if let Some(apart) =
            addressee.aliases.iter().find(|name| plan.0.links.former_mailbox(name) != addressee.name)
        {
            let fault = format!(
                "{} has other filter settings than this mailbox. Clear them first.",
                address(apart, &owner.domain)
            );
            return Err(ServiceError::invalid("aliases", fault));
        }
        let kind = if addressee.is_group { "group" } else { "person" };
        let all = Vec::from_iter(addressee.names().map(String::as_str)).join(", ");
        self.begin_act(place, expected, &format!("Set the addresses ({all}) of the {kind}")).await?;
        self.service.regroup(&owner, plan).await?;
        self.describe_holder(place, Permission::MailboxesChange)
    }

    /// Says that somebody else has the mailbox from now on, with all its addresses.
    pub async fn give_to_new_holder(
        &self,
        place: Place<'_>,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<MailboxHolder>> {
        let Found { owner, names, .. } =
            self.begin_act(place, expected, "Said that somebody new holds").await?;
        let lifted = self.read(|view| warnings::of_new_holder(view, &owner, &names[0]))?;
        self.service.note_accounts(&owner, &names, true).await?;
        self.service.dismiss_managers(&owner, &names).await?;
        self.service.begin_anew(&owner, &names).await?;
        // It may be the last address of a mailbox that has left the list.
        self.service.change_links(&owner, move |links| links.detached(&names[0])).await?;
        let mut shown = self.describe_holder(place, Permission::MailboxesChange)?;
        shown.value.warnings.extend(lifted);
        Ok(shown)
    }

    /// Says that the address at `place` was somebody else's. The rest of its mailbox stays as it is.
    pub async fn hide_earlier_mail(
        &self,
        place: Place<'_>,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<MailboxHolder>> {
        let name = self.read(|view| {
            let Found { owner, names, .. } = self.find_holder(view, place, Permission::MailboxesChange)?;
            let name = name_in(place.mailbox.unwrap_or_default(), &owner.domain).ok();
            name.filter(|it| names.contains(it)).ok_or(ServiceError::NotFound)
        })?;
        let text = format!("Said that somebody else had the address {name} of");
        let Found { owner, .. } = self.begin_act(place, expected, &text).await?;
        let names = [name];
        self.service.note_accounts(&owner, &names, true).await?;
        self.service.mark(&owner, Some(&names)).await?;
        self.service.end_logins(&owner, &names).await?;
        self.describe_holder(place, Permission::MailboxesChange)
    }

    /// Says that the mailbox did not change hands when it last began. That undoes a removal, or a new holder.
    ///
    /// A request without a version that follows an undo may be a repeat, and changes nothing.
    pub async fn keep_holder(
        &self,
        place: Place<'_>,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<MailboxHolder>> {
        let is_repeat = self.read(|view| {
            let found = self.find_holder(view, place, Permission::MailboxesChange)?;
            Ok(view.get(&beginnings::undo_key(&found.owner, &found.names[0]))? == Some(found.beginning))
        })?;
        if is_repeat && expected.is_none_or(|it| it.0 == "*") {
            let mut shown = self.note_kept_accounts(place).await?;
            shown
                .value
                .warnings
                .push("The last change was undone already. Undo an earlier one in the panel.".into());
            return Ok(shown);
        }
        let Found { owner, names, beginning, .. } =
            self.begin_act(place, expected, "Said that the same person as before holds").await?;
        // Somebody else may have logged in meanwhile.
        self.service.end_logins(&owner, &names).await?;
        for name in &names {
            let step = self.service.repeat(|tx| {
                moving::bring_back_some(tx, &owner, name, beginning.at_ms);
                Ok(())
            });
            step.await?;
        }
        let aliases = Mailboxes::new(names[1..].iter().map(|name| (name, names[0].clone())));
        self.service.repeat(|tx| moving::join_some(tx, &owner, &aliases)).await?;
        let undone = self.commit(|tx| {
            let left = names.iter().map(|name| beginnings::before(tx, &owner, name, Some(beginning)));
            let left = left.collect::<ServiceResult<Vec<_>>>()?.into_iter().max().unwrap_or_default();
            tx.put_until(&beginnings::undo_key(&owner, &names[0]), &left, tx.now().plus(REPEAT_S))?;
            beginnings::take_back(tx, &owner, &names, beginning)
        });
        undone.await?;
        self.note_kept_accounts(place).await
    }

    /// Notes which accounts have had one of the mailbox's addresses since it last began.
    async fn note_kept_accounts(&self, place: Place<'_>) -> ServiceResult<Versioned<MailboxHolder>> {
        let (owner, kept) = self.read(|view| {
            let Found { owner, names, .. } = self.find_holder(view, place, Permission::MailboxesChange)?;
            let mut kept = Vec::new();
            for name in names {
                let began = beginnings::before(view, &owner, &name, None)?.time();
                let accounts = Person::with_addresses(view, &owner, std::slice::from_ref(&name))?;
                kept.extend(accounts.iter().all(|it| began <= Some(it.created_at)).then_some(name));
            }
            Ok((owner, kept))
        })?;
        self.service.note_accounts(&owner, &kept, false).await?;
        self.describe_holder(place, Permission::MailboxesChange)
    }
}
