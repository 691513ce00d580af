//! Three customers, and what their administrators do between two faults.
//!
//! Acme has a directory and sends mail. Clinic has the filter, and two people who log in. Defence
//! is restricted. Clinic and Defence share a reseller, and Acme has another.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::traffic::{ALIAS, FULL, Kind, Letter};
use crate::fleet::{Fleet, polled};
use crate::panel::filter::write_lessons;
use crate::panel::smarthost::Login;
use crate::panel::{Api, Browser, Tenant};
use crate::peers::ldap_servers::{BASE, LdapServer};
use crate::tools::PATIENCE;

pub(super) struct Customers {
    /// Acme, Clinic and Defence.
    pub(super) tenants: [Tenant; 3],
    pub(super) login: Login,
    directory: (LdapServer, String),
    /// The keys of Clinic's reseller and of Acme's.
    resellers: [Api; 2],
    /// Clinic's Ann, whose alias gets the suspicious mail, and her colleague.
    mailbox_users: [Browser; 2],
    /// Rounds of [`Customers::work`] so far.
    pub(super) rounds: usize,
    /// The work that failed.
    pub(super) failures: Vec<String>,
    /// Rejected messages that were given a new attempt.
    pub(super) delivered_again: u64,
    /// Queue ids that were recovered from the quarantine.
    pub(super) recovered: BTreeSet<String>,
}

fn person(name: &str) -> String {
    format!("dn: cn={name},{BASE}\nobjectClass: inetOrgPerson\nsn: {name}\nmail: {name}@acme.example\n\n")
}

fn all_use_the_learned_model(fleet: &Fleet, at: &str) -> bool {
    let report: Value =
        serde_json::from_slice(&fleet.ask(at, "filter model --json").stdout).unwrap_or_default();
    let nodes = report["nodes"].as_array().into_iter().flatten();
    let users = nodes.filter(|it| it["model"]["version"] == report["version"]).count();
    report["version"] != "seed" && users == fleet.addresses().len()
}

impl Customers {
    /// Returns `None` without slapd.
    pub(super) fn sign_up(fleet: &Fleet) -> Option<Customers> {
        let panel = fleet.panel();
        let server = LdapServer::slapd(&["ann", "bounce", "full"].map(person).concat())?;
        let most = 10_000_000;
        fleet.run("la", &format!("route set * --to {}", panel.server.address()));
        let acme = panel.relayed_customer("Acme", "acme.example", &["info"]);
        let clinic = panel.relayed_customer("Clinic", "clinic.example", &["ann", "a.lee", "bob"]);
        let defence = panel.restricted_customer("Defence", "defence.example");
        panel.relay_mailboxes(&defence, &["ann"]);
        panel.turn_filter_on(&clinic);
        fleet.run("la", &format!("mailbox join ann@clinic.example {ALIAS}"));
        panel.api().patch(&clinic.domain_path, json!({ "mailbox_login": true })).assert_ok();
        let mailbox_users = ["ann", "bob"].map(|name| panel.mailbox_user(&format!("{name}@clinic.example")));
        let [north, south] = [panel.reseller("North IT", "north"), panel.reseller("South IT", "south")];
        [(&clinic, &north), (&defence, &north), (&acme, &south)]
            .iter()
            .for_each(|it| panel.resell(it.0, it.1));
        let lessons = panel.nodes.dir();
        write_lessons(lessons);
        fleet.run("la", &format!("filter learn --ham {0}/ham --spam {0}/spam", lessons.display()));
        panel.dkim_key(&acme.domain_path);
        panel.limit(&acme, json!({ "sender_per_hour": most, "credential_per_hour": most, "credential_per_day": most, "customer_per_day": most }));
        let login = panel.credential(&acme, json!({}));
        let path = panel.synced_directory(&acme, server.settings("ldap"));
        fleet.names().iter().for_each(|name| fleet.wait_takes(name, "ann@acme.example"));
        Some(Customers {
            tenants: [acme, clinic, defence],
            login,
            directory: (server, path),
            resellers: [north.api, south.api],
            mailbox_users,
            rounds: 0,
            failures: Vec::new(),
            delivered_again: 0,
            recovered: BTreeSet::new(),
        })
    }

    /// Has Acme's server reject the mail for one mailbox.
    pub(super) fn reject_mail(fleet: &Fleet) {
        fleet.panel().server.set_refusal(&format!("RCPT TO:<{FULL}"), Some("552 5.2.2 Mailbox is full"));
    }

