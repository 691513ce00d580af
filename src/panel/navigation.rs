//! Chooses the links around a page from its path and the caller's permissions.
//!
//! Pages are grouped by task. A group leads to its first page that the caller may open.

use holdfast_control::customers::Caller;
use holdfast_tenancy::Permission::{
    self, ActivityView, ClusterView, CustomersView, DomainChange, DomainView, FilterView, KeysManage,
    LogsView, MailboxFilterChange, MailboxesView, PeopleManage, QuarantineView, RouteView, SendersChange,
    SendingView, SettingsView,
};
use holdfast_tenancy::{Realm, Role};

use super::context::Context;
use super::input::encode;

/// A label, a path below some base, and the permission that the page needs.
type Entry = (&'static str, &'static str, Permission);
/// A task's label, and its pages.
type Group = (&'static str, &'static [Entry]);

/// The one page that is the same for all customers.
const ADDRESSES: &str = "/addresses";
const SERVICE: [Group; 4] = [
    (
        "Cluster",
        &[
            ("Health", "/cluster", ClusterView),
            ("Our addresses", ADDRESSES, ClusterView),
            ("Spam model", "/cluster/model", ClusterView),
        ],
    ),
    ("Customers", &[("All customers", "/customers", CustomersView), ("Usage", "/usage", CustomersView)]),
    ("Resellers", &[("Resellers", "/resellers", CustomersView)]),
    (
        "Staff",
        &[
            ("People", "/staff/people", PeopleManage),
            ("API keys", "/staff/keys", KeysManage),
            ("Activity", "/staff/activity", ActivityView),
        ],
    ),
];
/// A reseller's pages about its customers. Its own people have them below `/`, and staff below its path.
const RESOLD: [Group; 2] = [
    ("Customers", &[("Customers", "/customers", CustomersView)]),
    ("Usage", &[("Usage", "/usage", CustomersView)]),
];
const RESELLER: [Group; 2] = [
    ("Defaults", &[("Filter", "/defaults", SettingsView), ("Allow and block", "/senders", SettingsView)]),
    (
        "Settings",
        &[
            ("Brand", "/settings", SettingsView),
            ("People", "/people", PeopleManage),
            ("API keys", "/keys", KeysManage),
            ("Activity", "/activity", ActivityView),
        ],
    ),
];
const CUSTOMER: [Group; 5] = [
    (
        "Domains",
        &[
            ("All domains", "/domains", DomainView),
            ("Directories", "/directories", SettingsView),
            ("Our addresses", ADDRESSES, DomainView),
        ],
    ),
    ("Quarantine", &[("Quarantine", "/quarantine", QuarantineView)]),
    ("Log", &[("Log", "/logs", LogsView)]),
    (
        "Compliance",
        &[
            ("Activity", "/activity", ActivityView),
            ("Evidence", "/evidence", PeopleManage),
            ("Retention", "/retention", SettingsView),
        ],
    ),
    (
        "Settings",
        &[
            ("General", "/settings", SettingsView),
            ("People", "/people", PeopleManage),
            ("Single sign-on", "/sso", PeopleManage),
            ("API keys", "/keys", KeysManage),
            ("Notifications", "/notices", SettingsView),
            ("Usage", "/settings/usage", SettingsView),
            ("Reseller", "/settings/reseller", SettingsView),
            ("Leave", "/settings/leave", SettingsView),
        ],
    ),
];
const DOMAIN: [Group; 5] = [
    ("Overview", &[("Overview", "/overview", DomainView)]),
    (
        "Incoming mail",
        &[
            ("Start", "/start", DomainView),
            ("Destination server", "/relay", RouteView),
            ("Mailboxes", "/mailboxes", MailboxesView),
            ("Waiting mail", "/queue", DomainView),
            ("Test mail", "/test-mail", RouteView),
        ],
    ),
    (
        "Filter",
        &[("Spam and viruses", "/filter", FilterView), ("Allow and block", "/senders", SendersChange)],
    ),
    ("Outgoing mail", &[("Outgoing mail", "/sending", SendingView)]),
    (
        "Domain settings",
        &[("General", "/settings", DomainChange), ("TLS partners", "/tls-partners", DomainChange)],
    ),
];

