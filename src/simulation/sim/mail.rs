//! The ledger of messages sent, replies and deliveries. It checks at each 250 that two disks hold
//! the message. Messages derive from their number, so their bytes need not be kept.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use holdfast_cluster::LogIndex;
use holdfast_control::operations::error::OperationError;
use holdfast_core::queue::quarantine::ItemId;
use holdfast_storage::disk::sim::SimDisk;

use super::chance::Chance;
use super::datacenters::Datacenters;
use super::hold::Hold;
use super::relay::{NODES, place_of};
use super::restores::Restores;
use super::sites::is_refused;
use super::succession::Succession;

/// Stands in each message at the beginning, at the end and every so many lines, each time with another number behind it: which message, and
/// which of its marks.
pub const MARK: &str = "HFCANARY-";
/// Lines from one mark to the next.
const LINES: u64 = 256;
/// Lines of a long message: some 700 KB, which come in three pieces.
const LONG: u64 = 20_000;
/// So often one piece of it ends and another begins.
const BOUNDARIES: u64 = 2;
/// A message has fewer marks than this.
const MARKS_MAX: u64 = 1 << 16;

/// Most hand-offs of one connection that a fault of a node or its disk repeats (P4).
const REPEATED_MAX: usize = 2;

/// The message whose mark has this number.
pub fn marked(mark: u64) -> u64 {
    mark / MARKS_MAX
}

/// Whether a mark is the one in its message's header.
pub fn is_first(mark: u64) -> bool {
    mark.is_multiple_of(MARKS_MAX)
}

/// Whether a message comes in several pieces.
pub fn is_long(number: u64) -> bool {
    lines_of(&mut Chance(number)) == LONG
}

/// Octets of a message, more or less.
pub fn size_of(number: u64) -> u64 {
    lines_of(&mut Chance(number)) * 35
}

/// The numbers of a message's marks.
fn marks_of(number: u64) -> std::ops::Range<u64> {
    let first = number * MARKS_MAX;
    first..first + 2 + lines_of(&mut Chance(number)) / LINES
}

/// What a sender knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    /// The connection was lost before an answer, or it is still waited for.
    Nothing,
    /// 250.
    Accepted,
    /// 4yz or 5yz.
    Refused,
}

/// A message.
#[derive(Debug)]
pub struct Mail {
    pub told: Told,
    /// By recipient: how often it was taken.
    pub taken: BTreeMap<String, u32>,
    /// By recipient: how often the sender was told that it failed.
    pub noticed: BTreeMap<String, u32>,
}

/// A copy that a customer took, and said so.
#[derive(Clone, Debug)]
pub struct Copy {
    pub message: u64,
    pub recipients: Vec<String>,
    /// The leader's term.
    pub term: u64,
}

/// The other end of a customer's connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub node: Option<u64>,
    /// The connection's number among those of all customers.
    pub connection: u64,
    /// When its last final dot came. A slow customer takes the message much later.
    pub dot_at: Duration,
}

/// A change of records, and what its writer was told.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub has_notice: bool,
    pub index: Option<LogIndex>,
    pub error: Option<OperationError>,
}

impl Attempt {
    /// True if the writer knows whether the change took effect.
    pub fn is_answered(&self) -> bool {
        self.index.is_some() || !matches!(self.error, None | Some(OperationError::OutcomeUnknown(_)))
    }
}

