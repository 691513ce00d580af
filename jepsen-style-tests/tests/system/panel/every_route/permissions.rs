//! Every role and every single permission of a key, times every route.

use std::collections::BTreeSet;

use jepsen_style_tests::panel::Response;
use serde_json::json;

use super::assert_none;
use super::callers::{Caller, for_each};
use super::table::{Row, rows};
use super::world::World;

const EVERYBODY: &str = "VMAQDsSrRTE";

#[test]
fn each_role_may_use_exactly_its_pages() {
    let world = World::start(EVERYBODY);
    let served: BTreeSet<_> = world.caller('V').get("/routes.txt").body.lines().map(String::from).collect();
    let listed: BTreeSet<_> = rows().iter().map(Row::route).collect();
    let mut faults = Vec::new();
    faults.extend(served.difference(&listed).map(|route| format!("{route}: add it to permissions.txt")));
    faults.extend(listed.difference(&served).map(|route| format!("{route}: no node serves it")));
    // A key opens no page.
    let mut visitor = world.caller('V').clone();
    visitor.key = world.caller('R').key.clone();
    visitor.name = "V with a key".into();
    for row in rows().iter().filter(|row| !row.is_api()) {
        let callers = world.callers.iter().chain([&visitor]);
        faults.extend(check(
            &world,
            row,
            callers.map(|caller| (caller, row.allows(caller.column))).collect(),
        ));
    }
    assert_none(&faults);
}

#[test]
fn each_role_may_use_exactly_its_operations() {
    let world = World::start(EVERYBODY);
    // A cookie opens no operation.
    let mut browser = world.caller('R').clone();
    browser.column = 'V';
    browser.key = String::new();
    browser.name = "R without a key".into();
    let mut faults = Vec::new();
    for row in rows().iter().filter(|row| row.is_api()) {
        let cases = world.callers.iter().chain([&browser]).map(|caller| (caller, row.allows(caller.column)));
        faults.extend(check(&world, row, cases.collect()));
    }
    assert_none(&faults);
}

#[test]
fn each_permission_of_a_customers_key_opens_exactly_its_routes() {
    let world = World::start("A");
    check_keys(&world, world.caller('A'), &world.tenant.path);
}

#[test]
fn each_permission_of_a_staff_key_opens_exactly_its_routes() {
    let world = World::start("AR");
    check_keys(&world, world.caller('R'), "/staff");
}

#[test]
fn each_permission_of_a_resellers_key_opens_exactly_its_routes() {
    let world = World::start("AE");
    check_keys(&world, world.caller('E'), &world.reseller.path);
}

/// Tries each operation with each single permission, and with all but the one that it needs.
fn check_keys(world: &World, maker: &Caller, scope: &str) {
    let all: Vec<String> =
        serde_json::from_value(maker.get("/api/v1/me").json()["permissions"].take()).unwrap();
    let mut rows = rows();
    let mut keys = Vec::new();
    let mut faults = Vec::new();
    for Row { key, .. } in &mut rows {
        *key = match maker.column {
            'E' => key.replace('*', "").replace("customers_manage", "customers_create"),
            _ => key.replace('*', "+"),
        };
    }
    for permission in &all {
        // `filter::rights` tries the one permission that depends on the message.
        assert!(
            permission == "virus_recover" || rows.iter().any(|row| row.key == *permission),
            "{permission} opens no route"
        );
        let key = |name: &str, permissions: Vec<&String>| {
            let terms = json!({ "permissions": permissions });
            maker.with_key(&world.panel, scope, &format!("{name} {permission}"), terms)
        };
        let others = all.iter().filter(|other| *other != permission).collect();
        keys.push((permission.as_str(), key("only", vec![permission]), key("all but", others)));
    }
    for row in rows.iter().filter(|row| row.is_api()) {
        let needed = row.key.trim_end_matches('+');
        let may = row.allows(maker.column);
        assert!(
            !may || needed == "any" || needed.split('|').all(|it| all.contains(&it.into())),
            "no key has {needed}"
        );
        let mut cases = Vec::new();
        for (permission, with_only, with_all_but) in &keys {
            cases.push((
                with_only,
                may && (row.key.split('|').any(|it| it == *permission) || needed == "any"),
            ));
            cases.extend((needed == *permission).then_some((with_all_but, false)));
        }
        faults.extend(check(world, row, cases));
    }
    assert_none(&faults);
}

/// Sends the row's request for each caller. It must succeed, or be refused and change nothing.
fn check(world: &World, row: &Row, cases: Vec<(&Caller, bool)>) -> Vec<String> {
    let fault = |caller: &Caller, expected: &str, response: &Response| {
        format!("{} by {}: expected {expected}, got {:.500}", row.route(), caller.name, response.to_string())
    };
    let refused: Vec<_> =
        cases.iter().filter(|(_, is_allowed)| !is_allowed).map(|(caller, _)| *caller).collect();
    let before = last_changes(world);
    let call = row.call(world.values(row));
    let mut faults = for_each(&refused, &|caller| {
        let response = caller.send(&call);
        let has_credentials = if row.is_api() { !caller.key.is_empty() } else { caller.column != 'V' };
        let is_refused = if has_credentials { response.status == 403 } else { asks_for_login(&response) };
        (!is_refused).then(|| fault(caller, "a refusal", &response))
    });
    let only_reads = row.method == "GET" && row.uses_up.is_empty();
    if !only_reads && last_changes(world) != before {
        faults.push(format!("{}: a refused request changed something", row.route()));
    }
    for (caller, _) in cases.iter().filter(|(_, is_allowed)| *is_allowed) {
        let response = caller.send(&row.call(&world.fresh_values(row, caller)));
        // A logout leads to the login page too; it has worked if the session is gone.
        let has_worked = match row.pattern.as_str() {
            "/logout" => asks_for_login(&caller.get("/account")),
            "/password/{token}" if row.method == "POST" => response.status == 303,
            _ => !asks_for_login(&response),
        };
        if response.status >= 400 || !has_worked {
            faults.push(fault(caller, "success", &response));
        }
        world.restore(row);
    }
    if only_reads && last_changes(world) != before {
        faults.push(format!("{}: it changed something", row.route()));
    }
    faults
}

fn asks_for_login(response: &Response) -> bool {
    let target = response.header("location").and_then(|target| target.split('?').next());
    response.status == 401 || target == Some("/login")
}

/// The newest changes in the activity of the customer, its reseller and staff.
fn last_changes(world: &World) -> [String; 3] {
    [world.tenant.path.as_str(), &world.reseller.path, "/staff"].map(|scope| {
        let newest =
            world.panel.api().get(&format!("{scope}/activity?kind=change&limit=20")).assert_ok().json();
        // The service sends notifications, and applies defaults, some seconds later.
        let entries = newest["items"].as_array().unwrap().iter().map(|it| it.to_string());
        entries
            .filter(|it| !it.contains("Wrote to the ") && !it.contains("Applied the defaults"))
            .take(2)
            .collect()
    })
}
