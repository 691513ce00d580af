//! Objects that belong to others answer exactly as objects that do not exist, on every route.

use jepsen_style_tests::panel::Response;
use serde_json::json;

use super::assert_none;
use super::callers::{Caller, for_each};
use super::table::{Row, Values, rows};
use super::world::{World, furnish};

/// Placeholders that name an object within a customer or staff.
const OWNED: [&str; 11] = [
    "directory",
    "domain",
    "person",
    "key",
    "mail",
    "session",
    "selector",
    "credential",
    "suspension",
    "item",
    "message",
];
/// Placeholders for what is public, a secret in itself, or a name within a domain.
const UNOWNED: [&str; 7] = ["login", "number", "ip", "topic", "token", "mailbox", "sender"];

#[test]
fn the_objects_of_others_are_absent_on_every_route() {
    let world = World::start("MADsrE");
    let World { panel, tenant, .. } = &world;
    let [other, restricted] = [
        panel.customer("Other", "other.example"),
        panel.restricted_customer("Restricted", "restricted.example"),
    ]
    .map(|it| Values::from_iter(furnish(panel, &it).into_iter().chain(panel.furnish_sending(&it))));
    let rival = panel.reseller("Rival", "rival");
    let partner = world.caller('E');
    for (customer, reseller) in [(&other, &rival), (&restricted, &world.reseller)] {
        let terms = format!("/customers/{}/reseller", customer["customer"]);
        panel.api().patch(&terms, json!({ "id": reseller.id })).assert_ok();
    }
    panel.domain(tenant, "sibling.example");
    let [mailbox, admin, domain_admin, support, superuser] =
        ['M', 'A', 'D', 's', 'r'].map(|it| world.caller(it));
    let permissions = domain_admin.get("/api/v1/me").json()["permissions"].take();
    let terms = json!({ "permissions": permissions, "domains": [tenant.domain] });
    let limited_key = admin.with_key(panel, &tenant.path, "a key for one domain", terms);
    let terms = json!({ "permissions": permissions });
    let lent_key = superuser.with_key(panel, &tenant.path, "a key for one customer", terms);
    let mut faults = Vec::new();
    for row in &rows() {
        let known =
            OWNED.iter().chain(&UNOWNED).chain(&["customer", "reseller"]).filter(|name| row.takes(name));
        assert_eq!(known.count(), row.pattern.matches('{').count(), "classify the ids of {}", row.route());
        let with = |name: &'static str, id: &str| {
            let mut values = world.values(row).clone();
            values.insert(name, id.into());
            values
        };
        let (limited, lent) = if row.is_api() { (&limited_key, &lent_key) } else { (mailbox, mailbox) };
        faults.extend(compare(row, &[admin, domain_admin, lent, partner], &other, "customer"));
        faults.extend(compare(row, &[support, superuser, partner], &restricted, "customer"));
        faults.extend(compare(row, &[partner], &with("reseller", &rival.id), "reseller"));
        faults.extend(compare(row, &[domain_admin, limited], &with("domain", "sibling.example"), "domain"));
        for name in OWNED {
            let caller = if row.allows('A') { admin } else { superuser };
            faults.extend(compare(row, &[caller], &with(name, &other[name]), name));
        }
        for name in ["person", "key"].into_iter().filter(|_| row.takes("customer")) {
            faults.extend(compare(row, &[admin], &with(name, &world.staff[name]), name));
        }
    }
    assert_none(&faults);
}

/// Sends the request with `values`, and again with an unused id for the placeholder `name`.
fn compare(row: &Row, callers: &[&Caller], values: &Values, name: &'static str) -> Vec<String> {
    if !row.takes(name) {
        return Vec::new();
    }
    let id = &values[name];
    let mut unused = values.clone();
    unused.insert(name, format!("{}{}", if id.starts_with('0') { 1 } else { 0 }, &id[1..]));
    for_each(callers, &|caller| {
        let [hidden, absent] = [values, &unused].map(|values| caller.send(&row.call(values)));
        let is_alike = hidden.status == 404 && without_date(&hidden) == without_date(&absent);
        (!is_alike).then(|| {
            format!("{} by {}, foreign {name}: {hidden}\n  against {absent}", row.route(), caller.name)
        })
    })
}

fn without_date(response: &Response) -> (u16, Vec<&(String, String)>, &str) {
    (response.status, response.headers.iter().filter(|(name, _)| name != "date").collect(), &response.body)
}
