//! A panel whose customers send through it, and a customer's client.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::cluster::{PEOPLE, Panel, Surroundings};
use super::setup::Tenant;
use crate::run::nodes::Nodes;
use crate::run::sender::Client;
use crate::tools::{secret, wait_for};

/// The service's domain, under which the nodes' names lie.
pub const OURS: &str = "holdfast.test";
/// The wrapping key's file, beside the node files.
pub const KEY_FILE: &str = "dkim-wrap.key";
/// The wrapping key.
pub const WRAPPING_KEY: &str = "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a";
const FEATURE_LEVEL: u64 = 16;

/// Adds listeners for customers at ports 2587 and 2465 to a node file. Its last section is then `[authentication]`.
pub fn node_file(text: &str) -> String {
    let listen = text.split("\n[smtp]\n").nth(1).and_then(|section| section.split("listen = [\"").nth(1));
    let host = host_beside(listen.and_then(|list| list.split('"').next()).expect("an SMTP address"));
    format!(
        "{}\n[[smtp.listener]]\nname = \"submission\"\naddress = \"{host}:2587\"\ncustomers = true\n\n\
         [[smtp.listener]]\nname = \"submissions\"\naddress = \"{host}:2465\"\ncustomers = true\ntls = \"implicit\"\n\n\
         [authentication]\ndomain = \"{OURS}\"\nkey_file = \"{KEY_FILE}\"\n",
        text.replace(&format!("sender = \"panel@{PEOPLE}"), &format!("sender = \"panel@{OURS}"))
    )
}

/// The address of a node's listeners for customers, without a port.
pub fn host(nodes: &Nodes, id: u64) -> String {
    host_beside(&nodes.smtp(id))
}

/// Derives a loopback address from a node's SMTP port, so that all nodes can offer the same ports.
fn host_beside(smtp: &str) -> String {
    let [high, low] = smtp.parse::<SocketAddr>().expect("an address").port().to_be_bytes();
    format!("127.{high}.{low}.87")
}

/// A short message of `author`.
pub fn letter(author: &str) -> String {
    format!("From: Ann <{author}>\r\nSubject: Results\r\nContent-Type: text/plain\r\n\r\nThey are ready.\r\n")
}

impl Panel {
    /// Starts a cluster that takes customers' mail, and hands it to [`Panel::server`] by the route `*`.
    pub fn start_smarthost() -> Panel {
        Panel::start_smarthost_with(&|_, text| text)
    }

    /// As [`Panel::start_smarthost`], after `edit` has changed each file from [`node_file`].
    pub fn start_smarthost_with(edit: &dyn Fn(u64, String) -> String) -> Panel {
        let panel = Panel::start_smarthost_without_routes(edit);
        [PEOPLE, "*"].iter().for_each(|domain| panel.nodes.route(domain, panel.server.address()));
        panel
    }

    /// As [`Panel::start_smarthost_with`], for a cluster that has never had a route.
    pub fn start_smarthost_without_routes(edit: &dyn Fn(u64, String) -> String) -> Panel {
        let surroundings = Surroundings::start(3);
        let mut nodes = Nodes::prepare(|id, text| edit(id, node_file(&surroundings.node_file(id, &text))));
        secret(&nodes.dir().join(KEY_FILE), WRAPPING_KEY);
        (1..=3).for_each(|id| nodes.start(id));
        nodes.wait_accepting();
        nodes.wait_level(FEATURE_LEVEL);
        surroundings.around(nodes)
    }

    /// Makes and publishes the service's own DKIM key, without which a fleet is not well.
    pub fn sign_own_mail(&self) {
        let keys = |word| {
            serde_json::from_slice::<Value>(&self.nodes.insist(&["dkim", word, "--json"]).stdout)
                .expect("JSON")
        };
        let new = keys("new");
        let [name, value] = ["name", "value"].map(|field| new["keys"][0][field].as_str().expect("a record"));
        self.dns.set(name, "TXT", &[value]);
        wait_for("an active key", || keys("show")["keys"][0]["state"] == "active");
    }

    /// Makes and publishes a DKIM key. Returns its record's name and text.
    pub fn dkim_key(&self, domain_path: &str) -> (String, String) {
        let keys = format!("{domain_path}/dkim");
        let key = self.api().post(&keys, Value::Null).assert_ok();
        let name = key.string("/name");
        let value = key.string("/value");
        self.dns.set(&name, "TXT", &[&value]);
        self.api().get(&keys).assert_text("\"active\"");
        (name, value)
    }

