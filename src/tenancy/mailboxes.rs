//! Pure. Reads a customer's change to a mailbox list, and works out what it would do.
//!
//! A truncated file would make a domain refuse good mail. So a change must be forced if it removes
//! over a fifth of the list (except one mailbox by name), the catch-all or the last mailbox, if its
//! file ends within an address, or if it begins a first list with single addresses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::queue::tables::mailboxes::{CHANGE_MAX, ListChange, MailboxList, address};
use holdfast_core::text::thousands;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::domain::Domain;
use super::error::{ServiceError, ServiceResult, sentence};
use super::kind::Kind;
use super::record::Key;
use super::timestamp::Timestamp;
use super::view::View;
use crate::import::address::{ListEntry, name_in, written};
use crate::import::addressee::{ALIASES_MAX, Addressee};
use crate::import::difference::Difference;
use crate::import::mailbox_list::{self, ImportOptions};

/// Most mailboxes in all domains of one customer.
pub const CUSTOMER_MAILBOXES_MAX: usize = 200_000;
/// The same while all lists together are nearly full, so that the rest stays for customers who have few.
const CROWDED_MAILBOXES_MAX: usize = 10_000;
/// Most addresses that one change adds beyond that, and the share of the room up to which it may.
const SMALL_GROWTH_MAX: usize = 500;
const SMALL_GROWTH_PERCENT: usize = 95;
/// Added addresses that a plan lists, and likewise removed ones.
const PLAN_ADDRESSES_MAX: usize = 500;
/// Addresses that a sentence names.
const NAMED_MAX: usize = 4;

/// The effect of the given addresses on the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// They become the whole list.
    Replace,
    /// They join the list.
    Add,
    /// They leave the list.
    Remove,
}

/// The customer's consent to a doubtful change.
#[derive(Clone, Copy, Debug)]
pub enum Force {
    /// The change proceeds.
    Given,
    /// The change is refused, with this advice on how to consent.
    Absent(&'static str),
}

/// Addresses as a customer gives them.
#[derive(Clone, Debug)]
pub enum Source {
    /// An export of another program.
    File(Bytes, ImportOptions),
    /// Lines that were typed by hand.
    Typed(String),
    /// One address or local part in each item.
    Items(Vec<String>),
    /// The same, and the further addresses of some of them.
    People(Vec<String>, BTreeMap<String, Vec<String>>),
}

/// A change as a customer asks for it.
#[derive(Clone, Debug)]
pub struct Edit {
    /// The effect of the addresses.
    pub mode: Mode,
    /// The addresses.
    pub source: Source,
    /// The field that errors name.
    pub field: &'static str,
    /// The place where an earlier preview found the file cut short.
    pub cut_short: Option<String>,
    /// The people and groups that an earlier preview found in the file.
    pub addressees: Vec<Addressee>,
}

/// The effect of a change on a mailbox list.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MailboxPlan {
    /// False for a dry run.
    pub applied: bool,
    /// Number of mailboxes before the change.
    pub before: usize,
    /// Number of mailboxes after it.
    pub after: usize,
    /// Number of new mailboxes.
    pub added_count: usize,
    /// Number of mailboxes that go.
    pub removed_count: usize,
    /// The first 500 new addresses.
    pub added: Vec<String>,
    /// The first 500 addresses that go.
    pub removed: Vec<String>,
    /// True if this is the first list: mail to all other addresses is refused from then on.
    pub starts_refusing: bool,
    /// The reason why the change is stopped unless it is forced.
    pub needs_force: Option<String>,
    /// Remarks on what was left out.
    pub notes: Vec<String>,
    /// What people lose by the change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The people and groups that a file describes; absent for a plain list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addressees: Option<Addressees>,
}

/// The people and groups in a file.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct Addressees {
    /// Those with several addresses.
    pub with_aliases: usize,
    /// The groups.
    pub groups: usize,
}

/// A plan with all that is needed to confirm it and carry it out.
#[derive(Debug)]
pub struct Planned {
    /// The plan for the customer.
    pub plan: MailboxPlan,
    /// The domain, in normal form.
    domain: String,
    /// All given names, in normal form.
    names: BTreeSet<String>,
    /// The place where the file seems to be cut short.
    pub cut_short: Option<String>,
    /// The people with several addresses, and the groups. Empty if the source names none.
    pub addressees: Vec<Addressee>,
    /// The changes of each log entry. Empty if the list stays as it is.
    pub entries: Vec<Vec<ListChange>>,
}

/// The last change of a list through the panel or the API.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LastChange {
    /// The person or key.
    pub by: String,
    /// The time.
    pub at: Timestamp,
    /// The change, for people.
    pub text: String,
    /// False while a large change is being stored, or if it was interrupted.
    pub complete: bool,
}

