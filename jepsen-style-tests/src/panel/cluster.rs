//! Three nodes that serve the panel, with a name server and a mail server of their own.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use super::api::Api;
use super::browser::Browser;
use super::http::{Endpoint, ORIGIN};
use super::mail::Mail;
use super::person::Person;
use crate::peers::zone_server::ZoneServer;
use crate::run::customer::Customer;
use crate::run::nodes::Nodes;
use crate::tools::{free_port, wait_for};

/// The domain of people's addresses. An operator's route leads it to [`Panel::server`].
pub const PEOPLE: &str = "people.example";
/// How long to wait for anything on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
const FEATURE_LEVEL: u64 = 10;

/// A running cluster with the panel.
pub struct Panel {
    /// The nodes.
    pub nodes: Nodes,
    /// The only name server that they ask. `relay.example` is 127.0.0.1.
    pub dns: ZoneServer,
    /// The mail server of all customers, allowed by `private_networks` and `extra_ports`.
    pub server: Customer,
    /// Node 1, for requests without cookies or key.
    pub endpoint: Endpoint,
    pub(super) superuser: OnceLock<Person>,
    pub(super) api: OnceLock<Api>,
}

impl Panel {
    /// Starts the cluster. Customers may name 127.0.0.1 as a relay, but no other loopback address.
    pub fn start() -> Panel {
        Panel::start_with(&|_, text| text)
    }

    /// As [`Panel::start`], after `edit` has changed each node file. Its last section is `[panel]`.
    pub fn start_with(edit: &dyn Fn(u64, String) -> String) -> Panel {
        let (dns, server) = (ZoneServer::start(), Customer::start());
        dns.set("relay.example", "A", &["127.0.0.1"]);
        let endpoint =
            Endpoint::new((0..3).map(|_| SocketAddr::from(([127, 0, 0, 1], free_port()))).collect());
        let nodes = Nodes::start_with(|id, text| {
            let sections: Vec<_> =
                text.split("\n[").filter(|section| !section.starts_with("panel]")).collect();
            let text = format!(
                "{}\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n\n\
                 [panel]\nlisten = \"{}\"\nurl = \"{ORIGIN}\"\nsender = \"panel@{PEOPLE}\"\n\
                 private_networks = [\"127.0.0.1/32\"]\nextra_ports = [{}]\n",
                sections.join("\n["),
                dns.address(),
                endpoint.address(id),
                port_of(&server),
            );
            edit(id, text)
        });
        nodes.wait_level(FEATURE_LEVEL);
        nodes.route(PEOPLE, server.address());
        Panel { nodes, dns, server, endpoint, superuser: OnceLock::new(), api: OnceLock::new() }
    }

    /// The port of [`Panel::server`].
    pub fn server_port(&self) -> u16 {
        port_of(&self.server)
    }

    /// A new browser on node 1, not logged in.
    pub fn browser(&self) -> Browser {
        Browser::new(self.endpoint.clone())
    }

    /// A client of node 1 with this key, or with none if it is empty.
    pub fn api_with(&self, key: &str) -> Api {
        Api::new(self.endpoint.clone(), key)
    }

    /// The mail that has arrived for an address, oldest first. Only its local part is compared.
    pub fn mails(&self, address: &str) -> Vec<Mail> {
        let local = address.split('@').next().unwrap_or_default();
        let taken = self.server.taken().into_iter().filter(|taken| taken.recipient == local);
        taken.map(|taken| Mail::parse(&taken.octets)).collect()
    }

    /// Waits for the mail to an address that has this index, counted from 0.
    pub fn wait_mail(&self, address: &str, index: usize) -> Mail {
        wait_for(&format!("mail to {address}"), PATIENCE, || self.mails(address).len() > index);
        self.mails(address).swap_remove(index)
    }

    /// The mail logs and diagnostics of all nodes.
    pub fn logs(&self) -> String {
        (1..=3).flat_map(|id| [self.nodes.maillog(id), self.nodes.stderr(id)]).collect()
    }
}

fn port_of(server: &Customer) -> u16 {
    server.address().parse::<SocketAddr>().expect("it is bound").port()
}
