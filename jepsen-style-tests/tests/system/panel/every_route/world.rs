//! A cluster with one object of each kind that a route can name.

use std::process::Command;
use std::sync::OnceLock;

use jepsen_style_tests::panel::{Api, PASSWORD, Panel, Reseller, Response, Tenant, Totp};
use jepsen_style_tests::peers::odd_issuer::{CONTINUE, OddIssuer};
use serde_json::json;

use super::callers::Caller;
use super::table::{Call, Row, Values, unique};

pub struct World {
    pub panel: Panel,
    /// The customer of the callers who are not staff.
    pub tenant: Tenant,
    /// Its reseller.
    pub reseller: Reseller,
    pub callers: Vec<Caller>,
    /// The objects of that customer.
    pub own: Values,
    /// The same, with a person and a key of staff.
    pub staff: Values,
    /// The same, with those of the reseller.
    pub resold: Values,
    /// An unmarked superuser. Only US persons could revoke the keys of a marked one.
    key_maker: Api,
    issuer: OddIssuer,
    /// The id of a message that waits for `info`, once a row has needed one.
    waiting: OnceLock<String>,
}

impl World {
    /// Starts a cluster with the callers of these columns. `A` must come before `Q` and `D`.
    pub fn start(columns: &str) -> World {
        let issuer = OddIssuer::start();
        let panel = Panel::start_with_every_feature(&|id, text| {
            issuer
                .admitted_in(&text)
                .replace("[delivery]\n", &format!("[delivery]\npublic_addresses = [\"192.0.2.{id}\"]\n"))
        });
        let tenant = panel.customer("Acme", "acme.example");
        let reseller = panel.reseller("Partner", "partner");
        panel.resell(&tenant, &reseller);
        let mut own = furnish(&panel, &tenant);
        own.insert("reseller", reseller.id.clone());
        own.extend(panel.furnish_sending(&tenant));
        let date = Command::new("date").args(["-d", "60 days", "+%F"]).output().unwrap().stdout;
        own.insert("date", String::from_utf8(date).unwrap().trim().into());
        own.insert("ip", new_ip(&panel, &own["date"]));
        let key_maker = panel.key(&panel.staff("oncall", &["--superuser"]), &[]);
        own.insert("key", new_key(&key_maker, &tenant.path));
        let login =
            panel.api().patch(&format!("{}/sso", tenant.path), issuer.settings()).string("/login_url");
        own.extend([("login", login.rsplit('/').next().unwrap().into()), ("issuer", issuer.url.clone())]);
        let mut staff = own.clone();
        staff.insert("person", invite(&panel, "/staff", &tenant).string("/person/id"));
        staff.insert("key", new_key(&key_maker, "/staff"));
        let mut resold = own.clone();
        resold.insert("person", invite(&panel, &reseller.path, &tenant).string("/person/id"));
        resold.insert("key", new_key(&reseller.api, &reseller.path));
        let mut callers = Vec::new();
        for column in columns.chars() {
            callers.push(Caller::create(&panel, &tenant, &reseller, column, &callers));
        }
        let world = World {
            panel,
            tenant,
            reseller,
            callers,
            own,
            staff,
            resold,
            key_maker,
            issuer,
            waiting: OnceLock::new(),
        };
        let administrator = world.panel.api_with(&world.caller('A').key);
        administrator.patch(&world.tenant.path, json!({ "support_access_days": 1 })).assert_ok();
        administrator.patch(&world.tenant.domain_path, json!({ "read_waiting": true })).assert_ok();
        world.confirm_issuer();
        for (page, body) in [
            ("content", json!({ "content_access_days": "1" })),
            ("reseller", json!({ "mail_access": "text" })),
        ] {
            let path = format!("{}/settings/{page}", world.tenant.path);
            world.caller('A').send(&Call { method: "POST".into(), path, body }).assert_status(303);
        }
        let consent = json!({ "share_reports": true, "users": { "read": true, "thresholds": true } });
        administrator.patch(&format!("{}/filter", world.tenant.domain_path), consent).assert_ok();
        world
    }

    /// Without this, the customer could not leave its reseller.
    fn confirm_issuer(&self) {
        let path = format!("{}/sso", self.tenant.path);
        self.panel.api_with(&self.caller('A').key).patch(&path, json!({})).assert_ok();
    }

    pub fn caller(&self, column: char) -> &Caller {
        self.callers.iter().find(|caller| caller.column == column).unwrap()
    }

    /// The first caller among `columns` whom the row allows.
    pub fn permitted(&self, row: &Row, columns: &str) -> &Caller {
        self.caller(columns.chars().find(|column| row.allows(*column)).unwrap())
    }

