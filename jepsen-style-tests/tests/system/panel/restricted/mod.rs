//! Non-interference: two clusters differ only in a restricted customer with traffic. Staff and
//! resellers without the mark get the same answers from both, and each answer touches the same
//! number of records.

mod crawl;

use crawl::{Crawler, Target, differences};
use jepsen_style_tests::panel::{Api, Panel, Person, Tenant};
use jepsen_style_tests::peers::odd_issuer::OddIssuer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::overview::wait_figure;

const NAME: &str = "Falcon Works";
const DOMAIN: &str = "falcon.example";
const ADMINISTRATOR: &str = "admin.falcon.example@people.example";

/// A cluster with two ordinary customers, whose names sort before and after [`NAME`].
struct World {
    panel: Panel,
    clinic: Tenant,
    issuer: OddIssuer,
    /// The id of the reseller of the clinic, and of the restricted customer.
    reseller: String,
    /// Support, a superuser and the reseller's administrator, all unmarked.
    readers: [(Person, Api); 3],
}

/// One read of the records, as a node logs it.
#[derive(Debug)]
struct Work {
    /// The reader, and the number of records.
    count: String,
    /// The lines up to it, from which a failure's request can be told.
    #[expect(dead_code, reason = "a failure prints it")]
    context: Vec<String>,
}

/// The same holds for the unmarked people of its reseller.
#[test]
fn a_restricted_customer_is_absent_for_unmarked_staff() {
    let worlds =
        std::thread::scope(|scope| [(); 2].map(|()| scope.spawn(World::start)).map(|it| it.join().unwrap()));
    let hidden = worlds[0].add_restricted_customer();

    for member in 0..worlds[0].readers.len() {
        let [with, without] = in_both(&worlds, &|world| world.crawl(member, &hidden));
        let found = differences(&with, &without);
        assert!(found.is_empty(), "{} differences:\n{}", found.len(), found.join("\n"));
        let shown = with.answers.iter().filter(|(_, answer)| answer.starts_with("200")).count();
        println!("{} answers are the same, {shown} of them with status 200", with.answers.len());
        assert!(shown > 40);
    }
    let [with, without] = worlds.each_ref().map(World::work_for_unmarked_staff);
    let unequal = Vec::from_iter(with.iter().zip(&without).filter(|(a, b)| a.count != b.count).take(10));
    assert!(unequal.is_empty(), "{unequal:#?}");
    assert_eq!(with.len(), without.len(), "reads");
    let of_reseller = with.iter().filter(|work| work.count.starts_with("reseller")).count();
    assert!(of_reseller > 300 && with.len() - of_reseller > 300, "{of_reseller} of {} reads", with.len());

    // The control: the same comparison shows a marked person the difference.
    for path in [
        "/customers",
        "/cluster",
        "/usage",
        "/staff/activity?kind=change",
        &format!("/customers/{}/people", hidden.customer),
    ] {
        let [with, without] = in_both(&worlds, &|World { panel, .. }| {
            let mut marked = Crawler::new(panel, &panel.superuser().browser, panel.api());
            marked.note("GET", marked.browser.open(path));
            marked.note("GET", marked.api.get(path));
            marked
        });
        assert_eq!(differences(&with, &without).len(), 2, "{path}");
        assert!(with.answers.iter().all(|(_, answer)| answer.to_lowercase().contains("falcon")), "{path}");
    }
    // The probes have not disturbed the hidden customer.
    worlds[0].send(&format!("design@{DOMAIN}"));
    worlds[0].panel.wait_mail("design@", 4);
}

fn in_both(worlds: &[World; 2], crawl: &(dyn Fn(&World) -> Crawler + Sync)) -> [Crawler; 2] {
    std::thread::scope(|scope| {
        worlds.each_ref().map(|it| scope.spawn(move || crawl(it))).map(|it| it.join().unwrap())
    })
}

