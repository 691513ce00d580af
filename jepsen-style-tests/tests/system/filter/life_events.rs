//! Random life events while marked mail arrives. Every credential ever issued sees what a small model allows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::{Api, Browser, Panel, Person, Request, Reseller, Tenant};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::random::{Random, suite_seed};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::people::clinic;

const NAMES: [&str; 4] = ["ann", "bob", "cy", "dee"];
const MAIN: &str = "acme.example";
const ALIAS: &str = "old.example";
/// Most links that one mailbox can ask for within the test's time.
const LOGINS_MAX: usize = 3;

type Name = &'static str;

struct Mail {
    item: String,
    customer: usize,
    name: Name,
    is_to_alias: bool,
    step: usize,
}

/// The rules, as the manual has them.
#[derive(Default)]
struct Model {
    mails: Vec<Mail>,
    owner: usize,
    has_alias: bool,
    /// The step at which the alias last began or ended.
    alias_changed: usize,
    hides_from_users: bool,
    listed: BTreeSet<Name>,
    /// The mailbox of each further address.
    mains: BTreeMap<Name, Name>,
    /// The steps at which an address has begun, for each customer.
    beginnings: BTreeMap<(usize, Name), Vec<usize>>,
    former_owners: BTreeSet<usize>,
    /// The step at which staff last gave the domain back to an owner, with a relay of their choice.
    redirected: usize,
    /// True if the former alias has kept such a relay.
    is_alias_redirected: bool,
    /// Each customer's reseller, and how many of envelopes, subjects and text that sees.
    terms: [Option<(usize, usize)>; 2],
}

impl Model {
    fn mailbox(&self, name: Name) -> Name {
        self.mains.get(name).copied().filter(|main| self.listed.contains(main)).unwrap_or(name)
    }

    fn addresses(&self, name: Name) -> Vec<Name> {
        self.listed.iter().copied().filter(|it| self.mailbox(it) == self.mailbox(name)).collect()
    }

    fn beginning(&self, name: Name) -> Option<usize> {
        self.beginnings.get(&(self.owner, name))?.last().copied()
    }

    /// True if the present holder of its address may see `mail`.
    fn is_for_user(&self, mail: &Mail) -> bool {
        mail.customer == self.owner
            && !self.hides_from_users
            && (!mail.is_to_alias || self.has_alias && self.alias_changed < mail.step)
            && self.redirected < mail.step
            && self.listed.contains(mail.name)
            && self.beginning(mail.name) < Some(mail.step)
    }

    fn numbers(&self, keep: impl Fn(&Mail) -> bool) -> BTreeSet<usize> {
        (0..self.mails.len()).filter(|n| keep(&self.mails[*n])).collect()
    }
}

struct Login {
    browser: Browser,
    customer: usize,
    name: Name,
    has_ended: bool,
}

struct World {
    panel: Panel,
    tenants: [Tenant; 2],
    administrators: [Person; 2],
    resellers: [Reseller; 2],
    /// Each key, with the customers whose envelopes, subjects and text it sees.
    keys: Vec<(Api, [Vec<usize>; 3])>,
    logins: Vec<Login>,
    /// Each link of a digest, with the number of its message.
    links: BTreeSet<(usize, String)>,
    model: Model,
    random: Random,
    step: usize,
}

/// Returns the numbers of the messages whose mark of this `kind` is in `text`.
fn marks(text: &str, kind: &str) -> BTreeSet<usize> {
    text.split(&format!("{kind}-")).skip(1).filter_map(|rest| rest.split('z').next()?.parse().ok()).collect()
}

impl World {
    fn tenant(&self) -> &Tenant {
        &self.tenants[self.model.owner]
    }

    fn mailbox_path(&self, name: Name, rest: &str) -> String {
        format!("{}/mailboxes/{name}{rest}", self.tenant().domain_path)
    }

    fn end_logins(&mut self, names: &[Name]) {
        self.logins.iter_mut().for_each(|it| it.has_ended |= names.contains(&it.name));
    }

    fn begin(&mut self, names: &[Name], step: usize) {
        self.end_logins(names);
        for name in names {
            self.model.beginnings.entry((self.model.owner, name)).or_default().push(step);
        }
    }