    /// Creates a credential with these further fields. Only a login has a password.
    pub fn credential(&self, tenant: &Tenant, mut terms: Value) -> Login {
        terms["name"] = "Exchange".into();
        let created = self.api().post(&format!("{}/credentials", tenant.path), terms).assert_ok();
        let password = created.json()["password"].as_str().unwrap_or_default().into();
        Login { user: created.string("/id"), password }
    }

    /// Changes a customer's limits on sending.
    pub fn limit(&self, tenant: &Tenant, limits: Value) {
        self.api().patch(&format!("{}/sending-limits", tenant.path), limits).assert_ok();
    }

    /// Waits for a customer's first suspension, and returns its id.
    pub fn wait_suspension(&self, tenant: &Tenant) -> String {
        let list = || self.api().get(&format!("{}/suspensions", tenant.path));
        wait_for("a suspension", || list().json()["items"][0].is_object());
        list().string("/items/0/id")
    }

    /// Gives a customer a DKIM key, a network credential and a suspended sender. Returns the ids
    /// by the names of their placeholders in routes.
    pub fn furnish_sending(&self, tenant: &Tenant) -> [(&'static str, String); 3] {
        let (name, _) = self.dkim_key(&tenant.domain_path);
        self.limit(tenant, json!({ "sender_per_hour": 1 }));
        let mut client = self.credential(tenant, json!({})).connect(&self.nodes, 1);
        client.send_as(&format!("stolen@{}", tenant.domain), "victim@far.example").expect("the first passes");
        let network = json!({ "kind": "network", "networks": ["192.0.2.7"], "domains": [tenant.domain] });
        [
            ("selector", name.split('.').next().unwrap_or_default().into()),
            ("credential", self.credential(tenant, network).user),
            ("suspension", self.wait_suspension(tenant)),
        ]
    }
}

/// A credential's user name and password.
#[derive(Clone)]
pub struct Login {
    /// The credential's id.
    pub user: String,
    /// The password.
    pub password: String,
}

impl Login {
    /// Connects to a node, and logs in.
    pub fn connect(&self, nodes: &Nodes, id: u64) -> Submitter {
        let mut submitter = Submitter::connect(nodes, id);
        assert_eq!(submitter.log_in(self), 235, "{}", submitter.0.text());
        submitter
    }
}

/// A customer's server, connected with STARTTLS.
pub struct Submitter(pub Client);

impl Submitter {
    /// Connects to a node without a login.
    pub fn connect(nodes: &Nodes, id: u64) -> Submitter {
        Submitter(Client::connect_encrypted(id, &format!("{}:2587", host(nodes, id))).expect("a listener"))
    }

    /// Returns the node's first certain reply to AUTH.
    pub fn log_in(&mut self, Login { user, password }: &Login) -> u16 {
        let plain = data_encoding::BASE64.encode(format!("\0{user}\0{password}").as_bytes());
        let mut code = 0;
        wait_for("a certain reply to AUTH", || {
            code = self.0.say(&format!("AUTH PLAIN {plain}\r\n")).expect("a reply");
            code != 454
        });
        code
    }

    /// Sends a [`letter`] whose author is its sender. See [`Submitter::send`].
    pub fn send_as(&mut self, sender: &str, to: &str) -> Result<String, String> {
        self.send(sender, to, &letter(sender))
    }

    /// Sends a message without leading dots, again while the node is unsure. Returns its queue id, or the refusal.
    pub fn send(&mut self, sender: &str, to: &str, message: &str) -> Result<String, String> {
        let mut result = Err(String::new());
        wait_for("a certain reply", || {
            result = self.send_once(sender, to, message);
            !result.as_ref().is_err_and(|reply| reply.starts_with("451 4.3.0"))
        });
        result
    }

    fn send_once(&mut self, sender: &str, to: &str, message: &str) -> Result<String, String> {
        let mut envelope = vec!["RSET\r\n".into(), format!("MAIL FROM:<{sender}>\r\n")];
        envelope.extend(to.split(", ").map(|to| format!("RCPT TO:<{to}>\r\n")));
        let data = match self.0.chunk.map(|bytes| message.split_at(bytes.min(message.len()))) {
            Some((first, last)) => {
                [format!("BDAT {}\r\n{first}", first.len()), format!("BDAT {} LAST\r\n{last}", last.len())]
            }
            None => ["DATA\r\n".into(), format!("{message}.\r\n")],
        };
        for step in envelope.iter().chain(&data) {
            let code = self.0.say(step).map_err(|error| error.to_string())?;
            if code >= 400 {
                return Err(format!("{code} {}", self.0.text()));
            }
        }
        Ok(self.0.text().rsplit(' ').next().unwrap_or_default().into())
    }
}
