//! Set-up of staff, customers, domains, people and keys, each in one call.

use serde_json::{Value, json};

use super::api::Api;
use super::browser::Browser;
use super::cluster::{ACCOUNTS_LEVEL, PEOPLE, Panel};
use super::http::Response;
use super::person::Person;
use crate::peers::graph::{CLIENT, TENANT};

/// The time after a domain's proof in which the records of refusals and attempts get no owner.
const NEW_OWNER: std::time::Duration = std::time::Duration::from_millis(300);

/// A customer of the panel. Its paths serve for pages and for the API.
#[derive(Clone, Debug)]
pub struct Tenant {
    /// Its id.
    pub id: String,
    /// `/customers/ID`.
    pub path: String,
    /// Its first domain.
    pub domain: String,
    /// `/customers/ID/domains/DOMAIN`.
    pub domain_path: String,
    /// The address of its first administrator: `admin.DOMAIN@people.example`.
    pub administrator: String,
    invitation_index: usize,
}

impl Panel {
    /// Runs `panel invite` with flags such as `--support` and `--us-person`, and returns the link.
    pub fn invite_staff(&self, address: &str, flags: &[&str]) -> String {
        let output = self.nodes.insist(&[&["panel", "invite", address, "--json"], flags].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let invitation: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        invitation["link"].as_str().expect("a link").into()
    }

    /// A new member of staff, `NAME@people.example`, invited with these flags and logged in.
    pub fn staff(&self, name: &str, flags: &[&str]) -> Person {
        let address = format!("{name}@{PEOPLE}");
        Person::accept(self.browser(), &self.invite_staff(&address, flags), "/staff", &address)
    }

    /// The superuser `root@people.example`, a US person, made at the first call.
    pub fn superuser(&self) -> &Person {
        self.superuser.get_or_init(|| self.staff("root", &["--superuser", "--us-person"]))
    }

    /// A client with all rights of [`Panel::superuser`].
    pub fn api(&self) -> &Api {
        self.api.get_or_init(|| self.key(self.superuser(), &[]))
    }

    /// A new key of `maker` with these permissions, or with all of the maker's if none are given.
    pub fn key(&self, maker: &Person, permissions: &[&str]) -> Api {
        let page = maker.browser.open(&format!("{}/keys/new", maker.scope));
        let access = if permissions.is_empty() { "all" } else { "chosen" };
        let form = page.form_with("access").set("name", "Provisioning").set("access", access);
        let form =
            permissions.iter().fold(form.without("permissions"), |form, p| form.with("permissions", p));
        self.api_with(&maker.browser.submit(form).text_of("api-key"))
    }

    /// A new customer whose domain is not proven yet.
    pub fn unproven_customer(&self, name: &str, domain: &str, restricted: bool) -> Tenant {
        let administrator = format!("admin.{domain}@{PEOPLE}");
        let invitation_index = self.mails(&administrator).len();
        let body = json!({ "name": name, "domain": domain, "administrator": administrator, "restricted": restricted });
        let id = self.api().post("/customers", body).assert_ok().string("/id");
        self.wait_mail(&administrator, invitation_index);
        let path = format!("/customers/{id}");
        let domain_path = format!("{path}/domains/{domain}");
        Tenant { id, path, domain: domain.into(), domain_path, administrator, invitation_index }
    }

    /// A new customer with a proven domain.
    pub fn customer(&self, name: &str, domain: &str) -> Tenant {
        let tenant = self.unproven_customer(name, domain, false);
        self.prove(&tenant.domain_path);
        tenant
    }

    /// A new restricted customer with a proven domain.
    pub fn restricted_customer(&self, name: &str, domain: &str) -> Tenant {
        let tenant = self.unproven_customer(name, domain, true);
        self.prove(&tenant.domain_path);
        tenant
    }

    /// A new customer whose proven domain has these mailboxes at [`Panel::server`].
    pub fn relayed_customer(&self, name: &str, domain: &str, mailboxes: &[&str]) -> Tenant {
        self.nodes.wait_level(ACCOUNTS_LEVEL);
        let tenant = self.customer(name, domain);
        self.relay_mailboxes(&tenant, mailboxes);
        std::thread::sleep(NEW_OWNER);
        tenant
    }

    /// Publishes a domain's TXT record and has the panel check it.
    pub fn prove(&self, domain_path: &str) {
        let proof = self.api().get(domain_path).assert_ok();
        self.dns.set(&proof.string("/proof_record/name"), "TXT", &[&proof.string("/proof_record/value")]);
        let checked = self.api().post(&format!("{domain_path}/proof"), Value::Null).assert_ok();
        assert_eq!(self.api().get(domain_path).json()["proven"], true, "{checked}");
    }

    /// Adds and proves another domain, and returns its path.
    pub fn domain(&self, tenant: &Tenant, name: &str) -> String {
        let path = format!("{}/domains/{name}", tenant.path);
        self.api().post(&format!("{}/domains", tenant.path), json!({ "name": name })).assert_ok();
        self.prove(&path);
        std::thread::sleep(NEW_OWNER);
        path
    }

    /// Adds a directory, and returns its path.
    pub fn directory(&self, tenant: &Tenant, settings: Value) -> String {
        let all = format!("{}/directories", tenant.path);
        format!("{all}/{}", self.api().post(&all, settings).assert_status(201).string("/id"))
    }

    /// Adds a directory, confirms its preview, and returns its path.
    pub fn synced_directory(&self, tenant: &Tenant, settings: Value) -> String {
        let path = self.directory(tenant, settings);
        for state in ["preview", "ok"] {
            let run = self.api().post(&format!("{path}/sync?force=true"), Value::Null);
            assert_eq!(run.json()["state"], state, "{run}");
        }
        path
    }

    /// Adds a directory that no run can reach, for a domain of its own. Returns its id.
    pub fn idle_directory(&self, tenant: &Tenant, domain: &str) -> String {
        self.domain(tenant, domain);
        let settings =
            json!({ "kind": "microsoft_365", "tenant": TENANT, "client_id": CLIENT, "domains": [domain] });
        self.directory(tenant, settings).rsplit('/').next().unwrap_or_default().into()
    }

    /// The link that was mailed to a customer's first administrator.
    pub fn invitation(&self, tenant: &Tenant) -> String {
        self.wait_mail(&tenant.administrator, tenant.invitation_index).link()
    }

    /// Accepts the invitation of a customer's first administrator, which works once.
    ///
    /// The account is confirmed if the domain is proven.
    pub fn administrator(&self, tenant: &Tenant) -> Person {
        let person =
            Person::accept(self.browser(), &self.invitation(tenant), &tenant.path, &tenant.administrator);
        let listed = self.api().get(&format!("{}/people?q={}", tenant.path, person.address)).json();
        if listed["items"][0]["needs_confirmation"] == true
            && self.api().get(&tenant.domain_path).json()["proven"] == true
        {
            self.confirm(&person);
        }
        person
    }

    /// Invites `NAME@people.example` to `scope`, which is `/staff` or a customer's path.
    pub fn invite(&self, scope: &str, name: &str, role: &str, domains: &[&str]) -> Response {
        let body = json!({ "address": format!("{name}@{PEOPLE}"), "role": role, "domains": domains });
        self.api().post(&format!("{scope}/people"), body).assert_ok()
    }

    /// A new person of a customer, `NAME@people.example`, logged in.
    pub fn person(&self, tenant: &Tenant, name: &str, role: &str, domains: &[&str]) -> Person {
        let link = self.invite(&tenant.path, name, role, domains).string("/link");
        Person::accept(self.browser(), &link, &tenant.path, &format!("{name}@{PEOPLE}"))
    }

    /// Has an administrator allow marked staff to read the customer's quarantined mail.
    pub fn allow_reading(&self, tenant: &Tenant, administrator: &Person) {
        let form =
            administrator.browser.open(&format!("{}/settings", tenant.path)).form_with("content_access_days");
        administrator.browser.submit(form.set("content_access_days", "1")).assert_ok();
    }

    /// The path of a person's account, for pages and for the API.
    pub fn person_path(&self, person: &Person) -> String {
        let people = format!("{}/people", person.scope);
        format!(
            "{people}/{}",
            self.api().get(&format!("{people}?q={}", person.address)).string("/items/0/id")
        )
    }

    /// Confirms an account that staff have invited, by its TXT record.
    pub fn confirm(&self, person: &Person) {
        let path = self.person_path(person);
        let record = |field| self.api().get(&path).string(&format!("/confirmation_record/{field}"));
        self.dns.set(&record("name"), "TXT", &[&record("value")]);
        self.api().post(&format!("{path}/confirmation"), Value::Null).assert_ok();
    }

    /// Logs a mailbox user in by a link. The domain must relay to [`Panel::server`] and allow it.
    pub fn mailbox_user(&self, address: &str) -> Browser {
        let browser = self.browser();
        let index = self.mails(address).len();
        browser.submit(browser.open("/login/link").form_with("address").set("address", address)).assert_ok();
        let page = browser.open(&self.wait_mail(address, index).link()).assert_ok();
        browser.submit(page.form("")).assert_ok();
        browser
    }
}