impl LastChange {
    /// Returns the key of a domain's last change.
    pub fn key(claim: &Domain) -> Key<LastChange> {
        Self::key_in(claim.customer.as_str(), &claim.name)
    }

    fn key_in(customer: &str, domain: &str) -> Key<LastChange> {
        Key::new(Kind::ListChange, &format!("{customer}/{domain}"))
    }

    /// Reads the last change, unless an operator has changed the list since.
    pub fn load(view: &View<'_>, claim: &Domain) -> ServiceResult<Option<LastChange>> {
        Self::of(view, claim.customer.as_str(), &claim.name)
    }

    pub(super) fn of(view: &View<'_>, customer: &str, domain: &str) -> ServiceResult<Option<LastChange>> {
        let key = Self::key_in(customer, domain);
        let queue = view.queue();
        let written_by = queue.records().get(key.as_str()).map(|record| record.changed_by);
        let is_last =
            queue.mailbox_lists().get(domain).is_some_and(|list| Some(list.changed_by) == written_by);
        if is_last { view.get(&key) } else { Ok(None) }
    }
}

impl Edit {
    /// Describes a change that comes without a preview.
    pub fn new(mode: Mode, field: &'static str, source: Source) -> Edit {
        Edit { mode, source, field, cut_short: None, addressees: Vec::new() }
    }

    /// Works out the change to `list`. A large file takes long, so the queue must not be locked.
    pub fn plan(&self, domain: &str, list: Option<&MailboxList>) -> ServiceResult<Planned> {
        let is_enforced = list.is_some_and(|list| list.is_enforced);
        if list.is_some() && !is_enforced && self.mode != Mode::Replace {
            return Err(ServiceError::Refused("The list is incomplete. Import the whole list again.".into()));
        }
        let has = |name: &String| list.is_some_and(|list| list.has(name));
        let mut given = self.read(domain, &has)?;
        if given.names.len() > CUSTOMER_MAILBOXES_MAX {
            return Err(self.too_many());
        }
        let mut difference = Difference { before: list.map_or(0, MailboxList::len), ..Difference::default() };
        let (present, absent): (Vec<String>, Vec<String>) = given.names.iter().cloned().partition(has);
        let addresses = |names: &[String]| -> Vec<String> {
            names.iter().take(PLAN_ADDRESSES_MAX).map(|name| address(name, domain)).collect()
        };
        let note = |what: &str, names: &[String]| {
            (!names.is_empty()).then(|| format!("{what}: {}", named(&addresses(names), names.len())))
        };
        match self.mode {
            Mode::Replace => {
                let before = list.into_iter().flat_map(MailboxList::names).map(String::from).collect();
                difference = Difference::of(&before, &given.names);
            }
            Mode::Add => {
                given.notes.extend(note("already in the list", &present));
                difference.added = absent;
            }
            Mode::Remove => {
                given.notes.extend(note("not in the list", &absent));
                difference.removed = present;
            }
        }
        let enforces = !is_enforced && self.mode != Mode::Remove;
        let has_catch_all = self.mode != Mode::Remove && given.names.contains("");
        given
            .notes
            .extend(has_catch_all.then(|| format!("the catch-all @{domain} accepts mail for every address")));
        let starts_refusing = enforces && !has_catch_all;
        let cut_short = given.cut_short.or(self.cut_short.clone());
        let plan = MailboxPlan {
            applied: false,
            before: difference.before,
            after: difference.after(),
            added_count: difference.added.len(),
            removed_count: difference.removed.len(),
            added: addresses(&difference.added),
            removed: addresses(&difference.removed),
            starts_refusing,
            needs_force: self.objection(&difference, starts_refusing, cut_short.as_deref()),
            notes: given.notes.iter().map(|note| sentence(note)).collect(),
            warnings: Vec::new(),
            addressees: None,
        };
        given.addressees.extend(self.addressees.iter().cloned());
        given.addressees.retain(|it| {
            self.mode != Mode::Remove && it.names().all(|it| !it.is_empty() && given.names.contains(it))
        });
        Ok(Planned {
            plan,
            names: given.names,
            domain: domain.into(),
            cut_short,
            addressees: Addressee::tidy(given.addressees),
            entries: pack(difference.steps(!enforces)),
        })
    }

