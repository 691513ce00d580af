//! Lists, exports and changes the mailboxes of a proven domain.
//!
//! A large change takes several log entries, each conditional on the one before. An interruption
//! leaves every wanted address that was accepted before still accepted, and marks the list.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::LogIndex;
use holdfast_core::queue::record_change::ListWrite;
use holdfast_core::queue::tables::mailboxes::{ListChange, MailboxList, address};
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::addresses::{self, Description, Stored};
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::domain::{Domain, Setup};
use holdfast_tenancy::filter::place::{self, quarantine_owner_of};
use holdfast_tenancy::import::export;
use holdfast_tenancy::mailboxes::{
    Addressees, Edit, Force, LastChange, MailboxPlan, Mode, Planned, mailboxes, names_in,
};
use holdfast_tenancy::paging::cursor;
use holdfast_tenancy::search::Words;
use holdfast_tenancy::{
    DirectoryId, DomainAccess, PageRequest, Permission, ServiceError, ServiceResult, Version, Versioned,
    View, alias, routing_right, warnings,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use super::list_work::{in_background, stopping};
use super::warnings::Warnings;
use crate::operations::journals::Question;

/// Time for which others wait after the latest entry of an unfinished change.
const LOADING_S: u64 = 30;
/// Attempts at a change that accepts any version and keeps losing races.
const ATTEMPTS_MAX: usize = 32;
const NO_ALIASES: &str = "You can load this list only without its aliases, because it is not a new domain's \
                          first list, or the domain may have had mail.";
const MAIL_UNKNOWN: &str = "A part of our service does not answer, so we cannot tell whether this domain has had \
                            mail. Try again later, or load the list without aliases.";

/// One page of a domain's mailboxes.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MailboxPage {
    /// The addresses, in order. `@DOMAIN` is the catch-all.
    pub items: Vec<String>,
    /// The further addresses of each mailbox on this page that has any.
    pub aliases: BTreeMap<String, Vec<String>>,
    /// The `after` of the next page; null on the last page.
    pub next: Option<String>,
    /// Number of addresses in the whole list.
    pub total: usize,
    /// Number of those that are further addresses of a mailbox.
    pub alias_count: usize,
    /// True if the list is in force. Otherwise mail to any address is accepted.
    pub enforced: bool,
    /// True if the list has a catch-all.
    pub catch_all: bool,
    /// True while a large change is being stored, or if it was interrupted.
    pub incomplete: bool,
    /// The last change, for callers who may view the activity.
    pub last_change: Option<LastChange>,
    /// The id of the directory that feeds the list.
    pub directory: Option<DirectoryId>,
    /// The addresses that the list has whatever that directory says.
    pub always_accepted: Vec<String>,
}

/// What the items of a page are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rows {
    /// All addresses.
    Addresses,
    /// The main address of each mailbox. A search finds it by any of its addresses.
    Mailboxes,
}

/// The further addresses of each mailbox, by name.
type Aliases = BTreeMap<String, Vec<String>>;

/// A domain's list at one moment. Cloning a list copies no names.
struct CurrentList {
    access: DomainAccess,
    list: Option<MailboxList>,
    changed_by: LogIndex,
    version: Version,
    /// The feed, once it is confirmed.
    feed: Option<Feed>,
    last_change: Option<LastChange>,
}