impl World {
    fn start() -> World {
        let issuer = OddIssuer::start();
        let mut panel = Panel::start_with_every_feature(&|_, text| issuer.admitted_in(&text));
        panel.nodes.stop(1);
        panel.nodes.set_log_filter("holdfast=info,holdfast::customers=debug");
        panel.nodes.start(1);
        panel.nodes.wait_healthy();
        let clinic = panel.customer("Bay Clinic", "clinic.example");
        panel.unproven_customer("Valley Lab", "lab.example", false);
        // Only a superuser makes keys. Support keeps one from before, with the rights of support.
        let [support_key, superuser] = ["unmarked-support", "unmarked-superuser"].map(|name| {
            let person = panel.staff(name, &["--superuser"]);
            // Keys of the same name would be listed in the order of their random ids.
            let form = person.browser.open("/staff/keys/new").form_with("access").set("name", name);
            let key = panel.api_with(&person.browser.submit(form.set("access", "all")).text_of("api-key"));
            (person, key)
        });
        let support = panel.api().get("/staff/people?q=unmarked-support").string("/items/0/id");
        panel.api().patch(&format!("/staff/people/{support}"), json!({ "role": "support" })).assert_ok();
        let reseller = panel.reseller("Partner", "unmarked-reseller");
        // Queue ids and signatures differ between any two clusters.
        let terms = json!({ "id": reseller.id, "mail_access": "none" });
        panel.api().patch(&format!("{}/reseller", clinic.path), terms).assert_ok();
        let readers = [support_key, superuser, (reseller.owner, reseller.api)];
        let world = World { panel, clinic, issuer, reseller: reseller.id, readers };
        world.relay(world.panel.api(), &world.clinic.domain_path, "relay.example");
        world.send("desk@clinic.example");
        world.panel.nodes.wait_drained();
        wait_figure(world.panel.api(), &world.clinic.domain_path, "/total/delivered", 1);
        world
    }

    fn relay(&self, api: &Api, domain_path: &str, host: &str) {
        let hosts = [format!("{host}:{}", self.panel.server_port())];
        api.put(&format!("{domain_path}/route"), json!({ "hosts": hosts, "tls": "opportunistic" }))
            .assert_ok();
    }

    fn send(&self, to: &str) {
        let mut client = Client::connect(1, &self.panel.nodes.smtp(1)).unwrap();
        assert!(client.transact("report", &[to], &message("report", 2000)).id.is_some(), "{to}");
    }