    fn read(
        &self,
        domain: &str,
        is_listed: &dyn Fn(&String) -> bool,
    ) -> ServiceResult<mailbox_list::ImportedList> {
        let invalid = |text: String| ServiceError::invalid(self.field, sentence(&text));
        let names: BTreeSet<String> = match &self.source {
            Source::File(bytes, options) => {
                let options = ImportOptions { reports_cut: self.mode == Mode::Replace, ..options.clone() };
                return mailbox_list::read(bytes, domain, &options)
                    .map_err(|error| invalid(format!("{error:#}")));
            }
            Source::Typed(text) => {
                mailbox_list::read_typed(text, domain).map_err(|error| invalid(format!("{error:#}")))?
            }
            Source::People(items, aliases) => {
                let plain = Edit::new(self.mode, self.field, Source::Items(items.clone()));
                return with_aliases(plain.read(domain, is_listed)?, aliases, domain, is_listed);
            }
            Source::Items(items) if items.len() > CUSTOMER_MAILBOXES_MAX => return Err(self.too_many()),
            Source::Items(items) => {
                // A list from an older version may hold names with invisible characters, or `*`.
                let is_odd =
                    |item: &String| !item.is_ascii() || self.mode == Mode::Remove && item.starts_with('*');
                let name = |item: &String| match is_odd(item).then(|| ListEntry::literal(item)) {
                    Some(Ok(entry)) if entry.domain == domain && is_listed(&entry.name) => Ok(entry.name),
                    _ => name_in(item, domain).map_err(|error| invalid(error.to_string())),
                };
                items.iter().map(name).collect::<ServiceResult<_>>()?
            }
        };
        if names.is_empty() {
            return Err(invalid(format!("enter at least one address, such as name@{domain}")));
        }
        Ok(mailbox_list::ImportedList { names, ..Default::default() })
    }

    fn too_many(&self) -> ServiceError {
        let limit = mailboxes(CUSTOMER_MAILBOXES_MAX);
        ServiceError::invalid(self.field, format!("The limit is {limit}. Ask support to load a longer list."))
    }

    /// Returns the reason to doubt that the change is meant.
    fn objection(
        &self,
        difference: &Difference,
        starts_refusing: bool,
        cut_short: Option<&str>,
    ) -> Option<String> {
        let removed = difference.removed.len();
        let before = mailboxes(difference.before);
        let is_one_by_name = self.mode == Mode::Remove && removed == 1;
        Some(if let Some(place) = cut_short {
            format!("The file seems to be cut short: {place}.")
        } else if difference.removes_catch_all() {
            "The catch-all would be removed, and mail to every unlisted address refused.".into()
        } else if removed > 0 && difference.after() == 0 {
            "The list would be empty, and all mail refused except the postmaster's.".into()
        } else if difference.is_drastic() && !is_one_by_name {
            let cause = if self.mode == Mode::Replace { " The new list may be incomplete." } else { "" };
            format!("{} of {before} would be removed, more than a fifth.{cause}", thousands(removed as u64))
        } else if starts_refusing && self.mode == Mode::Add {
            "This would be the whole list, and mail to every other address would be refused.".into()
        } else {
            return None;
        })
    }
}

/// Adds `aliases` to the `given` addresses. Unlike a file, they are refused if they are ambiguous.
fn with_aliases(
    mut given: mailbox_list::ImportedList,
    aliases: &BTreeMap<String, Vec<String>>,
    domain: &str,
    is_listed: &dyn Fn(&String) -> bool,
) -> ServiceResult<mailbox_list::ImportedList> {
    let invalid = |text: String| ServiceError::invalid("aliases", text);
    let read = |typed: &String| match name_in(typed, domain) {
        Ok(name) if name.is_empty() => {
            Err(invalid("The catch-all belongs to nobody. Put it in `addresses`.".into()))
        }
        name => name.map_err(|error| invalid(sentence(&error.to_string()))),
    };
    let mut claimed = BTreeSet::new();
    let mut further_names = Vec::new();
    for (main, further) in aliases {
        let name = read(main)?;
        if !given.names.contains(&name) {
            let listed = if is_listed(&name) { ", although the list has it" } else { "" };
            return Err(invalid(format!(
                "{} is not in `addresses`{listed}. Add it there.",
                address(&name, domain)
            )));
        }
        if further.len() > ALIASES_MAX {
            return Err(invalid(format!("A mailbox has at most {ALIASES_MAX} further addresses.")));
        }
        let names =
            [Ok(name)].into_iter().chain(further.iter().map(read)).collect::<ServiceResult<Vec<_>>>()?;
        let Some(person) = Addressee::new(names.into_iter(), false) else { continue };
        if let Some(twice) = person.names().find(|it| !claimed.insert((*it).clone())) {
            return Err(invalid(format!(
                "{} belongs to two mailboxes. Name it once.",
                address(twice, domain)
            )));
        }
        further_names.extend(person.aliases.iter().cloned());
        given.addressees.push(person);
    }
    given.names.extend(further_names);
    Ok(given)
}

impl Planned {
    /// Returns all given names.
    pub fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Returns the given addresses, one on each line.
    pub fn address_lines(&self) -> String {
        self.names.iter().map(|name| written(name, &self.domain) + "\n").collect()
    }
}