impl Caller {
    /// Returns a page of the mailboxes whose address contains the search text.
    pub async fn mailboxes(
        &self,
        customer: &str,
        domain: &str,
        request: &PageRequest,
        rows: Rows,
    ) -> ServiceResult<Versioned<MailboxPage>> {
        self.look_at_domain(customer, domain, Permission::MailboxesView, "the mailboxes").await?;
        let CurrentList { access, list, version, last_change, feed, .. } =
            self.read(|view| self.current_list(view, customer, domain, Permission::MailboxesView))?;
        let after = request.position()?;
        let limit = request.limit()?;
        let search = request.address_search();
        let enforced = list.as_ref().is_some_and(|list| list.is_enforced);
        let mut page = MailboxPage {
            items: Vec::new(),
            aliases: BTreeMap::new(),
            alias_count: 0,
            always_accepted: feed
                .iter()
                .flat_map(|it| &it.always)
                .map(|name| address(name, &access.domain.name))
                .collect(),
            directory: feed.map(|it| it.directory),
            next: None,
            total: list.as_ref().map_or(0, MailboxList::len),
            enforced,
            catch_all: list.as_ref().is_some_and(|list| list.has("")),
            incomplete: list.is_some() && !enforced
                || last_change.as_ref().is_some_and(|last| !last.complete),
            last_change: last_change.filter(|_| self.may(customer, Permission::ActivityView)),
        };
        if let Some(list) = list {
            let aliases = self.aliases(&access, &list).await?;
            let is_work = !search.is_empty() || !aliases.is_empty();
            let find = move || {
                page.fill(&list, &aliases, &access.domain.name, (after.as_deref(), limit), (&search, rows));
                page
            };
            page = if is_work { in_background(find).await? } else { find() };
        }
        Ok(Versioned { value: page, version })
    }

    /// Returns the whole list as CSV.
    pub async fn export_mailboxes(&self, customer: &str, domain: &str) -> ServiceResult<String> {
        let CurrentList { access, list, .. } =
            self.read(|view| self.current_list(view, customer, domain, Permission::MailboxesView))?;
        self.look(access.event("Exported the mailboxes")).await?;
        let aliases =
            if let Some(list) = &list { self.aliases(&access, list).await? } else { Aliases::new() };
        in_background(move || {
            let further = BTreeSet::from_iter(aliases.values().flatten().map(String::as_str));
            let names =
                list.iter().flat_map(|list| list.sorted_names(None)).filter(|it| !further.contains(it));
            export::csv(names, &aliases, &access.domain.name)
        })
        .await
    }

    async fn aliases(&self, access: &DomainAccess, list: &MailboxList) -> ServiceResult<Aliases> {
        let owner = quarantine_owner_of(&access.domain);
        let stored = self.read(|view| Ok(Stored::read(view, &place::followed(view, &owner))))?;
        if stored == Stored::default() {
            return Ok(Aliases::new());
        }
        let list = list.clone();
        in_background(move || Ok(stored.links()?.aliases_in(&list))).await?
    }

    /// Returns what `edit` would do to the present version of the list. Nothing is kept of it.
    pub async fn preview_mailboxes(
        &self,
        customer: &str,
        domain: &str,
        edit: Edit,
    ) -> ServiceResult<Versioned<Planned>> {
        let current =
            self.read(|view| self.current_list(view, customer, domain, Permission::MailboxesChange))?;
        Ok(Versioned { value: self.plan_edit(&current, edit).await?.0, version: current.version })
    }

    /// Changes the list. A doubtful change needs `force`.
    pub async fn edit_mailboxes(
        &self,
        customer: &str,
        domain: &str,
        edit: Edit,
        expected: Option<&Version>,
        force: Force,
    ) -> ServiceResult<Versioned<MailboxPlan>> {
        for _ in 0..ATTEMPTS_MAX {
            let current =
                self.read(|view| self.current_list(view, customer, domain, Permission::MailboxesChange))?;
            current.version.check(expected)?;
            let (planned, feed) = self.plan_edit(&current, edit.clone()).await?;
            planned.plan.check_consent(force)?;
            // A task of its own finishes the change even if the client hangs up.
            let stored = tokio::spawn(self.clone().store(current, planned, feed, edit.mode));
            match stored.await.map_err(|_| stopping())? {
                Err(ServiceError::Changed) => {}
                result => return result,
            }
        }
        Err(ServiceError::TooMany(1))
    }

