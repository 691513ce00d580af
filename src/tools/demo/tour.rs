//! `demo --keep-running`: customers, accounts and a trickle of mail for a visitor of the panel.
//!
//! Its links log in as a superuser, support, a reseller and a customer. With rspamd and clamd, it
//! fills a quarantine, and prints its digests' links. It also prints a customer's SMTP login.
//! Ctrl-C stops everything, and removes the files unless `--keep` names a directory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_core::text::counted;
use holdfast_relay::receive::tls::acceptor;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::log_store::{self, LogStore};
use super::login_links::{self, Account, new_secret};
use super::name_server::NameServer;
use super::panel_client::{PanelClient, text_of};
use super::processes::{Customer, Nodes, RELAY_HOST, SUPERUSER};
use super::samples::{self, Sample};
use super::scanners::{INSTALL, Scanners};
use super::sending::Login;
use crate::testmail::smtp_client::Connection;

/// Name, domain and restriction of each customer.
const CUSTOMERS: [(&str, &str, bool); 3] = [
    ("Example Clinic", "clinic.example", false),
    ("Example Aerospace", "aerospace.example", true),
    ("Example Dental", "dental.example", false),
];
/// The administrator of the reseller that has the last of them.
const RESELLER: &str = "owner@it.example";
const MAILBOXES: [&str; 5] = ["admin", "billing", "office", "reception", "records"];
const SUPPORT: &str = "support@demo.example";
const TRICKLE_INTERVAL: Duration = Duration::from_secs(2);