    fn send(&mut self, name: Name) {
        let n = self.model.mails.len();
        let is_to_alias = self.model.has_alias && self.random.percent(50);
        let tag = if self.random.percent(30) { "+lab" } else { "" };
        let to = format!("{name}{tag}@{}", if is_to_alias { ALIAS } else { MAIN });
        let sender = format!("from-{n}z@far.example");
        let text = letter(&to, &format!("subject-{n}z"), &format!("text-{n}z {SUSPICIOUS}"))
            .replace(STRANGER, &sender);
        self.panel.api().on(1).get("/customers").assert_ok();
        let item = self.panel.stranger(1).send(&sender, &to, &text).unwrap() + "-0";
        let log = format!("{}/logs", self.tenant().path);
        wait_for("its record", || marks(&self.panel.api().get(&log).body, "from").contains(&n));
        self.model.mails.push(Mail { item, customer: self.model.owner, name, is_to_alias, step: self.step });
        if !self.model.hides_from_users {
            let digest = self.panel.digest(self.tenant(), &format!("{}@{MAIN}", self.model.mailbox(name)));
            let named = marks(&digest.body, "subject");
            let is_own = |it: &Mail| {
                self.model.is_for_user(it) && self.model.mailbox(it.name) == self.model.mailbox(name)
            };
            assert!(named.contains(&n) && named.is_subset(&self.model.numbers(is_own)), "{}", digest.body);
            self.links.insert((n, digest.link()));
        }
    }

    fn log_in(&mut self, name: Name) {
        if self.logins.iter().filter(|it| it.name == name).count() < LOGINS_MAX {
            self.panel.nodes.wait_drained();
            let browser = self.panel.mailbox_user(&format!("{name}@{MAIN}"));
            self.logins.push(Login { browser, customer: self.model.owner, name, has_ended: false });
        }
    }

    fn toggle_mailbox(&mut self, name: Name) {
        let path = self.mailbox_path(name, "?force=true");
        if self.model.listed.remove(name) {
            self.panel.api().delete(&path).assert_ok();
            return self.end_logins(&[name]);
        }
        self.panel.api().put(&path, Value::Null).assert_ok();
        self.model.listed.insert(name);
        self.model.mains.retain(|alias, main| *alias != name && *main != name);
        self.begin(&[name], self.step);
    }

    fn undo(&mut self, name: Name) {
        let version =
            self.panel.api().get(&self.mailbox_path(name, "/holder")).header("etag").unwrap().to_owned();
        let request = Request::new("POST", &self.mailbox_path(name, "/holder/same"));
        self.panel.api().send(request.header("If-Match", &version)).assert_ok();
        self.end_logins(&self.model.addresses(name));
        let model = &self.model;
        let names = self.model.addresses(name);
        let latest = names.iter().map(|it| model.beginning(it)).max().flatten();
        for name in Vec::from_iter(names.into_iter().filter(|it| model.beginning(it) == latest)) {
            self.model.beginnings.entry((self.model.owner, name)).or_default().pop();
        }
    }

    fn join(&mut self, alias: Name, main: Name) {
        let mains = &self.model.mains;
        if alias == main || mains.contains_key(main) || mains.values().any(|it| *it == alias) {
            return;
        }
        let aliases = [self.model.addresses(main), vec![alias]].concat();
        let is_same_person = self.random.percent(50);
        let update = json!({ "aliases": aliases, "same_person": is_same_person });
        self.panel.api().put(&self.mailbox_path(main, "/holder"), update).assert_ok();
        match self.model.mains.insert(alias, main) {
            Some(former) if former == main => {}
            None if is_same_person => self.end_logins(&[alias]),
            _ => self.begin(&[alias], self.step),
        }
    }

    fn toggle_alias(&mut self) {
        self.model.has_alias = !self.model.has_alias;
        self.model.alias_changed = self.step;
        self.model.is_alias_redirected |= !self.model.has_alias && self.model.redirected > 0;
        if self.model.has_alias && self.model.is_alias_redirected {
            self.model.redirected = self.step;
        }
        let path = format!("{}/domains/{ALIAS}", self.tenant().path);
        self.panel
            .api()
            .patch(&path, json!({ "alias_of": self.model.has_alias.then_some(MAIN) }))
            .assert_ok();
    }