/// All messages.
pub struct Ledger {
    pub mails: BTreeMap<u64, Mail>,
    /// Changes of records, each under the number of a message that it may send.
    pub attempts: BTreeMap<u64, Attempt>,
    /// True if the nodes change records.
    pub writes_records: bool,
    /// True if the nodes accept judged mail.
    pub judges_mail: bool,
    /// True if nobody decides about some of it.
    pub forgets_mail: bool,
    /// The message and the rejections of each item that further cells have shown to people, by mailbox and item.
    pub in_further_cells: BTreeMap<(&'static str, ItemId), (u64, u32)>,
    /// How often the server has rejected each released message.
    pub rejections: BTreeMap<u64, u64>,
    /// Quarantined recipients, by message, whom nobody has tried to recover.
    pub undecided: BTreeSet<(u64, String)>,
    /// Customers' outgoing messages, each with its credential. Nodes that start while it is set send some.
    pub outgoing: Option<Vec<(u64, u64)>>,
    /// Messages and recipients, each with the term whose leader has read that it was taken.
    known: BTreeSet<(u64, String, u64)>,
    /// The customers' connections so far.
    pub connections: u64,
    /// By message and recipient: the connection that last handed it off.
    last_peer: BTreeMap<(u64, String), Peer>,
    /// By connection: the messages whose hand-off was repeated.
    pub repeated: BTreeMap<u64, BTreeSet<u64>>,
    /// By message and recipient: the id of the notice that told of it.
    notices: BTreeMap<(u64, String), String>,
    /// True if the clients may not relay, so that their bounces for unknown recipients may fail.
    pub are_clients_strangers: bool,
    /// By message: the id of the bounce that its sender's server refuses.
    refused_bounces: BTreeMap<u64, String>,
    /// What must never be.
    pub wrong: Vec<String>,
    /// Recipients in hand-offs whose reply was withheld on purpose: each may cost a repetition.
    pub ambiguous: u64,
    /// Nothing new is sent, and customers have no whims any more.
    pub is_over: bool,
    /// True if a final dot may take long to reach its customer, and so come after a later leader's.
    pub has_slow_customers: bool,
    /// Who leads and who hands off.
    pub succession: Succession,
    /// Hand-offs that stand still.
    pub hold: Hold,
    /// The time, for all hosts the same.
    pub now: Duration,
    /// Set in a run that puts back old copies of disks.
    pub restores: Option<Restores>,
    /// Set for a fleet.
    pub datacenters: Option<Datacenters>,
    /// The disks of each cluster in a row, with those that were destroyed.
    pub disks: Vec<SimDisk>,
}

impl Ledger {
    pub fn new(disks: Vec<SimDisk>, is_fleet: bool) -> Ledger {
        Ledger {
            in_further_cells: BTreeMap::new(),
            mails: BTreeMap::new(),
            attempts: BTreeMap::new(),
            writes_records: false,
            judges_mail: false,
            forgets_mail: false,
            rejections: BTreeMap::new(),
            undecided: BTreeSet::new(),
            outgoing: None,
            known: BTreeSet::new(),
            connections: 0,
            last_peer: BTreeMap::new(),
            repeated: BTreeMap::new(),
            notices: BTreeMap::new(),
            are_clients_strangers: false,
            refused_bounces: BTreeMap::new(),
            wrong: Vec::new(),
            ambiguous: 0,
            is_over: false,
            has_slow_customers: false,
            succession: Succession::default(),
            hold: Hold::default(),
            now: Duration::ZERO,
            restores: None,
            datacenters: is_fleet.then(Datacenters::default),
            disks,
        }
    }

    /// A new message for some recipients.
    pub fn send(&mut self, recipients: &[String]) -> u64 {
        let number = self.mails.len() as u64 + 1;
        let none: BTreeMap<String, u32> = recipients.iter().map(|r| (r.clone(), 0)).collect();
        self.mails.insert(number, Mail { told: Told::Nothing, taken: none.clone(), noticed: none });
        number
    }

