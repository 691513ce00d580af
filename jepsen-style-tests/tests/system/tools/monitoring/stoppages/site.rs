//! A mail server behind a firewall that tells the nodes apart by their source addresses.

use std::io;
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use jepsen_style_tests::run::customer::{Chunks, Customer};

pub(super) struct Site {
    pub(super) server: Customer,
    pub(super) port: u16,
    /// Greets the nodes that are turned away, and denies each recipient.
    doorman: Customer,
    rule: Arc<Mutex<Rule>>,
}

#[derive(Default)]
struct Rule {
    sources: Vec<IpAddr>,
    /// The address that these sources reach; without one, their connections are closed.
    detour: Option<String>,
    open: Vec<TcpStream>,
}

fn source_of(node: u64) -> IpAddr {
    [127, 0, 0, 10 + node as u8].into()
}

/// Gives the node file `text` of node `id` a source address of its own.
pub(super) fn bind_to_source(id: u64, text: &str) -> String {
    text.replace("[delivery]\n", &format!("[delivery]\nbind = [\"{}\"]\n", source_of(id)))
}

impl Site {
    pub(super) fn start() -> Site {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let site = Site { server: Customer::start(), port, doorman: Customer::start(), rule: Arc::default() };
        site.doorman.set_refusal("RCPT", Some("550 5.7.1 Relay access denied"));
        let server = site.server.address().to_owned();
        let rule = site.rule.clone();
        std::thread::spawn(move || {
            while let Ok((outside, from)) = listener.accept() {
                let mut rule = rule.lock().unwrap();
                let target =
                    if rule.sources.contains(&from.ip()) { rule.detour.as_ref() } else { Some(&server) };
                let Some(Ok(inside)) = target.map(TcpStream::connect) else { continue };
                rule.open.push(outside.try_clone().unwrap());
                for (from, to) in [(&outside, &inside), (&inside, &outside)] {
                    let mut from = from.try_clone().unwrap();
                    let mut to = to.try_clone().unwrap();
                    std::thread::spawn(move || {
                        drop((io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)))
                    });
                }
            }
        });
        site
    }

    /// Admits all nodes but these, and ends the open connections.
    pub(super) fn block(&self, nodes: &[u64]) {
        self.set_rule(nodes, None);
    }

    /// As [`Site::block`], but these nodes get as far as RCPT.
    pub(super) fn turn_away(&self, nodes: &[u64]) {
        self.set_rule(nodes, Some(self.doorman.address().into()));
    }

    /// Sets the reply to the recipients of nodes that are turned away.
    pub(super) fn deny_with(&self, reply: &str) {
        self.doorman.set_refusal("RCPT", Some(reply));
    }

    /// Has the nodes that are turned away get as far as DATA.
    pub(super) fn deny_late(&self) {
        self.doorman.set_chunks(Chunks::NotOffered);
        self.doorman.set_refusal("RCPT", None);
        self.doorman.set_refusal("DATA", Some("554 5.7.1 Client host rejected"));
    }

    fn set_rule(&self, nodes: &[u64], detour: Option<String>) {
        let mut rule = self.rule.lock().unwrap();
        rule.sources = nodes.iter().copied().map(source_of).collect();
        rule.detour = detour;
        for stream in rule.open.drain(..).filter(|_| !nodes.is_empty()) {
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}
