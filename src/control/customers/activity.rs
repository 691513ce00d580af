//! Reads and exports the activity. Each reader gets the part that concerns them:
//!
//! | reader | entries |
//! | --- | --- |
//! | anybody | their own acts, and those about their account or mailbox |
//! | limited to some domains | also those of these domains |
//! | customer's administrator, superuser, support with consent | all of the customer |
//! | a reseller's people | all of their customers; its administrators also the reseller's own |
//! | superuser | also those of staff and resellers |
//!
//! A reader who sees no envelopes gets the entries without them.
//!
//! An operator's command is here if it changes a domain that it names; the others are only in the
//! audit log. The key of a US person among staff appears under its id, without its name. Opening
//! the list of customers or the cluster's page is no look at a customer. While the service records
//! over 50,000 entries an hour, a repeated look may be recorded more than once an hour.

use std::collections::BTreeMap;

use holdfast_core::queue::tables::mailboxes;
use holdfast_tenancy::activity::{self, Activity, ActivityKind, Excerpt, Reach, Topic};
use holdfast_tenancy::ownership;
use holdfast_tenancy::paging::SCAN_MAX;
use holdfast_tenancy::{
    ActorKind, Detail, Event, Page, PageRequest, Permission, Realm, RealmName, Role, ServiceResult, View,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::Service;

/// Most addresses of a mailbox user whose entries are shown.
const ADDRESSES_MAX: usize = 100;

/// The entries to return, newest first.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct ActivityQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most entries to return; 100 by default.
    #[schemars(range(min = 1, max = 500))]
    pub limit: Option<usize>,
    /// Text to search for in the actor, the domain and the act.
    pub q: Option<String>,
    /// The only kind to return.
    pub kind: Option<ActivityKind>,
    /// The only topic to return.
    pub topic: Option<Topic>,
}

/// One page of the activity.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ActivityPage {
    /// The items.
    pub items: Vec<Activity>,
    /// The `after` of the next page; null on the last page. A short page may have a next one.
    pub next: Option<String>,
    /// How far back each topic reaches.
    pub reach: Vec<Reach>,
}

impl ActivityQuery {
    fn page(&self) -> PageRequest {
        PageRequest { after: self.after.clone(), limit: self.limit, q: self.q.clone() }
    }
}

/// The entries to export.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct ActivityFilter {
    /// Text to search for in the actor, the domain and the act.
    pub q: Option<String>,
    /// The only kind to export.
    pub kind: Option<ActivityKind>,
    /// The only topic to export.
    pub topic: Option<Topic>,
}

/// The log to read, and the part of it.
struct Scope {
    realm: Realm,
    only_own: bool,
}

impl Service {
    /// True if a customer has proven `domain`.
    pub fn has_owner(&self, domain: &str) -> bool {
        self.read(|view| ownership::owner(view, domain)).is_ok_and(|owner| owner.is_some())
    }
}

/// Returns an entry with the verb that pages use. Stored entries keep the one that programs know.
pub fn in_page_words(text: &str) -> String {
    let verbs = [
        ("Looked at the way of ", "Viewed the timeline of "),
        ("Recovered ", "Released "),
        ("Proved ", "Verified "),
        ("Looked at ", "Viewed "),
    ];
    let reworded =
        verbs.iter().find_map(|(stored, shown)| Some(format!("{shown}{}", text.strip_prefix(stored)?)));
    reworded.unwrap_or_else(|| text.into())
}

impl Caller {
    /// Records an operator's change to `domain` for its customer, if it has one.
    pub async fn record_for_owner(&self, domain: &str, text: &str, topic: Topic) -> ServiceResult<()> {
        let Some(owner) = self.read(|view| ownership::owner(view, domain))? else { return Ok(()) };
        self.change(|_| Ok(((), Event::customer(&owner.id, text).in_domain(domain).under(topic)))).await
    }

    /// Returns a page of a realm's activity.
    pub async fn activity(&self, place: RealmName<'_>, query: &ActivityQuery) -> ServiceResult<ActivityPage> {
        let scope = self.activity_scope(place)?;
        let limit = query.page().limit()?;
        self.look(Event::new(&scope.realm, "Looked at the activity")).await?;
        let Page { items, next } = self.activity_page(&scope, query, limit)?;
        let reach = self.read(|view| activity::reach(view, &scope.realm, self.principal.us_person))?;
        Ok(ActivityPage { items, next, reach })
    }

    /// Returns a page of the caller's own acts, and of those about their account or mailbox.
    pub fn own_activity(&self, query: &ActivityQuery) -> ServiceResult<Page<Activity>> {
        let scope = Scope { realm: self.principal.realm.clone(), only_own: true };
        self.activity_page(&scope, query, query.page().limit()?)
    }

    /// Returns as CSV all entries that [`Caller::activity`] would list. The rings bound their number.
    pub async fn export_activity(
        &self,
        place: RealmName<'_>,
        filter: ActivityFilter,
    ) -> ServiceResult<String> {
        let scope = self.activity_scope(place)?;
        self.look(Event::new(&scope.realm, "Exported the activity")).await?;
        let mut query =
            ActivityQuery { after: None, limit: None, q: filter.q, kind: filter.kind, topic: filter.topic };
        // The byte order mark makes Excel read UTF-8.
        let mut csv = String::from("\u{feff}Time,Kind,Actor,Staff,Client,Domain,Concerns,Act\r\n");
        loop {
            let page = self.activity_page(&scope, &query, SCAN_MAX)?;
            csv.extend(page.items.iter().map(csv_row));
            query.after = page.next;
            if query.after.is_none() {
                return Ok(csv);
            }
            tokio::task::yield_now().await;
        }
    }

