//! Three nodes that serve the panel, with a name server and a mail server of their own.

use std::net::SocketAddr;
use std::sync::OnceLock;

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
/// The first level with the log, notices and counts.
pub const ACCOUNTS_LEVEL: u64 = 18;
/// The first level with directories and single sign-on.
pub const DIRECTORIES_LEVEL: u64 = 19;
/// The first level with partitions of the records, and a packed history.
pub const PARTITIONS_LEVEL: u64 = 23;
/// The first level with packed lists of senders.
pub const PACKED_SENDERS_LEVEL: u64 = 24;
/// The first level that keeps rejected mail.
pub const REJECTIONS_LEVEL: u64 = 29;
const FEATURE_LEVEL: u64 = 10;

/// A running cluster with the panel.
pub struct Panel {
    /// The nodes.
    pub nodes: Nodes,
    /// The only name server that they ask. `relay.example` is 127.0.0.1.
    pub dns: ZoneServer,
    /// The mail server of all customers, allowed by `private_networks` and `extra_ports`.
    pub server: Customer,
    /// A further mail server, whose mail [`Panel::mails`] also finds.
    pub outside: Option<Customer>,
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
        let surroundings = Surroundings::start(3);
        let nodes = Nodes::start_with(|id, text| edit(id, surroundings.node_file(id, &text)));
        nodes.wait_level(FEATURE_LEVEL);
        nodes.route(PEOPLE, surroundings.server.address());
        surroundings.around(nodes)
    }

    /// Adds the panel to the file of the node that [`Panel::endpoint`] knows by `number`.
    pub(crate) fn node_file(&self, number: u64, text: &str) -> String {
        node_file(text, &self.dns, &self.server, self.endpoint.address(number))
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
        let taken = [&self.server]
            .into_iter()
            .chain(&self.outside)
            .flat_map(Customer::taken)
            .filter(|taken| taken.recipient == local);
        taken.map(|taken| Mail::parse(&taken.octets)).collect()
    }

    /// Waits for the mail to an address that has this index, counted from 0.
    pub fn wait_mail(&self, address: &str, index: usize) -> Mail {
        wait_for(&format!("mail to {address}"), || self.mails(address).len() > index);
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

/// What a panel needs before its nodes start.
pub(crate) struct Surroundings {
    dns: ZoneServer,
    server: Customer,
    endpoint: Endpoint,
}

impl Surroundings {
    /// Starts both servers, and finds ports for `count` nodes.
    pub(crate) fn start(count: usize) -> Surroundings {
        let dns = ZoneServer::start();
        let server = Customer::start();
        dns.set("relay.example", "A", &["127.0.0.1"]);
        let addresses = (0..count).map(|_| SocketAddr::from(([127, 0, 0, 1], free_port())));
        Surroundings { dns, server, endpoint: Endpoint::new(addresses.collect()) }
    }

    /// Adds the panel to the file of the node with this number.
    pub(crate) fn node_file(&self, number: u64, text: &str) -> String {
        node_file(text, &self.dns, &self.server, self.endpoint.address(number))
    }

    /// The panel of `nodes`, whose files come from [`Surroundings::node_file`].
    pub(crate) fn around(self, nodes: Nodes) -> Panel {
        let Surroundings { dns, server, endpoint } = self;
        Panel {
            nodes,
            dns,
            server,
            outside: None,
            endpoint,
            superuser: OnceLock::new(),
            api: OnceLock::new(),
        }
    }
}

/// The line of `[panel]` under which the staff's key can set up the tests' customers.
pub const STAFF_MAY_ROUTE: &str = "routing_needs_consent = false\n";

fn node_file(text: &str, dns: &ZoneServer, server: &Customer, listen: SocketAddr) -> String {
    let sections: Vec<_> = text.split("\n[").filter(|section| !section.starts_with("panel]")).collect();
    format!(
        "{}\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n\n\
         [panel]\nlisten = \"{listen}\"\nurl = \"{ORIGIN}\"\nsender = \"panel@{PEOPLE}\"\n{STAFF_MAY_ROUTE}\
         private_networks = [\"127.0.0.1/32\"]\nextra_ports = [{}]\n",
        sections.join("\n["),
        dns.address(),
        port_of(server),
    )
}