    /// Deletes the list, so that mail to any address of the domain is accepted.
    pub async fn drop_mailboxes(
        &self,
        customer: &str,
        domain: &str,
        expected: Option<&Version>,
    ) -> ServiceResult<Warnings> {
        let warnings = self.list_warnings(customer, domain)?;
        let dropped = self.commit(|tx| {
            let CurrentList { access, list, version, feed, .. } =
                self.current_list(tx, customer, domain, Permission::MailboxesChange)?;
            version.check(expected)?;
            feed.map_or(Ok(()), |feed| Err(feed.refusal()))?;
            let name = access.domain.name.clone();
            let Some(list) = list else { return Ok(name) };
            tx.change_list(ListWrite {
                domain: name.clone(),
                change: ListChange::Drop,
                only_if: list.changed_by,
            });
            tx.delete(&LastChange::key(&access.domain));
            if let Some(setup) = access.domain.setup.clone() {
                Domain { setup: Some(Setup { had_list: true, ..setup }), ..access.domain.clone() }
                    .save(tx)?;
            }
            self.record(
                tx,
                ActivityKind::Change,
                access
                    .event(format!("Deleted the list of {}", mailboxes(list.len())))
                    .under(Topic::Mailboxes),
            );
            Ok(name)
        });
        self.service.after_dropping(&dropped.await?.0).await.map_err(interrupted)?;
        Ok(warnings)
    }

    /// Warns of the deletion of the whole list.
    pub fn list_warnings(&self, customer: &str, domain: &str) -> ServiceResult<Warnings> {
        self.read(|view| {
            let CurrentList { access, list, .. } =
                self.current_list(view, customer, domain, Permission::MailboxesChange)?;
            let warnings =
                list.map(|_| warnings::of_mailboxes(view, &quarantine_owner_of(&access.domain), None));
            Ok(Warnings { warnings: warnings.unwrap_or_default() })
        })
    }

    fn current_list(
        &self,
        view: &View<'_>,
        customer: &str,
        domain: &str,
        permission: Permission,
    ) -> ServiceResult<CurrentList> {
        let access = self.principal.domain(view, customer, domain, permission)?;
        access.require_owner()?;
        if permission == Permission::MailboxesChange {
            alias::require_own(view.queue(), &access.domain.name)?;
        }
        let list = view.queue().list_for(&access.domain.name).cloned();
        let changed_by = list.as_ref().map_or(LogIndex(0), |list| list.changed_by);
        let version = list_version(view, &access.domain.name, changed_by)?;
        Ok(CurrentList {
            feed: view
                .get(&Feed::key(&access.customer.id, &access.domain.name))?
                .filter(|it| it.is_confirmed),
            last_change: LastChange::load(view, &access.domain)?,
            access,
            list,
            changed_by,
            version,
        })
    }

    /// Plans `edit`, and returns with it the feed that it would leave.
    async fn plan_edit(&self, current: &CurrentList, edit: Edit) -> ServiceResult<(Planned, Option<Feed>)> {
        let domain = current.access.domain.name.clone();
        let list = current.list.clone();
        // A plan names existing mailboxes, even if it is never applied.
        self.look(current.access.event("Looked at the mailboxes")).await?;
        let feed = current.feed.clone();
        let is_whole = edit.mode == Mode::Replace;
        let planning = in_background(move || {
            let planned = edit.plan(&domain, list.as_ref())?;
            let is_listed = |name: &str| list.as_ref().is_some_and(|list| list.has(name));
            feed.map(|it| it.edited(&edit, &planned, &is_listed)).transpose().map(|feed| (planned, feed))
        });
        let (mut planned, feed) = planning.await??;
        if feed != current.feed {
            planned
                .plan
                .notes
                .push("A directory feeds this list, so this changes its always accepted addresses.".into());
        }
        let is_interrupted = current.last_change.as_ref().is_some_and(|last| !last.complete);
        if planned.entries.is_empty() && (is_interrupted || feed != current.feed) {
            // One entry clears the mark of an interrupted change, or stores the feed.
            planned.entries.push(vec![ListChange::Enforce]);
        }
        self.read(|view| planned.plan.check_quota(view, &current.access.domain))?;
        let owner = quarantine_owner_of(&current.access.domain);
        let [added, removed] = names_in(&planned.entries);
        planned.plan.warnings = self.read(|view| Ok(warnings::of_mailboxes(view, &owner, Some(&removed))))?;
        if !planned.addressees.is_empty() {
            let groups = planned.addressees.iter().filter(|it| it.is_group).count();
            let several = planned.addressees.iter().filter(|it| !it.aliases.is_empty()).count();
            planned.plan.addressees = Some(Addressees { with_aliases: several, groups });
            let addressees = planned.addressees.clone();
            let linked = BTreeSet::from_iter(planned.addressees.iter().flat_map(|it| it.names()));
            let links_new_name = added.iter().any(|name| linked.contains(name));
            let names = planned.names().clone();
            let description = Description::Source { addressees, names, is_whole };
            let (regrouping, stored) =
                self.service.plan_regrouping(&owner, description, [added, removed]).await?;
            let DomainAccess { customer, domain } = &current.access;
            // An export that comes back changes nobody's addresses.
            let is_same = !links_new_name
                && in_background(move || stored.links()).await??.by_name == regrouping.links.by_name;
            if !is_same
                && let Err(refusal) = self.read(|view| self.require_may_route(view, customer))
                && !self.is_first_list(domain).await?
            {
                return Err(match refusal {
                    ServiceError::Forbidden(why) => ServiceError::Forbidden(format!("{NO_ALIASES} {why}")),
                    other => other,
                });
            }
            planned.plan.warnings.extend(warnings::of_regrouping(&owner, &regrouping));
        } else if is_whole && self.read(|view| addresses::count_further(view, &owner))? > 0 {
            let text =
                "This list names no aliases, so the existing ones stay. Remove them on their mailbox's page.";
            planned.plan.warnings.push(text.into());
        }
        Ok((planned, feed))
    }