    fn activity_scope(&self, place: RealmName<'_>) -> ServiceResult<Scope> {
        let realm = self.read(|view| self.principal.realm(view, place, Permission::ActivityView))?;
        Ok(Scope { only_own: realm == Realm::Staff && self.principal.role != Role::Superuser, realm })
    }

    /// Returns the addresses of a mailbox's user, each with the time in milliseconds since which it is theirs.
    fn own_addresses(&self, view: &View<'_>) -> ServiceResult<BTreeMap<String, u64>> {
        let (Some(user), mut all) = (&self.principal.mailbox, BTreeMap::new()) else {
            return Ok(BTreeMap::new());
        };
        for (domain, name) in user
            .domains
            .iter()
            .flat_map(|it| user.names.iter().map(move |name| (it, name)))
            .take(ADDRESSES_MAX)
        {
            all.insert(mailboxes::address(name, domain), self.principal.beginning(view, domain, name)?.at_ms);
        }
        all.insert(user.address(), self.principal.beginning(view, &user.owner.domain, &user.names[0])?.at_ms);
        Ok(all)
    }

    fn activity_page(
        &self,
        scope: &Scope,
        query: &ActivityQuery,
        limit: usize,
    ) -> ServiceResult<Page<Activity>> {
        let me = &*self.principal;
        let request = query.page();
        let excerpt = self.read(|view| {
            Excerpt::read(view, &scope.realm, me.us_person, (query.kind, query.topic), &request)
        })?;
        let (sees_envelopes, own) = self.read(|view| {
            let customer =
                scope.realm.customer().map(|id| me.visible_customer(view, id.as_str())).transpose()?;
            Ok((customer.is_none_or(|it| me.sees(view, &it, Detail::Envelope)), self.own_addresses(view)?))
        })?;
        let matches = request.matcher();
        let page = excerpt.page_as(limit, &|at_us, entry| {
            let in_domains =
                me.domains.is_none() || entry.domain.as_ref().is_some_and(|name| me.covers(name));
            let is_held =
                |address: &String| own.get(address).is_some_and(|since_ms| *since_ms <= at_us as u64 / 1000);
            let is_by_user = entry.actor.kind == ActorKind::Mailbox && is_held(&entry.actor.name);
            let is_own = match me.mailbox {
                Some(_) => {
                    is_by_user || entry.domain.is_some() && entry.subject.as_ref().is_some_and(is_held)
                }
                // Two keys may share name and maker, so the name gives a key nothing beyond its domains.
                None => entry.concerns(&me.actor) && (me.key.is_none() || in_domains),
            };
            // What others did with a mailbox's mail may concern a virus, or its former holder.
            let entry = if sees_envelopes && (me.mailbox.is_none() || is_by_user) {
                entry
            } else {
                entry.without_envelopes()
            };
            let text = || {
                let [domain, subject] =
                    [&entry.domain, &entry.subject].map(|it| it.as_deref().unwrap_or_default());
                [&entry.actor.name, &entry.text, domain, subject, &in_page_words(&entry.text)].join("\n")
            };
            let is_shown =
                (is_own || (!scope.only_own && in_domains)) && (query.q.is_none() || matches(&text()));
            is_shown.then_some(entry)
        })?;
        // Customers learn which member of staff acted, but not from where.
        Ok(page.map(|entry| Activity {
            client: entry.client.filter(|_| me.is_staff() || !entry.actor.is_staff),
            ..entry
        }))
    }
}

fn csv_row(entry: &Activity) -> String {
    let cells: [&str; 8] = [
        &entry.at.rfc3339(),
        entry.kind.word(),
        &entry.actor.name,
        if entry.actor.is_staff { "yes" } else { "no" },
        &entry.client.map(|client| client.to_string()).unwrap_or_default(),
        entry.domain.as_deref().unwrap_or_default(),
        entry.subject.as_deref().unwrap_or_default(),
        &entry.text,
    ];
    cells.map(csv_cell).join(",") + "\r\n"
}

/// Quotes a cell, and puts an apostrophe before each sign that could begin a formula.
///
/// That includes signs after a semicolon, where spreadsheets of many locales begin a new cell.
pub(super) fn csv_cell(text: &str) -> String {
    let mut cell = String::new();
    let mut at_start = true;
    for c in text.chars() {
        if at_start && "=+-@＝＋－＠".contains(c) {
            cell.push('\'');
        }
        at_start = c == ';' || (at_start && (c == '"' || c.is_whitespace()));
        cell.push(c);
    }
    format!("\"{}\"", cell.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_exported_cell_begins_a_formula() {
        for (text, cell) in [
            ("it@a-b.example", r#""it@a-b.example""#),
            ("=1+1", r#""'=1+1""#),
            (" -2", r#"" '-2""#),
            ("a;@SUM(1)", r#""a;'@SUM(1)""#),
            (r#"a;"+1"#, r#""a;""'+1""#),
        ] {
            assert_eq!(csv_cell(text), cell);
        }
    }
}