/// The running demonstration.
pub(super) struct Tour<'a> {
    pub(super) nodes: &'a Nodes,
    pub(super) dns: &'a NameServer,
    /// The mail server of all customers.
    pub(super) server: &'a Customer,
    pub(super) scanners: &'a Scanners,
    pub(super) store: Option<&'a LogStore>,
    pub(super) json: bool,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(page: &Value) -> &[Value] {
    page["items"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the name and the text of a TXT record in an answer.
fn record(value: &Value) -> (String, String) {
    (text(&value["name"]).into(), text(&value["value"]).into())
}

fn date() -> String {
    holdfast_base::clock::wall().to_rfc2822()
}

impl Tour<'_> {
    /// Sets everything up and prints the links. Ends only with an error.
    pub(super) async fn run(&self) -> anyhow::Result<()> {
        self.nodes.wait_until_whole(Duration::from_secs(60)).await?;
        // Invitations to any address end at the demonstration's server.
        self.nodes.route("*", &self.server.address.to_string())?;
        let panel = self.nodes.panel(1);
        let mut superuser = Account::accept(&panel, SUPERUSER, &self.nodes.invite_superuser()?).await?;
        let support = Account::accept(&panel, SUPPORT, &self.nodes.invite(&[SUPPORT, "--support"])?).await?;
        let form = superuser.client.get("/staff/keys/new").await?.into_body();
        let page = superuser.client.submit(&form, &[("access", "all"), ("name", "Demo")]).await?;
        let mut api = PanelClient { api_key: text_of(&page, "api-key")?, ..PanelClient::new(&panel) };
        let clinic = Box::pin(self.add_customer(&mut api, CUSTOMERS[0], None)).await?;
        Box::pin(self.add_customer(&mut api, CUSTOMERS[1], None)).await?;
        let firm =
            api.api("POST", "/resellers", json!({ "name": "Example IT", "administrator": RESELLER })).await?;
        Box::pin(self.add_customer(&mut api, CUSTOMERS[2], firm["id"].as_str())).await?;
        let reseller = Account::accept(&panel, RESELLER, text(&firm["link"])).await?;
        let customer = Account::accept(&panel, text(&clinic["administrator"]), text(&clinic["link"])).await?;
        let accounts = self
            .serve_links([
                ("superuser", superuser),
                ("support", support),
                ("reseller", reseller),
                ("customer", customer),
            ])
            .await?;
        let filter = format!("/customers/{}/domains/{}/filter", text(&clinic["id"]), CUSTOMERS[0].1);
        let login = Box::pin(self.add_credential(&mut api, text(&clinic["id"]))).await?;
        let signed = login.send(samples::outgoing(&date())).await?;
        if self.scanners.section().is_some() {
            api.api("PATCH", &filter, json!({ "on": true })).await?;
            for sample in samples::suspicious(&date()) {
                self.send(1, sample).await?;
            }
        }
        let quarantine =
            api.api("GET", &format!("/customers/{}/quarantine", text(&clinic["id"])), Value::Null).await?;
        self.server.shows_links.store(true, Ordering::Relaxed);
        let quarantined = items(&quarantine).len();
        self.print(&accounts, &api.api_key, quarantined, (&login, &signed));
        api.api("POST", &format!("{filter}/digests"), Value::Null).await?;
        for round in 0..=usize::MAX {
            // The visitor may have removed the mailbox or revoked the key.
            drop(self.send_mail(round).await);
            drop(self.publish_records(&mut api).await);
            tokio::time::sleep(TRICKLE_INTERVAL).await;
        }
        Ok(())
    }

    /// Creates a customer with a proven domain, a relay and mailboxes.
    async fn add_customer(
        &self,
        api: &mut PanelClient,
        customer: (&str, &str, bool),
        reseller: Option<&str>,
    ) -> anyhow::Result<Value> {
        let (name, domain, restricted) = customer;
        let new = json!({
            "name": name, "domain": domain, "administrator": format!("admin@{domain}"), "restricted": restricted,
            "reseller": reseller,
        });
        let created = api.api("POST", "/customers", new).await?;
        let path = format!("/customers/{}/domains/{domain}", text(&created["id"]));
        self.publish_records(api).await?;
        for (method, part, body) in [
            ("POST", "/proof", Value::Null),
            ("PUT", "/route", json!({ "hosts": [format!("{RELAY_HOST}:{}", self.server.address.port())] })),
            ("POST", "/route/check", Value::Null),
            ("PUT", "/mailboxes", json!({ "addresses": MAILBOXES })),
            ("PATCH", "", json!({ "mailbox_login": true })),
        ] {
            api.api(method, &format!("{path}{part}"), body).await?;
        }
        Ok(created)
    }

    /// Gives the first customer a DKIM key that signs, and a login at the smarthost.
    async fn add_credential(&self, api: &mut PanelClient, customer: &str) -> anyhow::Result<Login> {
        let keys = format!("/customers/{customer}/domains/{}/dkim", CUSTOMERS[0].1);
        self.dns.publish([record(&api.api("POST", &keys, Value::Null).await?)]);
        // The look finds the record, and activates the key.
        api.api("GET", &keys, Value::Null).await?;
        let new = json!({ "name": "Mail server" });
        let created = api.api("POST", &format!("/customers/{customer}/credentials"), new).await?;
        let [user, password] = ["id", "password"].map(|field| text(&created[field]).into());
        Ok(Login { server: self.nodes.submission(1), user, password })
    }

    /// Publishes the proof and the DKIM keys of each claimed domain, as its owner would.
    async fn publish_records(&self, api: &mut PanelClient) -> anyhow::Result<()> {
        for customer in items(&api.api("GET", "/customers", Value::Null).await?) {
            let domains = format!("/customers/{}/domains", text(&customer["id"]));
            for domain in items(&api.api("GET", &domains, Value::Null).await?) {
                self.dns.publish([record(&domain["proof_record"])]);
                let keys = format!("{domains}/{}/dkim", text(&domain["name"]));
                // A domain that is not proven has no keys to list.
                let keys = api.api("GET", &keys, Value::Null).await.unwrap_or_default();
                self.dns.publish(items(&keys).iter().map(record));
            }
        }
        Ok(())
    }

    async fn send_mail(&self, round: usize) -> std::io::Result<()> {
        let (_, domain, _) = CUSTOMERS[[0, 0, 2, 1][round % 4]];
        let to = format!("{}@{domain}", MAILBOXES[round % MAILBOXES.len()]);
        self.send(1 + round as u64 % 3, samples::wanted(&to, round, &date())).await
    }

    async fn send(&self, node: u64, (from, to, content): Sample) -> std::io::Result<()> {
        let mut connection = Connection::open(&self.nodes.smtp(node), true).await?;
        connection.send(&from, &[to], content.as_bytes()).await.map(drop)
    }

    /// Starts the server of the links, and describes each account.
    async fn serve_links(&self, accounts: [(&str, Account); 4]) -> anyhow::Result<Value> {
        let [cert, key] = ["pki/node-1.crt", "pki/node-1.key"].map(|file| self.nodes.dir.join(file));
        let tls =
            acceptor(&[(&cert, &key)], false, TlsMin::default())?.context("node 1 has no certificate")?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut links = Vec::new();
        let mut described = json!({});
        for (role, account) in accounts {
            let path = format!("/{role}/{}", new_secret()?);
            described[role] = json!({
                "link": format!("https://{}{path}", listener.local_addr()?), "address": account.address,
                "password": account.password, "totp_key": account.totp.base32(),
            });
            links.push((path, tokio::sync::Mutex::new(account)));
        }
        tokio::spawn(login_links::serve(listener, tls, Arc::new(links)));
        Ok(described)
    }

    fn print(&self, accounts: &Value, api_key: &str, quarantined: usize, (login, signed): (&Login, &str)) {
        let panels = [1, 2, 3].map(|id| format!("https://{}", self.nodes.panel(id)));
        let smtp = self.nodes.smtp(1);
        let config = self.nodes.config(1).display().to_string();
        let relay = format!("{RELAY_HOST}:{}", self.server.address.port());
        if self.json {
            let all = json!({
                "panels": panels, "accounts": accounts, "api_key": api_key, "smtp": smtp, "relay": relay, "config": config,
                "quarantined": quarantined, "missing_scanners": self.scanners.missing,
                "submission": login, "signed": signed, "log_store": self.store.is_some(),
            });
            return println!("{all}");
        }
        println!("\nThe cluster keeps running, with three customers, a reseller and a trickle of mail.");
        println!(
            "Each link logs you in. Accept your browser's warning: the certificate is the demo's own.\n"
        );
        let roles = [
            ("superuser", "sees everything"),
            ("support", "does not see the restricted customer"),
            ("reseller", "Example IT, which manages Example Dental"),
            ("customer", "administrator of Example Clinic"),
        ];
        for (role, about) in roles {
            let [link, address, password, key] =
                ["link", "address", "password", "totp_key"].map(|it| text(&accounts[role][it]));
            println!("  {role} ({about})\n    {link}\n    {address}, password {password}, TOTP key {key}\n");
        }
        println!("  panel     {}", panels.join("  "));
        println!("  API key   {api_key}\n  SMTP      {smtp}\n  commands  export HOLDFAST_CONFIG={config}\n");
        let Login { server, user, password } = login;
        println!("Example Clinic has sent a signed message; see `holdfast trace {signed}`. To send another:");
        println!("  swaks --server {server} --tls --auth-user {user} --auth-password {password} \\");
        println!("    --from office@clinic.example --to orders@example.net\n");
        match self.store.map(|store| store.key_file.display()) {
            Some(key) => {
                println!("A log archive runs; see `holdfast logs status`. {key} opens its archives.\n")
            }
            None => println!(
                "To see the log archive, install its programs and start again:\n  {}\n",
                log_store::INSTALL
            ),
        }
        if quarantined > 0 {
            println!(
                "Example Clinic has {} in its quarantine. The first link of each digest appears below.\n",
                counted(quarantined, "message")
            );
        }
        if !self.scanners.missing.is_empty() {
            println!("The filter lacks scanners: {}.", self.scanners.missing.join(", and "));
            println!("To see a filled quarantine, install both and start again:\n  {INSTALL}\n");
        }
        println!("For a domain that you add, the demo publishes the DNS records. Relay it to {relay}.");
        println!(
            "No mail leaves this machine; links in the panel's mails appear here. Ctrl-C stops everything."
        );
    }
}