    /// Adds people, a key, a list, a suspended sender, and mail that was delivered, bounced, quarantined or still waits.
    fn add_restricted_customer(&self) -> Target {
        let panel = &self.panel;
        let tenant = panel.restricted_customer(NAME, DOMAIN);
        panel.api().patch(&format!("{}/reseller", tenant.path), json!({ "id": self.reseller })).assert_ok();
        let key = panel.key(&panel.administrator(&tenant), &[]);
        self.relay(&key, &tenant.domain_path, "relay.example");
        key.put(&format!("{}/mailboxes", tenant.domain_path), json!({ "addresses": ["design", "bounce"] }))
            .assert_ok();
        let test = key.post(
            &format!("{}/route/test-mail", tenant.domain_path),
            json!({ "to": format!("design@{DOMAIN}") }),
        );
        for local in ["design", "design", "design", "bounce"] {
            self.send(&format!("{local}@{DOMAIN}"));
        }
        panel.wait_mail("design@", 3);
        let stalled = panel.domain(&tenant, "stalled.example");
        let hosts = [format!("relay.example:{}", panel.server_port())];
        // The test's mail server offers no TLS, so this mail waits.
        key.put(&format!("{stalled}/route"), json!({ "hosts": hosts, "tls": "require" })).assert_ok();
        self.send("waiting@stalled.example");
        wait_for("a deferral", || panel.logs().contains("status=deferred"));

        // The customer also touches what unmarked staff do see, and marked staff work on it.
        key.post(&format!("{}/domains", tenant.path), json!({ "name": "clinic.example" })).assert_ok();
        key.get(&self.clinic.path).assert_status(404);
        panel.invite(&tenant.path, "admin.clinic.example", "customer_admin", &[]);
        let at_clinic = json!({ "address": "contractor@clinic.example", "role": "customer_admin" });
        assert_eq!(key.post(&format!("{}/people", tenant.path), at_clinic).json()["mailed"], false);
        panel.superuser().log_in(&panel.browser()).assert_ok();
        panel.superuser().browser.open(&tenant.domain_path).assert_ok();
        panel.api().delete(&panel.unproven_customer("Falcon Labs", "former.example", true).path).assert_ok();

        let first = |list| key.get(&format!("{}/{list}", tenant.path)).string("/items/0/id");
        let mut items = vec![first("people"), first("keys"), test.assert_ok().string("/id"), "design".into()];
        items.extend(panel.furnish_sending(&tenant).map(|(_, id)| id));
        panel.wait_mail(ADMINISTRATOR, 1);
        let [(_, quarantined), _] = panel.furnish_filter(&tenant);
        items.extend([quarantined.trim_end_matches("-0").into(), quarantined]);
        items.push(panel.idle_directory(&tenant, "synced.example"));
        key.patch(&format!("{}/retention", tenant.path), json!({ "days": 3653 })).assert_ok();
        key.patch(&format!("{}/sso", tenant.path), self.issuer.settings()).assert_ok();
        key.patch(&panel.domain(&tenant, "alias.example"), json!({ "alias_of": DOMAIN })).assert_ok();
        let contacts = json!({ "addresses": ["oncall.falcon@people.example"] });
        key.patch(&format!("{}/notices", tenant.path), contacts).assert_ok();
        key.post(&format!("{stalled}/queue/pause"), json!({ "hours": 4 })).assert_ok();
        assert!(panel.stranger(1).send_as("a@far.example", &format!("nobody@{DOMAIN}")).is_err());
        wait_figure(&key, &tenant.domain_path, "/total/refused", 1);
        Target { reseller: self.reseller.clone(), customer: tenant.id, domain: DOMAIN.into(), items }
    }

    fn crawl(&self, member: usize, hidden: &Target) -> Crawler {
        let (person, api) = &self.readers[member];
        let hidden = &Target { reseller: self.reseller.clone(), ..hidden.clone() };
        let mut crawler = Crawler::new(&self.panel, &person.browser, api);
        self.lead_from_node_1();
        let at_clinic = |domain: &str| Target {
            customer: self.clinic.id.clone(),
            domain: domain.into(),
            ..hidden.clone()
        };
        let [by_id, by_person, by_key, by_address] =
            [hidden.customer.as_str(), &hidden.items[0], &hidden.items[1], ADMINISTRATOR]
                .map(|it| format!("q={it}"));
        let queries = ["q=falcon", "q=example&limit=1", "limit=2", &by_id, &by_person, &by_key, &by_address];
        let mut searches = Vec::new();
        for list in ["/customers", "/staff/people", &format!("/resellers/{}/customers", self.reseller)] {
            searches.extend(
                queries
                    .iter()
                    .flat_map(|query| [format!("{list}?{query}"), format!("/api/v1{list}?{query}")]),
            );
        }
        searches
            .extend(["trouble", "approval", "setup", "ok"].map(|it| format!("/api/v1/customers?state={it}")));
        for query in [format!("domain={DOMAIN}"), format!("to=info@{DOMAIN}"), "q=Results".into()] {
            searches
                .extend(["", "/api/v1"].map(|base| format!("{base}{}/quarantine?{query}", self.clinic.path)));
        }
        for query in [format!("domain={DOMAIN}"), format!("q={DOMAIN}")] {
            searches.extend(["", "/api/v1"].map(|base| format!("{base}{}/logs?{query}", self.clinic.path)));
        }
        self.reuse_hidden_names(&mut crawler);
        crawler.write_all(hidden);
        crawler.read_all(&[hidden, &at_clinic("clinic.example"), &at_clinic(DOMAIN)], &searches);
        crawler
    }