    /// Gives the domain to the other customer, with its list or after a removal.
    fn pass_on(&mut self, is_removed: bool) {
        self.panel.nodes.wait_drained();
        if is_removed {
            self.panel.api().delete(&format!("{}?force=true", self.tenant().domain_path)).assert_ok();
            self.panel
                .api()
                .post(&format!("{}/domains", self.tenant().path), json!({ "name": MAIN }))
                .assert_ok();
        }
        self.end_logins(&NAMES);
        self.model.former_owners.insert(self.model.owner);
        self.model.owner ^= 1;
        let tenant = self.tenant().clone();
        self.panel
            .api()
            .post(&format!("{}/assignment", tenant.domain_path), json!({ "take_over": true }))
            .assert_ok();
        if self.model.former_owners.contains(&self.model.owner) {
            self.begin(&NAMES, self.step);
            self.model.redirected = self.step;
        }
        // A former owner's mailboxes begin with the next second.
        std::thread::sleep(Duration::from_secs(1));
        self.panel.api().patch(&tenant.domain_path, json!({ "mailbox_login": true })).assert_ok();
        if is_removed {
            self.panel.relay_mailboxes(&tenant, &NAMES);
            self.panel.turn_filter_on(&tenant);
            self.model.listed = NAMES.into();
            self.model.mains = BTreeMap::new();
            self.model.hides_from_users = false;
            self.begin(&NAMES, self.step);
        }
    }

    /// Moves a customer to a reseller or to none, and has it choose what that sees.
    fn change_terms(&mut self) {
        let [customer, reseller] = [2, 3].map(|count| self.random.within(0, count) as usize);
        let id = self.resellers.get(reseller).map_or("", |it| &it.id);
        let path = &self.tenants[customer].path;
        self.panel.api().patch(&format!("{path}/reseller"), json!({ "id": id })).assert_ok();
        let (mail_access, details) = *self.random.pick(&[("none", 0), ("subjects", 2), ("text", 3)]);
        self.model.terms[customer] = (!id.is_empty()).then(|| {
            self.administrators[customer].let_reseller_see(mail_access).assert_ok();
            (reseller, details)
        });
    }

    fn play(&mut self) {
        self.step += 1;
        let listed = Vec::from_iter(self.model.listed.iter().copied());
        let event = self.random.within(0, 24);
        let name = *self.random.pick(&listed);
        let other = *self.random.pick(&listed);
        let any = *self.random.pick(&NAMES);
        println!("step {}: event {event} with {name}, {other}, {any}", self.step);
        match event {
            0..=5 => self.send(name),
            6..=8 => self.log_in(name),
            9..=11 if listed != [any] => self.toggle_mailbox(any),
            12 => {
                self.panel.api().post(&self.mailbox_path(name, "/holder/new"), Value::Null).assert_ok();
                self.begin(&self.model.addresses(name), self.step);
                let mailbox = self.model.mailbox(name);
                self.model.mains.remove(mailbox);
            }
            13 => self.undo(name),
            14 | 15 => self.join(name, other),
            16 => {
                self.model.hides_from_users ^= true;
                self.panel
                    .set_filter(self.tenant(), json!({ "users": { "view": !self.model.hides_from_users } }));
            }
            17 if self.model.owner == 0 => self.toggle_alias(),
            18 | 19 if !self.model.has_alias => self.pass_on(event == 19),
            20.. => self.change_terms(),
            _ => {}
        }
    }

