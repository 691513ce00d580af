//! The demonstration's smarthost: its keys and listeners, and a customer's first signed mail.

use anyhow::{Context, ensure};
use data_encoding::BASE64;
use holdfast_authentication::dkim::key_record;
use holdfast_base::tls::cluster_ca::write_new;
use holdfast_tenancy::dkim_keys::DkimKey;
use serde::Serialize;

use super::name_server::NameServer;
use super::processes::Nodes;
use super::samples::Sample;
use crate::pki::bundle::{FIRST_DKIM_KEY_FILE, WRAPPING_KEY_FILE};
use crate::pki::service_keys;
use crate::testmail::smtp_client::Connection;

/// The service's domain, under which the nodes' names lie.
const DOMAIN: &str = "holdfast.test";

/// Makes the service's keys, publishes its DKIM record, and gives each node a listener for customers.
pub(super) fn offer(nodes: &Nodes, dns: &NameServer) -> anyhow::Result<()> {
    let wrapping = service_keys::keyring()?;
    let first = service_keys::first_dkim_key(DOMAIN, &wrapping)?;
    write_new(&nodes.dir.join(WRAPPING_KEY_FILE), &wrapping, 0o600)?;
    write_new(&nodes.dir.join(FIRST_DKIM_KEY_FILE), &first, 0o600)?;
    let key: DkimKey = serde_json::from_str(&first)?;
    let spf = (format!("_spf.{DOMAIN}"), "v=spf1 ip4:192.0.2.8/29 -all".into());
    dns.publish([(key.record_name(DOMAIN), key_record(&key.public_key)), spf]);
    Ok(nodes.add_sections(&|id| {
        format!(
            "\n[authentication]\ndomain = \"{DOMAIN}\"\nkey_file = \"{WRAPPING_KEY_FILE}\"\n\
             first_key_file = \"{FIRST_DKIM_KEY_FILE}\"\n\n\
             [[smtp.listener]]\nname = \"submission\"\naddress = \"{}\"\ncustomers = true\n",
            nodes.submission(id)
        )
    })?)
}

/// A customer's credential, and the address at which it works. Scripts depend on the serialized names.
#[derive(Serialize)]
pub(super) struct Login {
    pub(super) server: String,
    pub(super) user: String,
    pub(super) password: String,
}

impl Login {
    /// Sends a message as the customer's server would, and returns its queue id.
    pub(super) async fn send(&self, (from, to, content): Sample) -> anyhow::Result<String> {
        let mut connection = Connection::open(&self.server, true).await?;
        let secret = BASE64.encode(format!("\0{}\0{}", self.user, self.password).as_bytes());
        let reply = connection.command(&format!("AUTH PLAIN {secret}")).await?;
        ensure!(reply.code == 235, "the smarthost answered the login with {}", reply.text);
        let reply = connection.send(&from, &[to], content.as_bytes()).await?;
        let id = reply.text.split_once("queued as ").map(|(_, id)| id.to_owned());
        id.with_context(|| format!("the smarthost answered with {}", reply.text))
    }
}
