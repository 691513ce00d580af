//! Chooses the links around a page from its path and the caller's permissions.

use holdfast_relay::tenancy::Permission::{
    self, ActivityView, ClusterView, CustomersView, DomainChange, DomainView, FilterView, KeysManage,
    LogsView, MailboxFilterChange, MailboxesView, PeopleManage, QuarantineView, RouteView, SendersChange,
    SendingView, SettingsView,
};
use holdfast_relay::tenancy::Role;

use super::context::Context;
use super::input::encode;
use holdfast_control::customers::Caller;

/// A label, a path below some base, and the permission that the page needs.
type Entry = (&'static str, &'static str, Permission);

const SERVICE: [Entry; 4] = [
    ("Cluster", "/cluster", ClusterView),
    ("Customers", "/customers", CustomersView),
    ("Usage", "/usage", CustomersView),
    ("Staff", "/staff/people", PeopleManage),
];
const STAFF: [Entry; 3] = [
    ("People", "/people", PeopleManage),
    ("API keys", "/keys", KeysManage),
    ("Activity", "/activity", ActivityView),
];
const CUSTOMER: [Entry; 9] = [
    ("Domains", "/domains", DomainView),
    ("Directories", "/directories", SettingsView),
    ("Log", "/logs", LogsView),
    ("Quarantine", "/quarantine", QuarantineView),
    ("Notices", "/notices", SettingsView),
    ("People", "/people", PeopleManage),
    ("API keys", "/keys", KeysManage),
    ("Activity", "/activity", ActivityView),
    ("Settings", "/settings", SettingsView),
];
const DOMAIN: [Entry; 10] = [
    ("Overview", "/overview", DomainView),
    ("Waiting mail", "/queue", DomainView),
    ("Start", "/start", DomainView),
    ("Relay", "/relay", RouteView),
    ("Test mail", "/test-mail", RouteView),
    ("Mailboxes", "/mailboxes", MailboxesView),
    ("Filter", "/filter", FilterView),
    ("Senders", "/senders", SendersChange),
    ("Sending", "/sending", SendingView),
    ("Domain settings", "/settings", DomainChange),
];

pub(super) struct Link {
    pub(super) label: String,
    pub(super) href: String,
    pub(super) is_current: bool,
}

/// The links around a page.
#[derive(Default)]
pub(super) struct Navigation {
    /// The main menu.
    pub(super) sections: Vec<Link>,
    /// The customer and the domain that the page is about.
    pub(super) crumbs: Vec<Link>,
    /// The other pages about them.
    pub(super) tabs: Vec<Link>,
    pub(super) is_restricted: bool,
}

impl Navigation {
    /// Returns the main menu alone. An error page has no more, so it reveals nothing of its path.
    pub(super) fn menu(cx: &Context) -> Navigation {
        Navigation { sections: cx.caller().map(sections).unwrap_or_default(), ..Navigation::default() }
    }

    /// Returns the links for a page that the caller may see.
    pub(super) fn of(cx: &Context, tab: Option<&str>) -> Navigation {
        let mut navigation = Navigation::menu(cx);
        let Ok(caller) = cx.caller() else { return navigation };
        let is_staff_page = cx.path().starts_with("/staff/") && caller.principal().has(PeopleManage);
        if is_staff_page {
            navigation.tabs = links("/staff", &STAFF, &|permission| caller.principal().has(permission));
        } else if !cx.param("customer").is_empty() {
            navigation.add_place(caller, cx.param("customer"), cx.param("domain"));
        }
        mark_current(&mut navigation.sections, if is_staff_page { "/staff/people" } else { cx.path() });
        match tab {
            Some(label) => navigation.tabs.iter_mut().for_each(|link| link.is_current = link.label == label),
            None => mark_current(&mut navigation.tabs, cx.path()),
        }
        navigation
    }

    fn add_place(&mut self, caller: &Caller, id: &str, domain: &str) {
        // The crumbs lead to pages that need this permission.
        let Some(customer) = caller.visible_customer(id).ok().filter(|_| caller.principal().has(DomainView))
        else {
            return;
        };
        let (base, may) = (format!("/customers/{}", customer.id), |permission| {
            is_offered(caller, permission) && caller.may(id, permission)
        });
        self.is_restricted = customer.restricted;
        self.crumbs.push(link(&customer.name, format!("{base}/domains")));
        if !domain.is_empty() {
            let base = format!("{base}/domains/{}", encode(domain));
            self.tabs = links(&base, &DOMAIN, &may);
            self.crumbs.push(link(&idna::domain_to_unicode(domain).0, base));
        } else if caller.principal().is_staff() {
            self.tabs = links(&base, &CUSTOMER, &may);
        }
    }
}

fn sections(caller: &Caller) -> Vec<Link> {
    let principal = caller.principal();
    let has = |permission| is_offered(caller, permission) && principal.has(permission);
    let mut sections = match principal.realm.customer() {
        Some(id) if principal.role == Role::MailboxUser => {
            let mut sections = links(&format!("/customers/{id}"), &CUSTOMER, &has);
            let own = |label, page| link(label, mailbox_page(id.as_str(), &principal.actor.name, page));
            sections.extend(has(SendersChange).then(|| own("Senders", "senders")));
            sections
                .extend((has(QuarantineView) || has(MailboxFilterChange)).then(|| own("Filter", "filter")));
            sections.push(link("Your mailbox", "/mailbox".into()));
            return sections;
        }
        Some(id) => links(&format!("/customers/{id}"), &CUSTOMER, &has),
        None => links("", &SERVICE, &has),
    };
    if principal.is_staff() && !has(PeopleManage) && has(ActivityView) {
        sections.push(link("Activity", "/staff/activity".into()));
    }
    if let Some((id, first)) = principal.realm.customer().zip(principal.domains.iter().flatten().next())
        && has(SendersChange)
        && !has(DomainView)
    {
        sections.push(link("Senders", format!("/customers/{id}/domains/{first}/senders")));
    }
    sections.push(link("Our addresses", "/addresses".into()));
    sections
}

/// False for the pages of sending and of the filter in a service without those.
fn is_offered(caller: &Caller, permission: Permission) -> bool {
    match permission {
        SendingView => !caller.credential_kinds().is_empty(),
        QuarantineView | FilterView | SendersChange | MailboxFilterChange => {
            !caller.filter_offer(false).profiles.is_empty()
        }
        _ => true,
    }
}

/// Returns the path of a page of the mailbox `address`.
pub(super) fn mailbox_page(customer: &str, address: &str, page: &str) -> String {
    let domain = address.rsplit('@').next().unwrap_or_default();
    format!("/customers/{}/domains/{}/mailboxes/{}/{page}", encode(customer), encode(domain), encode(address))
}

fn link(label: &str, href: String) -> Link {
    Link { label: label.into(), href, is_current: false }
}

fn links(base: &str, entries: &[Entry], may: &dyn Fn(Permission) -> bool) -> Vec<Link> {
    let allowed = entries.iter().filter(|(_, _, permission)| may(*permission));
    allowed.map(|(label, path, _)| link(label, format!("{base}{path}"))).collect()
}

/// Marks the longest link that `path` begins with.
fn mark_current(links: &mut [Link], path: &str) {
    let above = links.iter_mut().filter(|link| path.starts_with(&link.href));
    if let Some(link) = above.max_by_key(|link| link.href.len()) {
        link.is_current = true;
    }
}