impl MailboxPlan {
    /// Describes the change in the past tense.
    pub fn summary(&self) -> String {
        let part = |addresses: &[String], count| match count {
            1 => format!("the mailbox {}", addresses.concat()),
            // A person with aliases is one mailbox.
            _ if self.addressees.is_some() => format!("{count} addresses ({})", named(addresses, count)),
            _ => format!("{} ({})", mailboxes(count), named(addresses, count)),
        };
        let added = part(&self.added, self.added_count);
        let removed = part(&self.removed, self.removed_count);
        match (self.added_count, self.removed_count) {
            (0, 0) => format!("Confirmed the list of {}", mailboxes(self.after)),
            (_, 0) => format!("Added {added}"),
            (0, _) => format!("Removed {removed}"),
            // Removals come first, because the activity cuts a long text.
            _ => format!("Removed {removed} and added {added}"),
        }
    }

    /// Refuses a doubtful change, and names what would go.
    pub fn check_consent(&self, force: Force) -> ServiceResult<()> {
        let (Some(reason), Force::Absent(advice)) = (&self.needs_force, force) else { return Ok(()) };
        let going = match self.removed_count {
            0 => String::new(),
            count => format!(" These would go: {}.", named(&self.removed, count)),
        };
        Err(ServiceError::Refused(format!(
            "Nothing was changed. {reason}{going} If that is intended, {advice}."
        )))
    }

    /// Refuses growth beyond the customer's quota.
    pub fn check_quota(&self, view: &View<'_>, claim: &Domain) -> ServiceResult<()> {
        if self.after <= self.before {
            return Ok(());
        }
        let mut total = self.after;
        for other in view.all(&Domain::prefix(&claim.customer))? {
            if other.proven_at.is_some() && other.name != claim.name {
                total += view.queue().mailbox_lists().get(&other.name).map_or(0, MailboxList::len);
            }
        }
        let (used, max) = view.queue().address_usage();
        let queue = view.queue();
        let all = used - queue.mailbox_lists().get(&claim.name).map_or(0, MailboxList::len) + self.after;
        // Mail to a new colleague is refused until the list has the address.
        let is_small =
            self.after - self.before <= SMALL_GROWTH_MAX && all <= max / 100 * SMALL_GROWTH_PERCENT;
        let (limit, preface) = if view.would_be_crowded((all, max)) && !is_small {
            (CROWDED_MAILBOXES_MAX, "The service is short of room for now. ")
        } else {
            (CUSTOMER_MAILBOXES_MAX, "")
        };
        if total <= limit {
            Ok(())
        } else {
            Err(ServiceError::Refused(format!(
                "{preface}Your domains would have {} together, and the limit is {}. Remove some, or ask support to load the list.",
                mailboxes(total),
                thousands(limit as u64)
            )))
        }
    }
}

/// Joins steps into log entries, so that a change of up to [`CHANGE_MAX`] names is atomic.
pub(super) fn pack(steps: Vec<ListChange>) -> Vec<Vec<ListChange>> {
    let size = |step: &ListChange| match step {
        ListChange::Add(names) | ListChange::Remove(names) => names.len(),
        ListChange::Enforce | ListChange::Drop => 0,
    };
    let mut entries: Vec<Vec<ListChange>> = Vec::new();
    for step in steps {
        match entries.last_mut() {
            Some(entry) if entry.iter().map(size).sum::<usize>() + size(&step) <= CHANGE_MAX => {
                entry.push(step)
            }
            _ => entries.push(vec![step]),
        }
    }
    entries
}

/// Lists the names that the log `entries` add to a list, and those that they remove.
pub fn names_in(entries: &[Vec<ListChange>]) -> [Vec<String>; 2] {
    let [mut added, mut removed] = [Vec::new(), Vec::new()];
    for change in entries.iter().flatten() {
        match change {
            ListChange::Add(names) => added.extend_from_slice(names),
            ListChange::Remove(names) => removed.extend_from_slice(names),
            ListChange::Enforce | ListChange::Drop => {}
        }
    }
    [added, removed]
}

/// Writes "1 mailbox" or "1,200 mailboxes".
pub fn mailboxes(count: usize) -> String {
    if count == 1 { "1 mailbox".into() } else { format!("{} mailboxes", thousands(count as u64)) }
}

/// Counts the mailboxes of a list with `total` addresses, of which some are `further` ones.
pub fn people(total: usize, further: usize) -> String {
    match further {
        0 => mailboxes(total),
        _ => format!("{} with {} addresses", mailboxes(total - further), thousands(total as u64)),
    }
}

/// Names the first few of `count` addresses.
fn named(addresses: &[String], count: usize) -> String {
    let first = addresses[..addresses.len().min(NAMED_MAX)].join(", ");
    if count > NAMED_MAX {
        format!("{first} and {} more", thousands((count - NAMED_MAX) as u64))
    } else {
        first
    }
}
