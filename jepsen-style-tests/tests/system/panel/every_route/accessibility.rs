//! Every page and its error states in Chromium, checked by `browser/audit.py`.

use jepsen_style_tests::panel::Chromium;
use serde_json::{Value, json};

use super::table::{Row, rows};
use super::world::World;

/// The callers, in the order of preference.
const CALLERS: &str = "VAREM";

#[test]
fn axe_passes_the_pages_of_a_customer_in_chromium() {
    audit_routes(|row| row.takes("customer"));
}

#[test]
fn axe_passes_the_pages_of_the_staff_in_chromium() {
    audit_routes(|row| row.pattern.starts_with("/staff"));
}

#[test]
fn axe_passes_the_pages_of_resellers_in_chromium() {
    audit_routes(|row| row.pattern.starts_with("/resellers"));
}

#[test]
fn axe_passes_all_other_pages_in_chromium() {
    audit_routes(|row| {
        !row.takes("customer") && !["/staff", "/resellers"].iter().any(|it| row.pattern.starts_with(it))
    });
}

fn audit_routes(is_wanted: fn(&Row) -> bool) {
    let Some(chromium) = Chromium::find() else { return };
    let mut world = World::start(CALLERS);
    let visit = |row: &Row| {
        let caller = world.permitted(row, CALLERS);
        let call = row.call(&world.fresh_values(row, caller));
        // Of the forms, the script sends those that are answered by a page of their own.
        let response = caller.send(&call);
        world.restore(row);
        assert!(response.status < 400, "{response}");
        response.is_html().then(|| {
            // A recovery code works once.
            let values = || match row.uses_up == "proof" {
                true => world.fresh_values(row, caller),
                false => world.values(row).clone(),
            };
            let fields = (row.method == "POST").then(|| caller.fields(&row.call(&values())));
            json!({ "route": row.route(), "path": call.path, "cookies": caller.cookies, "fields": fields })
        })
    };
    let is_due = |row: &&Row| !row.is_api() && is_wanted(row) && row.pattern != "/logout";
    let mut visits: Vec<Value> = rows().iter().filter(is_due).filter_map(visit).collect();
    // New recovery codes void those that the other forms carry.
    visits.sort_by_key(|visit| visit["route"] == "POST /account/recovery-codes");
    assert!(visits.len() > 8);
    chromium.run(&mut world.panel, "audit.py", json!({ "visits": visits }));
}

#[test]
fn axe_passes_long_names_and_failures_in_chromium() {
    let Some(chromium) = Chromium::find() else { return };
    let mut world = World::start("AR");
    let longest =
        world.panel.unproven_customer(&"W".repeat(100), &format!("{}.example", "w".repeat(50)), true);
    let facts = json!({
        "administrator": world.caller('A').cookies,
        "superuser": world.caller('R').cookies,
        "domain": world.tenant.domain_path,
        "longest": {
            "customer": longest.path,
            "domain": longest.domain_path,
            "invitation": world.panel.invitation(&longest),
        },
    });
    chromium.run(&mut world.panel, "audit.py", facts);
}
