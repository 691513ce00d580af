//! A panel whose customers' mail is filtered, and mail for it.

use std::path::Path;

use serde_json::{Value, json};

use super::cluster::{ACCOUNTS_LEVEL, Panel};
use super::mail::Mail;
use super::setup::Tenant;
use super::smarthost::Submitter;
use crate::peers::odd_scanner::{OddScanner, SUSPICIOUS};
use crate::run::sender::Client;
use crate::tools::wait_for;

/// The first level with a filter.
pub const FEATURE_LEVEL: u64 = 17;
/// The first level with a learned model.
pub const PROTECTION_LEVEL: u64 = 22;
/// Words that only [`write_lessons`] makes spam.
pub const TAUGHT: &str = "Zorvex quilmat brantique ovelsk drunnage plexhorn wittigo sarnabel.";
/// The author of [`letter`].
pub const STRANGER: &str = "lab@far.example";
/// The socket of a stand-in for rspamd, beside the node files.
pub const STAND_IN: &str = "scanner";

/// Returns the `[filter]` of a node file. An empty path leaves a scanner out.
pub fn section(rspamd: &Path, clamd: &Path) -> String {
    format!("\n[filter]\nlocal = {rspamd:?}\nclamd = {clamd:?}\ncorpus = \"corpus\"\n")
}

/// Returns a message in which rspamd finds no fault, with a body of this type.
pub fn letter_of(to: &str, subject: &str, kind: &str, body: &str) -> String {
    format!(
        "From: Example Laboratory <{STRANGER}>\r\nTo: {to}\r\nDate: Mon, 28 Dec 2026 10:00:00 +0000\r\nSubject: {subject}\r\n\
         Message-ID: <results@mail.far.example>\r\nMIME-Version: 1.0\r\nContent-Type: {kind}\r\n\r\n{body}\r\n"
    )
}

/// Returns such a message of plain text.
pub fn letter(to: &str, subject: &str, text: &str) -> String {
    letter_of(to, subject, "text/plain", text)
}

/// Writes 150 messages each into the folders `ham` and `spam` of `dir`.
pub fn write_lessons(dir: &Path) {
    let texts = [
        ("ham", "The lab report of your patient is attached."),
        ("spam", &format!("You won a prize! {TAUGHT}")),
    ];
    for (label, text) in texts {
        std::fs::create_dir(dir.join(label)).expect("a scratch folder");
        for n in 0..150 {
            let word = String::from_iter([n / 26, n % 26].map(|it: u8| char::from(b'a' + it)));
            let message = format!("From: a@far.example\nSubject: Number x{word}\n\n{text}\n");
            std::fs::write(dir.join(label).join(n.to_string()), message).expect("a scratch file");
        }
    }
}

/// Returns a node file under which one client may be refused as often as a thousand would be.
pub fn without_rate_limit(text: &str) -> String {
    text.replacen("[smtp]\n", "[smtp]\nrefusals_per_minute = 0\n", 1)
}

impl Panel {
    /// Starts a smarthost whose filter needs no installed scanner.
    pub fn start_with_every_feature(edit: &dyn Fn(u64, String) -> String) -> Panel {
        let panel = Panel::start_smarthost_with(&|id, text| {
            edit(id, text + &section(STAND_IN.as_ref(), "".as_ref()))
        });
        OddScanner::start(&panel.nodes.dir().join(STAND_IN), None);
        panel.nodes.wait_level(ACCOUNTS_LEVEL);
        panel
    }

    /// Relays a customer's domain to [`Panel::server`], and adds to its mailboxes.
    pub fn relay_mailboxes(&self, tenant: &Tenant, names: &[&str]) {
        let path = &tenant.domain_path;
        let relay = format!("relay.example:{}", self.server_port());
        self.api()
            .put(&format!("{path}/route"), json!({ "hosts": [relay], "tls": "opportunistic" }))
            .assert_ok();
        self.api().post(&format!("{path}/mailboxes?force=true"), json!({ "addresses": names })).assert_ok();
    }

    /// Changes the filter of a customer's domain.
    pub fn set_filter(&self, tenant: &Tenant, settings: Value) {
        self.api().patch(&format!("{}/filter", tenant.domain_path), settings).assert_ok();
    }

    /// Turns the filter on. Digests go only when they are ordered, so the time of day does not matter.
    pub fn turn_filter_on(&self, tenant: &Tenant) {
        self.set_filter(tenant, json!({ "on": true, "digest_hours": [] }));
    }

    /// Turns it on without the learned model, so that a test's wording does not matter.
    pub fn turn_scanner_on(&self, tenant: &Tenant) {
        self.set_filter(tenant, json!({ "on": true, "digest_hours": [], "learned": false }));
    }