    /// Removes the one random fact of the cluster page: the winner of the election.
    fn lead_from_node_1(&self) {
        wait_for("node 1 to lead", || {
            self.panel.nodes.leader() == Some(1)
                || self.panel.nodes.ask(&["cluster", "transfer", "--to", "1"]).status.success()
        });
        wait_for("the cluster page to settle", || {
            let cluster = self.panel.api().get("/cluster").json();
            let is_settled = |(at, role): (usize, &&str)| {
                cluster["nodes"][at]["role"] == *role && cluster["nodes"][at]["why_not"].is_null()
            };
            ["leader", "follower", "follower"].iter().enumerate().all(is_settled)
        });
    }

    /// Uses the hidden customer's name, domain and administrator, hoping to hear "taken".
    fn reuse_hidden_names(&self, crawler: &mut Crawler) {
        let api = crawler.api.clone();
        let base = &self.clinic.path;
        let claim = format!("{base}/domains/{DOMAIN}");
        let twin = |restricted| json!({ "name": NAME, "domain": DOMAIN, "administrator": ADMINISTRATOR, "restricted": restricted });
        let hosts = [format!("relay.example:{}", self.panel.server_port())];
        // An earlier reader's credential would be listed in the order of the random ids.
        let credentials = format!("{base}/credentials");
        if let Some(id) = self.panel.api().get(&credentials).json()["items"][0]["id"].as_str() {
            self.panel.api().delete(&format!("{credentials}/{id}")).assert_ok();
        }
        let created = crawler.note("POST", api.post("/customers", twin(false)));
        for (path, body) in [
            ("/customers".into(), twin(true)),
            (format!("{base}/domains"), json!({ "name": DOMAIN })),
            (format!("{base}/people"), json!({ "address": ADMINISTRATOR, "role": "customer_admin" })),
            ("/staff/people".into(), json!({ "address": ADMINISTRATOR, "role": "support" })),
            (format!("{claim}/proof"), Value::Null),
            (format!("{claim}/filter/digests"), Value::Null),
            (format!("{claim}/senders"), json!({ "sender": "far.example", "action": "block" })),
            (format!("{claim}/dkim"), Value::Null),
            (credentials, json!({ "name": "Exchange", "kind": "network", "networks": ["192.0.2.7"] })),
            (format!("{claim}/route/check"), Value::Null),
            (format!("{claim}/route/test-mail"), json!({ "to": format!("design@{DOMAIN}") })),
        ] {
            crawler.note("POST", api.post(&path, body));
        }
        crawler.note("PUT", api.put(&format!("{claim}/route"), json!({ "hosts": hosts })));
        crawler.note("PUT", api.put(&format!("{claim}/mailboxes"), json!({ "addresses": ["other"] })));
        if let Some(id) = created.json()["id"].as_str() {
            crawler.note("DELETE", api.delete(&format!("/customers/{id}/domains/{DOMAIN}")));
            crawler.note("DELETE", api.delete(&format!("/customers/{id}")));
        }
    }

    /// Returns the number of records that each read for unmarked staff touched, in order.
    fn work_for_unmarked_staff(&self) -> Vec<Work> {
        let log = self.panel.nodes.stderr(1);
        let lines = Vec::from_iter(log.lines().map(String::from));
        let reads = lines.iter().enumerate().filter(|(_, line)| line.contains(" touched "));
        let work = |(at, line): (usize, &String)| {
            let context = lines[at.saturating_sub(20)..=at].to_vec();
            Some(Work { count: line.split_once("unmarked-")?.1.into(), context })
        };
        reads.filter_map(work).collect()
    }
}