    /// The lasting objects for a row.
    pub fn values(&self, row: &Row) -> &Values {
        self.realm(row).1
    }

    /// The path and the objects of the realm that a row is about.
    fn realm(&self, row: &Row) -> (&str, &Values) {
        match row.pattern.contains("/staff/") {
            true => ("/staff", &self.staff),
            false if row.takes("reseller") => (&self.reseller.path, &self.resold),
            false => (&self.tenant.path, &self.own),
        }
    }

    /// The objects for a row, with a new one for what a success uses up.
    pub fn fresh_values(&self, row: &Row, caller: &Caller) -> Values {
        let World { panel, tenant, .. } = self;
        let mut values = self.values(row).clone();
        let realm = self.realm(row).0;
        let name = format!("spare{}", unique());
        let domain = format!("{name}.example");
        let token = |link: String| ("token", link.rsplit('/').next().unwrap().to_string());
        values.extend(match row.uses_up.as_str() {
            "" | "list" | "sso" | "holder" => vec![],
            "directory" => vec![("directory", panel.idle_directory(tenant, &domain))],
            "unfed" => {
                let all = format!("{}/directories", tenant.path);
                for old in panel.api().get(&all).json()["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .filter(|it| it["id"] != self.own["directory"])
                {
                    panel.api().delete(&format!("{all}/{}", old["id"].as_str().unwrap())).assert_ok();
                }
                panel.domain(tenant, &domain);
                vec![("fed", domain)]
            }
            "attempt" | "return" => {
                let page = caller.get(&invite(panel, realm, tenant).string("/link"));
                let back = self.issuer.way_back(&page.link(CONTINUE), &name);
                let query = |url: &str| ("query", url[url.find('?').unwrap()..].to_string());
                if row.uses_up == "attempt" {
                    vec![query(&back)]
                } else {
                    let page = caller.get(caller.get(&back).header("location").unwrap());
                    vec![query(&page.path), ("code", Totp::new(&page.text_of("totp-key")).next_code())]
                }
            }
            "proof" => vec![("proof", caller.proof())],
            "factor" => {
                let key = caller.get("/account/second-factor").text_of("totp-key");
                vec![("proof", caller.proof()), ("code", Totp::new(&key).next_code())]
            }
            "forgotten" => {
                let person = panel.person(tenant, &name, "customer_admin", &[]);
                let browser = panel.browser().from(&format!("127.254.{}.1", unique() % 256));
                browser.submit(
                    browser.open("/login/forgot").form_with("address").set("address", &person.address),
                );
                vec![token(panel.wait_mail(&person.address, 1).link()), ("code", person.totp.next_code())]
            }
            "confirmed" => {
                let first =
                    if row.takes("reseller") { &self.reseller.owner.address } else { &tenant.administrator };
                let id = panel.api().get(&format!("{realm}/people?q={first}"));
                vec![("person", id.string("/items/0/id"))]
            }
            "person" => vec![("person", invite(panel, realm, tenant).string("/person/id"))],
            "reseller" => {
                let new = json!({ "name": name, "administrator": format!("{name}@people.example") });
                vec![("reseller", panel.api().post("/resellers", new).string("/id"))]
            }
            "key" if row.takes("reseller") => vec![("key", new_key(&self.reseller.api, realm))],
            "key" => vec![("key", new_key(&self.key_maker, realm))],
            "ip" => vec![("ip", new_ip(panel, &self.own["date"]))],
            "customer" => vec![("customer", panel.unproven_customer("Spare", &domain, false).id)],
            "session" => vec![("session", caller.get("/api/v1/sessions").string("/items/0/id"))],
            "link" => vec![token(self.login_link(&format!("{name}@{}", tenant.domain)))],
            "domain" => {
                panel.api().post(&format!("{}/domains", tenant.path), json!({ "name": domain })).assert_ok();
                vec![("domain", domain)]
            }
            "item" => vec![("item", panel.quarantine(&format!("info@{}", tenant.domain), "Spare"))],
            "waiting" => {
                let send =
                    || panel.send_refused(tenant, &format!("info+slow@{}", tenant.domain), "450 4.2.1 Busy");
                vec![("message", self.waiting.get_or_init(send).clone())]
            }
            "rejected" => {
                vec![("item", panel.rejected_item(tenant, &format!("info+full@{}", tenant.domain)))]
            }
            "sender" => {
                let mailbox = format!("{}/mailboxes/info", tenant.domain_path);
                for owner in [&tenant.domain_path, &mailbox, &self.reseller.path] {
                    let entry = json!({ "sender": domain, "action": "block" });
                    panel.api().post(&format!("{owner}/senders"), entry).assert_ok();
                }
                vec![("sender", domain)]
            }
            "credential" => {
                vec![("credential", panel.credential(tenant, json!({ "domains": [tenant.domain] })).user)]
            }
            "account" => {
                let person = panel.person(tenant, &name, "customer_admin", &[]);
                vec![("code", person.totp.next_code()), ("account", person.address)]
            }
            "invitation" => {
                let link = invite(panel, realm, tenant).string("/link");
                let page = panel.browser().open(&link);
                let key = page.form_with("key").value("key").unwrap().into();
                vec![token(link), ("totp", key), ("code", Totp::new(&page.text_of("totp-key")).next_code())]
            }
            other => panic!("the table asks for an unknown object, new:{other}"),
        });
        values
    }

    /// Puts the list of mailboxes or the issuer back, if the row has used that up.
    pub fn restore(&self, row: &Row) {
        if row.uses_up == "sso" {
            self.panel.api().patch(&format!("{}/sso", self.tenant.path), self.issuer.settings()).assert_ok();
            self.confirm_issuer();
        }
        if row.uses_up == "list" {
            set_list(&self.panel, &self.tenant);
        }
    }

    fn login_link(&self, address: &str) -> String {
        let mailboxes = format!("{}/mailboxes", self.tenant.domain_path);
        self.panel.api().post(&mailboxes, json!({ "addresses": [address] })).assert_ok();
        let browser = self.panel.browser().from(&format!("127.255.{}.1", unique() % 256));
        browser.submit(browser.open("/login/link").form_with("address").set("address", address)).assert_ok();
        self.panel.wait_mail(address, 0).link()
    }
}

/// Gives a customer a relay, mailboxes, a quarantine, a test mail, a person and a key.
pub fn furnish(panel: &Panel, tenant: &Tenant) -> Values {
    let api = panel.api();
    let path = &tenant.domain_path;
    let relay = format!("relay.example:{}", panel.server_port());
    let mailbox = format!("sales@{}", tenant.domain);
    api.put(&format!("{path}/route"), json!({ "hosts": [relay], "tls": "opportunistic" })).assert_ok();
    api.patch(path, json!({ "mailbox_login": true })).assert_ok();
    set_list(panel, tenant);
    let [item, token] = panel.furnish_filter(tenant);
    api.patch(&format!("{}/notices", tenant.path), json!({ "addresses": ["oncall@people.example"] }))
        .assert_ok();
    Values::from([
        ("message", item.1.trim_end_matches("-0").into()),
        ("number", "1".into()),
        ("topic", "log".into()),
        ("fed", format!("fed.{}", tenant.domain)),
        ("directory", panel.idle_directory(tenant, &format!("fed.{}", tenant.domain))),
        item,
        token,
        ("sender", "pest.example".into()),
        ("customer", tenant.id.clone()),
        ("domain", tenant.domain.clone()),
        ("mail", api.post(&format!("{path}/route/test-mail"), json!({ "to": mailbox })).string("/id")),
        ("person", invite(panel, &tenant.path, tenant).string("/person/id")),
        ("key", new_key(api, &tenant.path)),
        ("session", api.get("/sessions").string("/items/0/id")),
        ("mailbox", mailbox),
        ("relay", relay),
        ("password", PASSWORD.into()),
    ])
}

fn set_list(panel: &Panel, tenant: &Tenant) {
    let path = format!("{}/mailboxes?force=true", tenant.domain_path);
    panel.api().put(&path, json!({ "addresses": ["info", "sales"] })).assert_ok();
}

/// Invites somebody to the realm at `scope`: staff, a reseller or `tenant`.
fn invite(panel: &Panel, scope: &str, tenant: &Tenant) -> Response {
    let name = format!("invited{}", unique());
    match scope {
        "/staff" => panel.invite(scope, &name, "support", &[]),
        _ if scope == tenant.path => panel.invite(scope, &name, "quarantine_manager", &[&tenant.domain]),
        _ => panel.invite(scope, &name, "technician", &[]),
    }
}

fn new_key(maker: &Api, scope: &str) -> String {
    maker
        .post(&format!("{scope}/keys"), json!({ "name": "Sync", "permissions": ["keys_manage"] }))
        .string("/id")
}

fn new_ip(panel: &Panel, date: &str) -> String {
    let ip = format!("2001:db8:1::{:x}", unique());
    panel.api().post("/egress/planned", json!({ "address": ip, "from": date })).assert_ok();
    ip
}