    /// Ends that, and has the rejected mail delivered again, at the panel of the cluster `at`.
    pub(super) fn deliver_again(&mut self, fleet: &Fleet, at: &str) {
        fleet.panel().server.set_refusal(&format!("RCPT TO:<{FULL}"), None);
        let api = fleet.panel().api().on(fleet.number(at, 1));
        let domain = &self.tenants[0].domain_path;
        let is_done = polled(PATIENCE, || {
            let answer = api.post(&format!("{domain}/queue/deliver-again"), Value::Null);
            if answer.status != 200 {
                return false;
            }
            let recipients = answer.json()["recipients"].as_u64().unwrap_or_default();
            self.delivered_again += recipients;
            recipients == 0
        });
        if !is_done {
            self.failures.push(format!("rejected mail was not delivered again in round {}", self.rounds));
        }
    }

    /// Adds a person to the directory, and has the reseller release a message, at the panel of the cluster `at`.
    pub(super) fn work(&mut self, fleet: &Fleet, at: &str) {
        self.rounds += 1;
        self.deliver_again(fleet, at);
        let api = fleet.panel().api().on(fleet.number(at, 1));
        let name = format!("new{}", self.rounds);
        self.directory.0.change(&person(&name));
        let is_synced = || api.post(&format!("{}/sync", self.directory.1), Value::Null).status == 200;
        let is_known =
            |at: &String| fleet.recipient_reply(at, 2, &format!("{name}@acme.example")) == Some(250);
        if !polled(PATIENCE, is_synced) || !polled(PATIENCE, || fleet.names().iter().all(is_known)) {
            self.failures.push(format!("{name} got no mailbox"));
        }
        if !polled(PATIENCE, || all_use_the_learned_model(fleet, at)) {
            self.failures.push(format!("not all nodes had the learned model in round {}", self.rounds));
        }
        let Some(id) = self.quarantined(fleet, at).into_iter().find(|id| !self.recovered.contains(id)) else {
            return;
        };
        let item = format!("{}/quarantine/{id}-0", self.tenants[1].path);
        let node = fleet.number(at, 1);
        self.check_who_sees(&item, node);
        let release =
            || self.resellers[0].on(node).post(&format!("{item}/recover"), Value::Null).status < 300;
        if !polled(PATIENCE, release) {
            self.failures.push(format!("{id} could not be released"));
        }
        self.recovered.insert(id);
    }

    /// Checks that only Ann and Clinic's reseller see `item`, and that this reseller does not see Defence.
    fn check_who_sees(&mut self, item: &str, node: u64) {
        let [ann, bob] = self.mailbox_users.each_ref().map(|it| it.on(node));
        let [own, other] = self.resellers.each_ref().map(|it| it.on(node));
        let mut statuses = [0; 5];
        // Only an answer that the service is unavailable may be tried again.
        polled(PATIENCE, || {
            let page = |browser: &Browser| {
                Some(browser.open(item)).filter(|it| it.path == item).map_or(401, |it| it.status)
            };
            let restricted = own.get(&self.tenants[2].path).status;
            statuses = [page(&ann), own.get(item).status, page(&bob), other.get(item).status, restricted];
            !statuses.contains(&503)
        });
        if statuses != [200, 200, 404, 404, 404] {
            let who =
                "Ann, her reseller, her colleague, another reseller, and hers for a restricted customer";
            self.failures.push(format!("{item} gave {statuses:?} to {who}"));
        }
    }

    /// Returns the queue ids in Clinic's quarantine, once it lists the suspicious `letters` or patience has run out.
    ///
    /// The list is one node's own, and that node may get a message after its sender got the 250.
    pub(super) fn wait_quarantined(&self, fleet: &Fleet, at: &str, letters: &[Letter]) -> BTreeSet<String> {
        let expected = || letters.iter().filter(|it| it.kind == Kind::Suspicious).filter_map(Letter::id);
        let mut listed = BTreeSet::new();
        polled(PATIENCE, || {
            listed = self.quarantined(fleet, at);
            expected().all(|id| listed.contains(id) || self.recovered.contains(id))
        });
        listed
    }

    /// Returns the queue ids in Clinic's quarantine, as its API lists them.
    fn quarantined(&self, fleet: &Fleet, at: &str) -> BTreeSet<String> {
        let api = fleet.panel().api().on(fleet.number(at, 1));
        let mut ids = BTreeSet::new();
        let mut after = String::new();
        loop {
            let page = api.get(&format!("{}/quarantine?limit=100{after}", self.tenants[1].path)).json();
            let items = page["items"].as_array().into_iter().flatten();
            ids.extend(items.filter_map(|it| Some(it["id"].as_str()?.strip_suffix("-0")?.to_string())));
            let Some(next) = page["next"].as_str() else { return ids };
            after = format!("&after={next}");
        }
    }
}