#[derive(Clone)]
pub(super) struct Link {
    pub(super) label: String,
    pub(super) href: String,
    pub(super) is_current: bool,
    /// The pages of a group that has several.
    pub(super) pages: Vec<Link>,
}

/// The links around a page.
#[derive(Default)]
pub(super) struct Navigation {
    /// The main menu.
    pub(super) sections: Vec<Link>,
    /// The customer and the domain, or the reseller, that the page is about.
    pub(super) crumbs: Vec<Link>,
    /// The tasks there, or else the pages of the current section.
    pub(super) tabs: Vec<Link>,
    /// The pages of the current tab.
    pub(super) pages: Vec<Link>,
    pub(super) is_restricted: bool,
    /// True if the caller can go straight to another customer.
    pub(super) can_switch: bool,
}

/// Groups of pages, each with the links that the caller may follow.
#[derive(Default)]
struct Menu(Vec<(&'static str, Vec<Link>)>);

impl Menu {
    fn add(mut self, base: &str, groups: &[Group], may: &dyn Fn(&Entry) -> bool) -> Menu {
        let to = |(label, path, _): &Entry| {
            link(label, format!("{}{path}", if *path == ADDRESSES { "" } else { base }))
        };
        let groups = groups
            .iter()
            .map(|(label, pages)| (*label, Vec::from_iter(pages.iter().filter(|it| may(it)).map(to))));
        self.0.extend(groups.filter(|(_, pages)| !pages.is_empty()));
        self
    }

    fn add_page(mut self, label: &'static str, href: Option<String>) -> Menu {
        self.0.extend(href.map(|href| (label, vec![link(label, href)])));
        self
    }

    /// Marks the page `label`, or else the longest link that `path` begins with.
    ///
    /// Returns the groups, and the pages of the current one if it has several.
    fn open(mut self, path: &str, label: Option<&str>) -> [Vec<Link>; 2] {
        let all = self.0.iter_mut().flat_map(|(_, pages)| pages);
        let found = all.filter(|it| label.map_or(path.starts_with(&it.href), |label| it.label == label));
        if let Some(current) = found.max_by_key(|it| it.href.len()) {
            current.is_current = true;
        }
        let is_current = |pages: &[Link]| pages.iter().any(|it| it.is_current);
        let groups = self.0.iter().map(|(label, pages)| Link {
            is_current: is_current(pages),
            pages: if pages.len() > 1 { pages.clone() } else { Vec::new() },
            ..link(label, pages[0].href.clone())
        });
        let pages = self.0.iter().map(|(_, pages)| pages).find(|pages| is_current(pages) && pages.len() > 1);
        [groups.collect(), pages.cloned().unwrap_or_default()]
    }
}

impl Navigation {
    /// Returns the main menu alone. An error page has no more, so it reveals nothing of its path.
    pub(super) fn menu(cx: &Context) -> Navigation {
        let [sections, _] = cx.caller().map(main_menu).unwrap_or_default().open("", None);
        Navigation { sections, ..Navigation::default() }
    }

    /// Returns the links for a page that the caller may see. `tab` names the page where its path does not.
    pub(super) fn of(cx: &Context, tab: Option<&str>) -> Navigation {
        let Ok(caller) = cx.caller() else { return Navigation::default() };
        let mut navigation = Navigation::default();
        let place = navigation.place(cx, caller);
        let own = main_menu(caller).open(cx.path(), tab.filter(|_| place.is_none()));
        match place {
            Some(menu) => {
                ([navigation.sections, _], [navigation.tabs, navigation.pages]) =
                    (own, menu.open(cx.path(), tab))
            }
            None => [navigation.sections, navigation.tabs] = own,
        }
        navigation
    }

    /// Sets the crumbs of a page about a domain, or about another organization than the caller's. Returns the menu there.
    fn place(&mut self, cx: &Context, caller: &Caller) -> Option<Menu> {
        let me = caller.principal();
        let domain = cx.param("domain");
        if let Some(reseller) = caller.reseller(cx.param("reseller")).ok().filter(|_| me.is_staff()) {
            let id = reseller.value.id.as_str();
            let base = format!("/resellers/{}", reseller.value.id);
            self.crumbs.push(link(&reseller.value.name, format!("{base}/customers")));
            let may = |it: &Entry| is_offered(caller, it) && caller.may_at_reseller(id, it.2);
            return Some(Menu::default().add(&base, &RESOLD, &may).add(&base, &RESELLER, &may));
        }
        // The crumbs lead to pages that need this permission.
        let customer = caller.visible_customer(cx.param("customer")).ok().filter(|_| me.has(DomainView))?;
        let base = format!("/customers/{}", customer.id);
        let may = |it: &Entry| may_open(caller, customer.id.as_str(), it);
        self.is_restricted = customer.restricted;
        self.can_switch = me.reseller.is_some();
        self.crumbs.push(link(&customer.name, format!("{base}/domains")));
        if domain.is_empty() {
            return me.realm.customer().is_none().then(|| Menu::default().add(&base, &CUSTOMER, &may));
        }
        let below = format!("{base}/domains/{}", encode(domain));
        self.crumbs.push(link(&idna::domain_to_unicode(domain).0, below.clone()));
        let menu = Menu::default().add(&below, &DOMAIN, &may);
        // Staff and resellers have their own main menu, which lacks these.
        Some(menu.add(&base, if me.realm.customer().is_none() { &CUSTOMER[1..3] } else { &[] }, &may))
    }
}

fn may_open(caller: &Caller, customer: &str, entry: &Entry) -> bool {
    is_offered(caller, entry)
        && caller.may(customer, entry.2)
        && (entry.1 != "/evidence" || caller.auditable_customer(customer).is_ok())
}

fn main_menu(caller: &Caller) -> Menu {
    let me = caller.principal();
    let menu = Menu::default();
    let has = |permission| is_offered(caller, &("", "", permission)) && me.has(permission);
    match &me.realm {
        Realm::Staff => menu.add("", &SERVICE, &|it| me.has(it.2)),
        Realm::Reseller(id) => {
            let may = |it: &Entry| is_offered(caller, it) && caller.may_at_reseller(id.as_str(), it.2);
            menu.add("", &RESOLD, &may).add(&format!("/resellers/{id}"), &RESELLER, &may)
        }
        Realm::Customer(id) => {
            let menu =
                menu.add(&format!("/customers/{id}"), &CUSTOMER, &|it| may_open(caller, id.as_str(), it));
            // Administrators reach it from a domain's waiting mail.
            let reads_waiting =
                !me.has(DomainView) && caller.readable_domains(id.as_str()).is_ok_and(|it| !it.is_empty());
            let menu =
                menu.add_page("Waiting mail", reads_waiting.then(|| format!("/customers/{id}/waiting")));
            if me.role == Role::MailboxUser {
                let own = |page| mailbox_page(id.as_str(), &me.actor.name, page);
                return menu
                    .add_page("Allow and block", has(SendersChange).then(|| own("senders")))
                    .add_page(
                        "Filter",
                        (has(QuarantineView) || has(MailboxFilterChange)).then(|| own("filter")),
                    )
                    .add_page("Your mailbox", Some("/mailbox".into()));
            }
            let first = me.domains.iter().flatten().next().filter(|_| has(SendersChange) && !has(DomainView));
            menu.add_page(
                "Allow and block",
                first.map(|name| format!("/customers/{id}/domains/{name}/senders")),
            )
        }
    }
}

/// False for the pages of sending and of the filter in a service without those.
fn is_offered(caller: &Caller, (_, path, permission): &Entry) -> bool {
    let is_of_filter =
        matches!(permission, QuarantineView | FilterView | SendersChange | MailboxFilterChange);
    match permission {
        SendingView => !caller.credential_kinds().is_empty(),
        _ if is_of_filter || ["/defaults", "/senders"].contains(path) => {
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
    Link { label: label.into(), href, is_current: false, pages: Vec::new() }
}