    /// As [`routing_right::is_first_list`], but also asks each node, because the counts of mail lag.
    async fn is_first_list(&self, claim: &Domain) -> ServiceResult<bool> {
        let by_records = || self.read(|view| routing_right::is_first_list(view, &self.principal, claim));
        if !by_records()? {
            return Ok(false);
        }
        let family = self.read(|view| Ok(place::family(view, &quarantine_owner_of(claim))))?;
        let domains = family.into_iter().map(|it| it.domain).collect();
        let question = Question::Uncounted(domains, claim.proven_at.unwrap_or_default().0);
        let answers = self.service.operations.ask_journals::<bool>(&question, &[]).await;
        if answers.items.contains(&true) {
            return Ok(false);
        }
        if !answers.are_complete() {
            return Err(ServiceError::Refused(MAIL_UNKNOWN.into()));
        }
        // A node forgets its counts once they are replicated, which may have happened meanwhile.
        self.service.catch_up().await?;
        by_records()
    }

    /// Changes the list, and then who has which of its addresses.
    async fn store(
        self,
        before: CurrentList,
        planned: Planned,
        feed: Option<Feed>,
        mode: Mode,
    ) -> ServiceResult<Versioned<MailboxPlan>> {
        let owner = quarantine_owner_of(&before.access.domain);
        let [added, removed] = names_in(&planned.entries);
        let names = (!planned.addressees.is_empty()).then(|| planned.names().clone());
        let Planned { plan, entries, addressees, .. } = planned;
        self.service.before_changing(&owner.domain, &added, &removed).await?;
        let event = before.access.event("Joined the addresses of people and groups").under(Topic::Mailboxes);
        let done = self.store_entries(before, plan, entries, feed).await?;
        self.service.after_removing(&owner.domain, &removed).await.map_err(interrupted)?;
        if let Some(names) = names {
            let description = Description::Source { addressees, names, is_whole: mode == Mode::Replace };
            let regrouped = async {
                let plan = self.service.plan_regrouping(&owner, description, [added, removed]).await?;
                if !plan.0.joined.is_empty() || !plan.0.reassigned.is_empty() {
                    self.change(|_| Ok(((), event.clone()))).await?;
                }
                self.service.regroup(&owner, plan).await
            };
            regrouped.await.map_err(interrupted)?;
        }
        Ok(done)
    }