    fn check_users(&self, tried: usize) {
        let model = &self.model;
        let mail = &self.model.mails[tried];
        for Login { browser, customer, name, has_ended } in &self.logins {
            let open = |page: &str| browser.open(&format!("{}/{page}", self.tenants[*customer].path)).body;
            let own = model.numbers(|it| {
                !has_ended && model.is_for_user(it) && model.mailbox(it.name) == model.mailbox(name)
            });
            assert_eq!(marks(&open("quarantine"), "subject"), own, "the quarantine of {name}");
            assert_eq!(marks(&open("logs"), "from"), own, "the log of {name}");
            let pages = [
                open(&format!("quarantine/{}", mail.item)),
                open(&format!("logs/{}", mail.item.trim_end_matches("-0"))),
            ];
            assert_eq!(
                [marks(&pages[0], "text"), marks(&pages[1], "from")].map(|it| it.len()),
                [usize::from(own.contains(&tried)); 2],
                "{name}"
            );
            let ever = model.numbers(|it| it.customer == *customer && !has_ended);
            assert!(marks(&browser.open("/mailbox").body, "from").is_subset(&ever), "the activity of {name}");
        }
        for (n, link) in &self.links {
            let page = self.panel.browser().open(link).body;
            assert_eq!(
                marks(&page, "subject").contains(n),
                model.is_for_user(&model.mails[*n]),
                "the link of {n}"
            );
            assert!(marks(&page, "text").is_empty());
        }
    }

    fn check_keys(&self, tried: usize) {
        let of_resellers = [0, 1].map(|reseller| {
            let sees = |customer: usize, detail| {
                self.model.terms[customer].is_some_and(|it| it.0 == reseller && it.1 > detail)
            };
            let customers = [0, 1, 2].map(|detail| Vec::from_iter((0..2).filter(|it| sees(*it, detail))));
            (self.resellers[reseller].api.clone(), customers)
        });
        for (key, [envelopes, subjects, texts]) in self.keys.iter().chain(&of_resellers) {
            let read = |page: &str| {
                String::from_iter(self.tenants.iter().map(|it| key.get(&format!("{}/{page}", it.path)).body))
            };
            let of = |customers: &[usize]| self.model.numbers(|it| customers.contains(&it.customer));
            assert_eq!(marks(&read("quarantine"), "subject"), of(subjects));
            assert!(marks(&read("activity"), "from").is_subset(&of(envelopes)));
            assert!(marks(&read("feed?since=2020-01-01T00:00:00Z"), "from").is_subset(&of(envelopes)));
            let text = read(&format!("quarantine/{}/text", self.model.mails[tried].item));
            assert_eq!(marks(&text, "text").contains(&tried), of(texts).contains(&tried));
        }
        for (customer, tenant) in self.tenants.iter().enumerate() {
            let log = self.panel.api().get(&format!("{}/logs", tenant.path)).body;
            assert_eq!(marks(&log, "from"), self.model.numbers(|it| it.customer == customer));
        }
    }
}

#[test]
fn after_any_life_events_each_role_key_and_link_sees_what_the_model_allows() {
    let (panel, acme) = clinic(&NAMES);
    panel.domain(&acme, ALIAS);
    let mut tenants = [acme, panel.customer("Next", "next.example")];
    let administrators = tenants.each_ref().map(|it| panel.administrator(it));
    let next = &mut tenants[1];
    panel.api().post(&format!("{}/domains", next.path), json!({ "name": MAIN })).assert_ok();
    next.domain = MAIN.into();
    next.domain_path = format!("{}/domains/{MAIN}", next.path);
    let keys = vec![
        (panel.key(&administrators[0], &[]), [0; 3].map(|it| vec![it])),
        (panel.key(&administrators[1], &[]), [1; 3].map(|it| vec![it])),
        (panel.key(&administrators[0], &["activity_view"]), Default::default()),
        (panel.api().clone(), [vec![0, 1], vec![0, 1], Vec::new()]),
        (panel.key(&panel.staff("unmarked", &["--superuser"]), &[]), Default::default()),
    ];
    let model = Model { listed: NAMES.into(), ..Model::default() };
    let random = Random::new(suite_seed());
    let resellers = ["north", "south"].map(|it| panel.reseller(it, it));
    let mut world = World {
        panel,
        tenants,
        administrators,
        resellers,
        keys,
        logins: Vec::new(),
        links: BTreeSet::new(),
        model,
        random,
        step: 1,
    };
    world.begin(&NAMES, 0);
    world.send("ann");
    world.log_in("ann");
    for _ in 0..std::env::var("HOLDFAST_STEPS").map_or(40, |it| it.parse().unwrap()) {
        world.play();
        let tried = world.random.within(0, world.model.mails.len() as u64) as usize;
        world.check_users(tried);
        world.check_keys(tried);
    }
}
