//! The panel on the nodes of [`crate::kept`], whose ports are fixed.

use std::net::SocketAddr;
use std::sync::OnceLock;

use super::cluster::STAFF_MAY_ROUTE;
use super::cluster::{PEOPLE, Panel};
use super::filter::{STAND_IN, section};
use super::http::{Endpoint, ORIGIN};
use super::smarthost;
use crate::peers::odd_scanner::OddScanner;
use crate::peers::zone_server::ZoneServer;
use crate::run::customer::Customer;
use crate::run::nodes::Nodes;
use crate::tools::secret;

const SERVER_PORT: u16 = 2602;

impl Panel {
    /// Adds `[panel]` to the files of stopped nodes and starts them, with the mail server down.
    pub fn start_archived(nodes: Nodes, dns: ZoneServer) -> Panel {
        Panel::start_archived_with(nodes, dns, str::to_string)
    }

    /// As [`Panel::start_archived`], with listeners for customers.
    pub fn start_archived_smarthost(nodes: Nodes, dns: ZoneServer) -> Panel {
        secret(&nodes.dir().join(smarthost::KEY_FILE), smarthost::WRAPPING_KEY);
        Panel::start_archived_with(nodes, dns, smarthost::node_file)
    }

    /// As [`Panel::start_archived_smarthost`], with a stand-in for rspamd.
    pub fn start_archived_filter(nodes: Nodes, dns: ZoneServer) -> Panel {
        secret(&nodes.dir().join(smarthost::KEY_FILE), smarthost::WRAPPING_KEY);
        OddScanner::start(&nodes.dir().join(STAND_IN), None);
        Panel::start_archived_with(nodes, dns, |text| {
            smarthost::node_file(text) + &section(STAND_IN.as_ref(), "".as_ref())
        })
    }

    /// As [`Panel::start_archived`], with an edit of each node file.
    pub fn start_archived_with(mut nodes: Nodes, dns: ZoneServer, edit: impl Fn(&str) -> String) -> Panel {
        let server = Customer::start_at(&format!("127.0.0.1:{SERVER_PORT}"));
        server.set_down(true);
        dns.set("relay.example", "A", &["127.0.0.1"]);
        let endpoint =
            Endpoint::new((2611..=2613).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect());
        for id in 1..=3 {
            let text = format!(
                "{}\n[panel]\nlisten = \"{}\"\nurl = \"{ORIGIN}\"\nsender = \"panel@{PEOPLE}\"\n{STAFF_MAY_ROUTE}\
                 private_networks = [\"127.0.0.1/32\"]\nextra_ports = [{SERVER_PORT}]\n",
                std::fs::read_to_string(nodes.config(id)).expect("a node file"),
                endpoint.address(id),
            );
            std::fs::write(nodes.config(id), edit(&text)).expect("a scratch file");
            nodes.start(id);
        }
        nodes.wait_accepting();
        nodes.wait_level(10);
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