    /// Its sender was answered. At the moment of a 250 it is on two disks, whatever happens next, as long as somebody waits for it.
    pub fn answered(&mut self, number: u64, told: Told) {
        let Some(mail) = self.mails.get_mut(&number) else { return };
        mail.told = told;
        let waits = |r: &String, taken: u32| taken == 0 && mail.noticed[r] == 0;
        let waiting: Vec<&String> =
            mail.taken.iter().filter(|(r, n)| waits(r, **n)).map(|(r, _)| r).collect();
        let is_older_than_restore = self.restores.as_ref().is_some_and(|it| it.was_sent_before(number));
        if told == Told::Accepted && !waiting.is_empty() && !is_older_than_restore {
            let all = marks_of(number);
            let least = match waiting.iter().all(|r| is_refused(r)) {
                // Only a notice may be left, which has the message's header.
                true => 1,
                // Where one piece ends and the next begins a mark may stand in both, and is not found.
                false if is_long(number) => all.end - all.start - BOUNDARIES,
                false => all.end - all.start,
            };
            let has_all = |disk: &&SimDisk| disk.marks_within(all.clone()).len() as u64 >= least;
            let copies = self.disks.iter().filter(has_all).count();
            let is_placed = |cluster: &&[SimDisk]| cluster.iter().filter(has_all).count() >= 2;
            let is_shared = self.datacenters.as_ref().is_some_and(|it| self.now > it.alone_until);
            if self.disks.chunks(NODES as usize).filter(is_placed).count() < 1 + usize::from(is_shared) {
                let found: Vec<usize> =
                    self.disks.iter().map(|disk| disk.marks_within(all.clone()).len()).collect();
                self.wrong.push(format!(
                    "message {number} was acknowledged and is on {copies} disks: of {least} marks each has {found:?}"
                ));
            }
        }
    }

    /// A customer has the final dot of a node's, in a term. P4: once a leader knows that a copy was taken, its successor may not, and nobody else.
    pub fn handed_off(&mut self, node: u64, copy: Option<&Copy>) {
        if self.datacenters.is_some() || self.restores.is_some() {
            return;
        }
        if !self.has_slow_customers {
            self.wrong.extend(self.succession.hands_off(node, self.now).err());
        }
        if let Some(Copy { message, recipients, term }) = copy {
            for recipient in recipients {
                if self.known.contains(&(*message, recipient.clone(), *term)) {
                    self.wrong.push(format!(
                        "message {message} is handed off for {recipient} by who knows it was taken"
                    ));
                }
            }
        }
    }

    /// Notes that `peer` has handed off a message for `recipient`, and checks the bounds of P4.
    pub fn handed_off_by(&mut self, peer: Peer, number: u64, recipient: &str) {
        if self.restores.is_some() {
            return;
        }
        if let Some(other) = self.last_peer.insert((number, recipient.into()), peer) {
            let (earlier, later) = if other.dot_at <= peer.dot_at { (other, peer) } else { (peer, other) };
            self.last_peer.insert((number, recipient.into()), later);
            let repeated = self.repeated.entry(earlier.connection).or_default();
            repeated.insert(number);
            if repeated.len() > REPEATED_MAX && self.datacenters.is_none() {
                self.wrong.push(format!("the hand-offs {repeated:?} of one connection were repeated"));
            }
        }
        if let Some((datacenters, node)) = self.datacenters.as_mut().zip(peer.node) {
            self.wrong.extend(datacenters.handed_off((number, recipient), place_of(node), self.now).err());
        }
    }

    /// True if the customers take and answer everything, except what a script has them defer.
    pub fn is_calm(&self) -> bool {
        self.is_over || self.datacenters.is_some()
    }

    /// A leader goes on after a customer told it that it has taken a copy: it has read that.
    pub fn is_read(&mut self, copy: Copy) {
        let Copy { message, recipients, term } = copy;
        self.known.extend(recipients.into_iter().map(|recipient| (message, recipient, term)));
    }

    /// A customer has taken a message for recipients; `octets` are what it got.
    pub fn taken(&mut self, recipients: &[String], octets: &[u8]) {
        let Some((number, mail)) = number_of(octets).and_then(|n| Some((n, self.mails.get_mut(&n)?))) else {
            self.wrong.push(format!("a message that nobody sent came for {recipients:?}"));
            return;
        };
        if !octets.ends_with(octets_of(number).as_bytes()) {
            self.wrong.push(format!("message {number} came altered"));
        }
        for recipient in recipients {
            if is_refused(recipient) || self.undecided.contains(&(number, recipient.clone())) {
                self.wrong.push(format!("message {number} was taken for {recipient}"));
            }
            match mail.taken.get_mut(recipient) {
                Some(count) => *count += 1,
                None => self.wrong.push(format!("message {number} came for {recipient}")),
            }
        }
    }

