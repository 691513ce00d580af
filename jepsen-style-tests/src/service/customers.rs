//! Three customers, and what their administrators do between two faults.
//!
//! Acme has a directory and sends mail, Clinic has the filter, and Defence is restricted.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::fleet::{Fleet, PATIENCE, polled};
use crate::panel::Tenant;
use crate::panel::smarthost::Login;
use crate::peers::ldap_servers::{BASE, LdapServer};

pub(super) struct Customers {
    /// Acme, Clinic and Defence.
    pub(super) tenants: [Tenant; 3],
    pub(super) login: Login,
    directory: (LdapServer, String),
    /// Rounds of [`Customers::work`] so far.
    pub(super) rounds: usize,
    /// The work that failed.
    pub(super) failures: Vec<String>,
    /// Queue ids that were recovered from the quarantine.
    pub(super) recovered: BTreeSet<String>,
}

fn person(name: &str) -> String {
    format!("dn: cn={name},{BASE}\nobjectClass: inetOrgPerson\nsn: {name}\nmail: {name}@acme.example\n\n")
}

impl Customers {
    /// Returns `None` without slapd.
    pub(super) fn sign_up(fleet: &Fleet) -> Option<Customers> {
        let (panel, server, most) =
            (fleet.panel(), LdapServer::slapd(&["ann", "bounce"].map(person).concat())?, 10_000_000);
        fleet.run("la", &format!("route set * --to {}", panel.server.address()));
        let acme = panel.relayed_customer("Acme", "acme.example", &["info"]);
        let clinic = panel.relayed_customer("Clinic", "clinic.example", &["ann"]);
        let defence = panel.restricted_customer("Defence", "defence.example");
        panel.relay_mailboxes(&defence, &["ann"]);
        panel.turn_filter_on(&clinic);
        panel.dkim_key(&acme.domain_path);
        panel.limit(&acme, json!({ "sender_per_hour": most, "credential_per_hour": most, "credential_per_day": most, "customer_per_day": most }));
        let (login, path) =
            (panel.credential(&acme, json!({})), panel.synced_directory(&acme, server.settings("ldap")));
        fleet.names().iter().for_each(|name| fleet.wait_takes(name, "ann@acme.example"));
        Some(Customers {
            tenants: [acme, clinic, defence],
            login,
            directory: (server, path),
            rounds: 0,
            failures: Vec::new(),
            recovered: BTreeSet::new(),
        })
    }

    /// Adds a person to the directory, and recovers a message, at the panel of the datacenter `at`.
    pub(super) fn work(&mut self, fleet: &Fleet, at: &str) {
        self.rounds += 1;
        let (api, name) = (fleet.panel().api().on(fleet.number(at, 1)), format!("new{}", self.rounds));
        self.directory.0.change(&person(&name));
        let is_synced = || api.post(&format!("{}/sync", self.directory.1), Value::Null).status == 200;
        let is_known =
            |at: &String| fleet.recipient_reply(at, 2, &format!("{name}@acme.example")) == Some(250);
        if !polled(PATIENCE, is_synced) || !polled(PATIENCE, || fleet.names().iter().all(is_known)) {
            self.failures.push(format!("{name} got no mailbox"));
        }
        let Some(id) = self.quarantined(fleet, at).into_iter().find(|id| !self.recovered.contains(id)) else {
            return;
        };
        let path = format!("{}/quarantine/{id}-0/recover", self.tenants[1].path);
        if !polled(PATIENCE, || api.post(&path, Value::Null).status < 300) {
            self.failures.push(format!("{id} could not be recovered"));
        }
        self.recovered.insert(id);
    }

    /// Returns the queue ids in Clinic's quarantine, as its API lists them.
    pub(super) fn quarantined(&self, fleet: &Fleet, at: &str) -> BTreeSet<String> {
        let (api, mut ids, mut after) =
            (fleet.panel().api().on(fleet.number(at, 1)), BTreeSet::new(), String::new());
        loop {
            let page = api.get(&format!("{}/quarantine?limit=100{after}", self.tenants[1].path)).json();
            let items = page["items"].as_array().into_iter().flatten();
            ids.extend(items.filter_map(|it| Some(it["id"].as_str()?.strip_suffix("-0")?.to_string())));
            let Some(next) = page["next"].as_str() else { return ids };
            after = format!("&after={next}");
        }
    }
}
