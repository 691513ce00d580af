//! The customers' mail: one message for each connection, at all nodes, never sent twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::checkers::history::Window;
use crate::fleet::Fleet;
use crate::panel::filter::{STRANGER, letter};
use crate::panel::smarthost::{self, Login};
use crate::peers::odd_scanner::{GTUBE, SUSPICIOUS};
use crate::run::record::Record;
use crate::run::sender::Client;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) enum Kind {
    Synced,
    Bouncing,
    Rejected,
    Outgoing,
    Clean,
    Suspicious,
    Spam,
    Restricted,
}

/// An alias of `ann@clinic.example`.
pub(super) const ALIAS: &str = "a.lee@clinic.example";

/// A mailbox that is full during each fault.
pub(super) const FULL: &str = "full@acme.example";

/// Each kind with the index of its customer, and its recipient.
pub(super) const KINDS: [(Kind, usize, &str); 8] = [
    (Kind::Synced, 0, "ann@acme.example"),
    (Kind::Bouncing, 0, "bounce@acme.example"),
    (Kind::Rejected, 0, FULL),
    (Kind::Outgoing, 0, "ann@far.example"),
    (Kind::Clean, 1, "ann@clinic.example"),
    (Kind::Suspicious, 1, ALIAS),
    (Kind::Spam, 1, "ann@clinic.example"),
    (Kind::Restricted, 2, "ann@defence.example"),
];

/// A message, and what its sender saw.
#[derive(Debug, serde::Serialize)]
pub(super) struct Letter {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) customer: usize,
    pub(super) node: u64,
    pub(super) has_tls: bool,
    /// The run's milliseconds at the last reply.
    pub(super) at: u64,
    /// The last reply's code, or 0 if the connection failed.
    pub(super) code: u16,
    pub(super) reply: String,
    pub(super) was_sent_whole: bool,
}

impl Letter {
    /// Returns the queue id of an acknowledged message.
    pub(super) fn id(&self) -> Option<&str> {
        self.reply.rsplit(' ').next().filter(|_| self.code == 250)
    }

    /// True if its sender cannot know whether it was queued.
    pub(super) fn is_uncertain(&self) -> bool {
        self.code == 0 && self.was_sent_whole
    }

    /// True if a fault struck its datacenter within five seconds, or had struck it.
    pub(super) fn was_struck(&self, window: &Window) -> bool {
        window.fault.nodes.contains(&self.node) && window.overlaps(self.at, self.at + 5_000)
    }

    pub(super) fn label(&self) -> String {
        format!("{} ({:?}, at {} ms, {} {})", self.name, self.kind, self.at, self.code, self.reply)
    }

    fn send(&mut self, to: &str, [mx, submission]: &[String; 2], login: &Login) -> std::io::Result<()> {
        let name = &self.name;
        let is_outgoing = self.kind == Kind::Outgoing;
        let connect = if self.has_tls { Client::connect_encrypted } else { Client::connect };
        let mut client = connect(self.node, if is_outgoing { submission } else { mx })?;
        let from = if is_outgoing { "ann@acme.example".into() } else { format!("{name}@far.example") };
        let words = match self.kind {
            Kind::Suspicious => SUSPICIOUS,
            Kind::Spam => GTUBE,
            _ => "Your results are ready.",
        };
        let text =
            letter(to, "Results", &format!("{words}\r\ncanary-{name}-line-000001-")).replace(STRANGER, &from);
        let plain = data_encoding::BASE64.encode(format!("\0{}\0{}", login.user, login.password).as_bytes());
        let steps = [
            format!("AUTH PLAIN {plain}"),
            format!("MAIL FROM:<{from}>"),
            format!("RCPT TO:<{to}>"),
            "DATA".into(),
            text + ".",
        ];
        for step in &steps[usize::from(!is_outgoing)..] {
            self.was_sent_whole = step.ends_with("\n.");
            let code = client.say(&format!("{step}\r\n"))?;
            if code >= 400 || self.was_sent_whole {
                self.code = code;
                self.reply = client.text().into();
                break;
            }
        }
        Ok(())
    }
}

/// One sender for each node.
pub(super) struct Traffic(Arc<AtomicBool>, Vec<JoinHandle<Vec<Letter>>>);

impl Traffic {
    /// Sends up to `rate` messages a second in all. Only Defence always gets its mail by TLS.
    pub(super) fn start(fleet: &Fleet, login: &Login, rate: u64, record: &Record) -> Traffic {
        let stop = Arc::<AtomicBool>::default();
        let mut senders = Vec::new();
        let pause_ms = 1_000 * fleet.addresses().len() as u64 / rate;
        for (name, id) in fleet.names().iter().flat_map(|name| [1, 2, 3].map(|id| (name, id))) {
            let nodes = fleet.nodes(name);
            let node = fleet.number(name, id);
            let addresses = [nodes.smtp(id), format!("{}:2587", smarthost::host(nodes, id))];
            let stop = stop.clone();
            let login = login.clone();
            let record = record.clone();
            senders.push(std::thread::spawn(move || {
                let one = |count: usize| {
                    std::thread::sleep(Duration::from_millis(pause_ms + node));
                    let name = format!("letter{node}x{count}");
                    let (kind, customer, to) = KINDS[count % KINDS.len()];
                    let has_tls =
                        matches!(kind, Kind::Outgoing | Kind::Restricted) || !count.is_multiple_of(3);
                    let mut letter = Letter {
                        name,
                        kind,
                        customer,
                        node,
                        has_tls,
                        at: 0,
                        code: 0,
                        reply: String::new(),
                        was_sent_whole: false,
                    };
                    drop(letter.send(to, &addresses, &login));
                    Letter { at: record.now(), ..letter }
                };
                (node as usize..).take_while(|_| !stop.load(Ordering::SeqCst)).map(one).collect()
            }));
        }
        Traffic(stop, senders)
    }

    pub(super) fn stop(self) -> Vec<Letter> {
        self.0.store(true, Ordering::SeqCst);
        self.1.into_iter().flat_map(|sender| sender.join().expect("a sender does not panic")).collect()
    }
}