    /// True for the mail that a route keeps if it is rejected: neither a customer's outgoing mail,
    /// nor the service's own.
    pub fn is_kept_if_rejected(&self, octets: &[u8]) -> bool {
        let number = number_of(octets);
        let is_outgoing = self.outgoing.iter().flatten().any(|(sent, _)| Some(*sent) == number);
        !is_outgoing && !String::from_utf8_lossy(octets).contains(" with local id ")
    }

    /// True if the senders' server refuses this notice, as it does the first bounce of every third message.
    pub fn refuses_bounce(&mut self, octets: &[u8]) -> bool {
        let text = String::from_utf8_lossy(octets);
        let number = number_of(octets)
            .filter(|it| it.is_multiple_of(3) && is_bounce(&text) && !self.are_clients_strangers);
        let id = message_id(&text);
        number.is_some_and(|number| *self.refused_bounces.entry(number).or_insert(id.clone()) == id)
    }

    /// A notice has come back to the sender of message `number`.
    pub fn noticed(&mut self, number: u64, octets: &[u8]) {
        let text = String::from_utf8_lossy(octets);
        let Some(mail) = self.mails.get_mut(&number) else {
            self.wrong.push(format!("a notice about message {number}, which nobody sent"));
            return;
        };
        let about = text.lines().filter_map(|line| line.strip_prefix("Final-Recipient: rfc822; "));
        let about: Vec<&str> = about.map(str::trim).collect();
        if about.is_empty() {
            self.wrong.push(format!("what came to the sender of message {number} is no notice"));
        }
        if !is_bounce(&text) {
            return;
        }
        let own = message_id(&text);
        for recipient in about {
            match mail.noticed.get_mut(recipient) {
                Some(count) if is_refused(recipient) || self.hold.has_refused(number) => *count += 1,
                Some(_) => self
                    .wrong
                    .push(format!("a notice about {recipient} of message {number}, whom nobody refused")),
                None => self.wrong.push(format!("a notice about {recipient} of message {number}")),
            }
            let known = self.notices.entry((number, recipient.to_string())).or_insert_with(|| own.clone());
            // An heir bounces again what its home had not told it, and so does a restored node.
            if *known != own && self.datacenters.is_none() && self.restores.is_none() {
                self.wrong
                    .push(format!("two notices, {known} and {own}, about {recipient} of message {number}"));
            }
        }
    }
}

fn is_bounce(notice: &str) -> bool {
    notice.contains("\r\nAction: failed\r\n")
}

fn message_id(text: &str) -> String {
    text.lines().find_map(|line| line.strip_prefix("Message-ID: ")).unwrap_or("none").into()
}

/// The message that these octets carry.
pub fn number_of(octets: &[u8]) -> Option<u64> {
    let text = String::from_utf8_lossy(octets);
    let digits = text.split(MARK).nth(1)?.get(..16)?;
    Some(marked(u64::from_str_radix(digits, 16).ok()?))
}

/// 16 hexadecimal digits.
fn push_digits(text: &mut String, number: u64) {
    write!(text, "{number:016x}").expect("a string grows");
}

fn lines_of(chance: &mut Chance) -> u64 {
    match chance.below(40) {
        0 => LONG,
        1..4 => 2_000,
        _ => 2 + chance.below(200),
    }
}

/// The octets of a message.
pub fn octets_of(number: u64) -> String {
    let mut chance = Chance(number);
    let lines = lines_of(&mut chance);
    let mut marks = marks_of(number);
    let mut mark = |text: &mut String| {
        text.push_str(MARK);
        push_digits(text, marks.next().expect("as many as there are"));
        text.push_str("\r\n");
    };
    // All that a second notice has of a message are a few fields, and the subject is one of them.
    let mut text = format!("From: s{number}@senders.test\r\nSubject: ");
    mark(&mut text);
    text.push_str("\r\n");
    for line in 1..=lines {
        text.push('.');
        push_digits(&mut text, chance.next());
        push_digits(&mut text, chance.next());
        text.push_str("\r\n");
        if line.is_multiple_of(LINES) {
            mark(&mut text);
        }
    }
    mark(&mut text);
    text
}