    async fn store_entries(
        &self,
        before: CurrentList,
        plan: MailboxPlan,
        entries: Vec<Vec<ListChange>>,
        feed: Option<Feed>,
    ) -> ServiceResult<Versioned<MailboxPlan>> {
        let claim = &before.access.domain;
        let by = &self.principal.actor.name;
        let mut only_if = before.changed_by;
        for (at, changes) in entries.iter().enumerate() {
            let stored = self.commit(|tx| {
                let current =
                    self.current_list(tx, claim.customer.as_str(), &claim.name, Permission::MailboxesChange)?;
                if current.changed_by != only_if || at == 0 && current.feed != before.feed {
                    return Err(ServiceError::Changed);
                }
                if let Some(feed) = &feed {
                    tx.put(&Feed::key(&claim.customer, &claim.name), feed)?;
                }
                let now = tx.now();
                if current
                    .last_change
                    .is_some_and(|last| !last.complete && last.by != *by && now < last.at.plus(LOADING_S))
                {
                    return Err(ServiceError::Refused(
                        "Somebody else is importing a list right now. Try again in a minute.".into(),
                    ));
                }
                plan.check_quota(tx, claim)?;
                for change in changes {
                    tx.change_list(ListWrite { domain: claim.name.clone(), change: change.clone(), only_if });
                }
                let complete = at + 1 == entries.len();
                let text = if complete {
                    plan.summary()
                } else {
                    format!("Began to change {}", mailboxes(plan.added_count + plan.removed_count))
                };
                if at == 0 || complete {
                    self.record(
                        tx,
                        ActivityKind::Change,
                        current.access.event(&text).under(Topic::Mailboxes),
                    );
                }
                tx.put(&LastChange::key(claim), &LastChange { by: by.clone(), at: now, text, complete })
            });
            only_if = match stored.await {
                Ok(((), committed)) => committed.map_or(only_if, |committed| committed.index),
                Err(error) if at == 0 => return Err(error),
                Err(error) => return Err(interrupted(error)),
            };
        }
        let version = self.read(|view| list_version(view, &claim.name, only_if))?;
        Ok(Versioned { value: MailboxPlan { applied: true, ..plan }, version })
    }
}

fn list_version(view: &View<'_>, domain: &str, changed_by: LogIndex) -> ServiceResult<Version> {
    view.version(&("mailboxes", domain, changed_by.0))
}

impl MailboxPage {
    /// Finds the items and the next cursor. A position is `NAME@`, because a name may be empty.
    fn fill(
        &mut self,
        list: &MailboxList,
        aliases: &Aliases,
        domain: &str,
        (after, limit): (Option<&str>, usize),
        (search, rows): (&str, Rows),
    ) {
        let readable = idna::domain_to_unicode(domain).0;
        let is_start_of_domain = |text: &str| domain.starts_with(text) || readable.starts_with(text);
        let ending = search
            .rsplit_once('@')
            .filter(|(_, rest)| is_start_of_domain(rest))
            .map(|(name, _)| name.trim_matches('"'));
        let words = Words::of(search);
        let matches = |name: &str| ending.map_or_else(|| words.are_in(name), |ending| name.ends_with(ending));
        let further = BTreeSet::from_iter(aliases.values().flatten().map(String::as_str));
        let is_row = |name: &&str| match rows {
            Rows::Addresses => matches(name),
            Rows::Mailboxes => {
                !further.contains(name)
                    && (matches(name) || aliases.get(*name).into_iter().flatten().any(|it| matches(it)))
            }
        };
        let after = after.map(|position| position.strip_suffix('@').unwrap_or(position));
        let names: Vec<&str> = list.sorted_names(after).filter(is_row).take(limit + 1).collect();
        self.next = (names.len() > limit).then(|| cursor(&format!("{}@", names[limit - 1])));
        self.alias_count = further.len();
        for name in names.into_iter().take(limit) {
            let written = |all: &Vec<String>| all.iter().map(|it| address(it, domain)).collect();
            self.aliases.extend(aliases.get(name).map(|all| (address(name, domain), written(all))));
            self.items.push(address(name, domain));
        }
    }
}

fn interrupted(error: ServiceError) -> ServiceError {
    let text = "Only a part of the change was stored. Send it again to complete it.";
    match error {
        error if error.is_unavailable() => ServiceError::Unavailable(text.into()),
        error => ServiceError::Refused(format!("{error} {text}")),
    }
}