    /// Turns it on without the search for impersonation, so that different customers can share a transaction.
    pub fn turn_shared_filter_on(&self, tenant: &Tenant) {
        self.set_filter(tenant, json!({ "on": true, "digest_hours": [], "impersonation": "off" }));
    }

    /// Connects to the public port of a node.
    pub fn stranger(&self, node: u64) -> Submitter {
        Submitter(Client::connect(node, &self.nodes.smtp(node)).expect("the node listens"))
    }

    /// Has a node refuse `guessN` at a domain that has a list of mailboxes, for each of `numbers`.
    pub fn refuse(&self, node: u64, domain: &str, numbers: std::ops::Range<u64>) {
        // A session ends after twenty errors.
        for first in numbers.clone().step_by(20) {
            let Submitter(mut client) = self.stranger(node);
            let batch = first..numbers.end.min(first + 20);
            let lines = String::from_iter(batch.clone().map(|n| format!("RCPT TO:<guess{n}@{domain}>\r\n")));
            assert_eq!(client.say(&format!("MAIL FROM:<{STRANGER}>\r\n{lines}")).ok(), Some(250));
            batch.for_each(|_| assert_eq!(client.reply().ok(), Some(550)));
        }
    }

    /// Sends a suspicious message, and returns the id of its item.
    pub fn quarantine(&self, to: &str, subject: &str) -> String {
        self.stranger(1).send(STRANGER, to, &letter(to, subject, SUSPICIOUS)).expect("a 250") + "-0"
    }

    /// Orders a customer's digests, and returns the next one for `address`.
    pub fn digest(&self, tenant: &Tenant, address: &str) -> Mail {
        let first = self.mails(address).len();
        self.api().post(&format!("{}/filter/digests", tenant.domain_path), Value::Null).assert_ok();
        let mut mails = (first..first + 100).map(|index| self.wait_mail(address, index));
        mails.find(|mail| mail.header.contains("Subject: Quarantine")).expect("a digest")
    }

    /// Sends a file to `to`, for which the customer's server gives `reply`. Returns its queue id.
    pub fn send_refused(&self, tenant: &Tenant, to: &str, reply: &str) -> String {
        self.set_filter(tenant, json!({ "learned": false }));
        self.server.set_refusal(&format!("RCPT TO:<{to}"), Some(reply));
        let body = "--p\r\n\r\nResults\r\n--p\r\nContent-Disposition: attachment; filename=lab.txt\r\n\r\nNormal\r\n--p--";
        let message = letter_of(to, "Your file", "multipart/mixed; boundary=p", body);
        self.stranger(1).send(STRANGER, to, &message).expect("a 250")
    }

    /// Has the server reject a message to `to`, and returns its item in the quarantine's list.
    pub fn rejected_item(&self, tenant: &Tenant, to: &str) -> String {
        let item = self.send_refused(tenant, to, "552 5.2.2 Mailbox full") + "-0";
        let path = format!("{}/quarantine/{item}", tenant.path);
        wait_for("the rejection", || self.api().get(&path).status == 200);
        item
    }

    /// Adds a customer with readable waiting mail and rejected mail. Returns its own key, and ids by their placeholders.
    pub fn furnish_outage(&self) -> Value {
        let tenant = self.customer("Ward", "ward.example");
        self.relay_mailboxes(&tenant, &["slow", "full"]);
        self.turn_filter_on(&tenant);
        let api = self.key(&self.administrator(&tenant), &[]);
        api.patch(&tenant.domain_path, json!({ "read_waiting": true, "mailbox_login": true })).assert_ok();
        let ids = json!({
            "customer": tenant.id,
            "domain": tenant.domain,
            "message": self.send_refused(&tenant, "slow@ward.example", "450 4.2.1 Busy"),
            "number": "1",
            "item": self.rejected_item(&tenant, "full@ward.example"),
        });
        json!({ "key": api.key, "ids": ids })
    }

    /// Gives the mailbox `info` a quarantined message and a digest. Returns ids by their placeholders in routes.
    pub fn furnish_filter(&self, tenant: &Tenant) -> [(&'static str, String); 2] {
        let info = format!("info@{}", tenant.domain);
        self.relay_mailboxes(tenant, &["info"]);
        self.turn_filter_on(tenant);
        let item = self.quarantine(&info, "Results <script>alert(1)</script>");
        [
            ("item", item),
            ("token", self.digest(tenant, &info).link().rsplit('/').next().unwrap_or_default().into()),
        ]
    }
}
