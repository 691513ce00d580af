//! Pure. What a checkpoint holds beside the messages, and the bytes of both. The first byte is the feature level.

pub(crate) mod checkpointed_map;
pub mod greylist;
pub mod mailboxes;
pub mod sts_policies;

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use holdfast_storage::codec::{decode_large, encode};

use super::command::{Protocol, Route};
use super::feature_level::{self, RouteV2};
use super::message::{ClusterTime, Extensions, Message, MessageId};
use super::state_machine::Pieces;

/// What stands under a domain in the table of routes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteEntry {
    /// The route. `None` if it was removed and mail that waited for it is held.
    pub route: Option<Route>,
    /// Since when it is so.
    pub since: ClusterTime,
    /// The log entry that made it so.
    pub made_by: LogIndex,
}

/// The small tables.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SmallTables {
    /// The feature level to which the cluster was raised; see [`SmallTables::level`].
    pub(crate) raised_to: u8,
    /// Cluster time.
    pub(crate) now: ClusterTime,
    /// Ids that left the queue not long ago; true if withdrawn.
    pub(crate) recent_ids: BTreeMap<MessageId, bool>,
    pub(crate) routes: BTreeMap<String, RouteEntry>,
    pub(crate) pieces: BTreeMap<MessageId, Pieces>,
}

/// A [`RouteEntry`] as it is written; pinned keys stand apart.
#[derive(Encode, Decode)]
struct WrittenEntry {
    route: Option<RouteV2>,
    since: ClusterTime,
    made_by: LogIndex,
}

/// What level 2 has of the tables, in this order: time, window, routes, pieces.
type Level2 =
    (ClusterTime, BTreeMap<MessageId, bool>, BTreeMap<String, WrittenEntry>, BTreeMap<MessageId, Pieces>);
/// Level 3: the same, then the cluster's level and the pinned keys by domain.
type Level3 = (Level2, u8, BTreeMap<String, Vec<[u8; 32]>>);
/// Level 5: the same, then the domains whose hosts speak LMTP.
type Level5 = (Level3, BTreeSet<String>);
/// Level 6: the same, then the domains that want greylisting.
type Level6 = (Level5, BTreeSet<String>);

pub(crate) fn at_level<T: Encode>(level: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![level];
    bytes.extend_from_slice(&encode(value));
    bytes
}

fn of_level(what: &'static str, bytes: &[u8]) -> Result<u8, String> {
    let level = bytes.first().copied().unwrap_or(0);
    match feature_level::is_known(level) {
        true => Ok(level),
        false => Err(format!("{what}: unknown feature level {level}; run the version that wrote it")),
    }
}

/// What stands behind the level.
pub(crate) fn read<T: Decode<()>>(what: &'static str, bytes: &[u8]) -> Result<T, String> {
    decode_large(what, bytes.get(1..).unwrap_or_default()).map_err(|e| e.to_string())
}

impl SmallTables {
    /// The cluster's feature level: what needs a higher one is refused.
    pub(crate) fn level(&self) -> u8 {
        self.raised_to.max(feature_level::OLDEST)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut routes = BTreeMap::new();
        let (mut pins, mut lmtp, mut greylisted) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        for (domain, RouteEntry { route, since, made_by }) in &self.routes {
            if route.as_ref().is_some_and(|route| route.protocol == Protocol::Lmtp) {
                lmtp.insert(domain);
            }
            if route.as_ref().is_some_and(|route| route.greylist) {
                greylisted.insert(domain);
            }
            let split = route.as_ref().map(feature_level::split);
            let (route, own) = split.map_or((None, Vec::new()), |(route, own)| (Some(route), own));
            routes.insert(domain, WrittenEntry { route, since: *since, made_by: *made_by });
            if !own.is_empty() {
                pins.insert(domain, own);
            }
        }
        let level2 = (&self.now, &self.recent_ids, &routes, &self.pieces);
        match self.level() {
            feature_level::OLDEST => at_level(feature_level::OLDEST, &level2),
            // Level 4 changed nothing here: who knows the cluster's level reads it.
            level if level < feature_level::LMTP => at_level(level, &(level2, level, pins)),
            level if level < feature_level::GREYLIST => at_level(level, &((level2, level, pins), lmtp)),
            level => at_level(level, &(((level2, level, pins), lmtp), greylisted)),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<SmallTables, String> {
        const WHAT: &str = "queue tables";
        let none = BTreeSet::new;
        let ((level3, lmtp), greylisted): Level6 = match of_level(WHAT, bytes)? {
            feature_level::OLDEST => (((read::<Level2>(WHAT, bytes)?, 0, BTreeMap::new()), none()), none()),
            level if level < feature_level::LMTP => ((read(WHAT, bytes)?, none()), none()),
            level if level < feature_level::GREYLIST => (read(WHAT, bytes)?, none()),
            _ => read(WHAT, bytes)?,
        };
        let ((now, window, routes, pieces), raised_to, mut pins) = level3;
        let routes = routes.into_iter().map(|(domain, WrittenEntry { route, since, made_by })| {
            let pins = pins.remove(&domain).unwrap_or_default();
            let protocol = if lmtp.contains(&domain) { Protocol::Lmtp } else { Protocol::Smtp };
            let greylist = greylisted.contains(&domain);
            let route = route.map(|route| Route { pins, protocol, greylist, ..route.into() });
            (domain, RouteEntry { route, since, made_by })
        });
        Ok(SmallTables { now, recent_ids: window, routes: routes.collect(), pieces, raised_to })
    }
}

impl Message {
    /// The message as a row of a checkpoint. From [`feature_level::EXTENSIONS`] on, its envelope's extensions stand behind it.
    pub(crate) fn row(&self) -> Vec<u8> {
        match feature_level::of_envelope(&self.envelope) {
            level if level < feature_level::EXTENSIONS => at_level(level, self),
            level => at_level(level, &(self, &self.envelope.extensions)),
        }
    }

    pub(crate) fn from_row(bytes: &[u8]) -> Result<Message, String> {
        if of_level("queue row", bytes)? < feature_level::EXTENSIONS {
            return read("queue row", bytes);
        }
        let (mut message, extensions): (Message, Extensions) = read("queue row", bytes)?;
        message.envelope.extensions = extensions;
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use super::super::command::{
        Command, DeliveryStatus, Dsn, PieceRef, RecipientOutcome, RouteChange, TlsMin, TlsPolicy,
    };
    use super::super::message::{Envelope, Recipient, RecipientState, TlsRequest};
    use super::greylist::GreylistKey;
    use super::mailboxes::ListChange;
    use super::sts_policies::FetchedPolicy;
    use super::*;
    use crate::smtp::address::{Mailbox, ReversePath};
    use crate::smtp::dsn_options::{DsnOptions, DsnRecipientOptions, Notify, Ret};

    /// What stands in a data directory is read by every later version: these octets are never to change.
    fn holds(name: &str, octets: &[u8]) {
        let golden = include_str!("../testdata/golden.txt")
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let hex: String = octets.iter().map(|octet| format!("{octet:02x}")).collect();
        assert_eq!(Some(&hex[..]), golden, "{name}");
    }

    fn route(pins: Vec<[u8; 32]>) -> Route {
        let hosts = vec![("mail.example".into(), 25), ("192.0.2.1".into(), 2525)];
        Route {
            hosts,
            tls: TlsPolicy::Verify,
            tls_min: TlsMin::Tls13,
            lifetime_ms: Some(1_296_000_000),
            pins,
            protocol: Protocol::Smtp,
            greylist: false,
        }
    }

    fn message() -> Message {
        let mailbox = |text| Mailbox::parse(text).expect("an address");
        let recipient = |text, state| Recipient {
            state,
            attempts: 300,
            last_reply: "451 later".into(),
            ..Recipient::new(mailbox(text), false)
        };
        let envelope = Envelope {
            sender: ReversePath(Some(mailbox("Ann@example.org"))),
            recipients: vec![
                recipient("bob@example.com", RecipientState::Pending),
                recipient("eve@example.com", RecipientState::Removed),
            ],
            eight_bit: true,
            arrival_unix_s: 1_790_000_000,
            confidential: true,
            extensions: Extensions::default(),
        };
        let id = MessageId::new(ClusterTime(86_400_000), 3, 5, 7);
        Message {
            id,
            envelope,
            size: 70_000,
            accepted: (300, LogIndex(1 << 33)),
            bodies: vec![LogIndex(8), LogIndex(9)],
        }
    }

    /// An envelope that takes level 4.
    fn extended() -> Envelope {
        let notify = Some(Notify { success: false, failure: true, delay: true });
        let asked = DsnRecipientOptions { notify, orcpt: Some("rfc822;old@example.com".into()) };
        let extensions = Extensions {
            utf8_header: true,
            dsn: DsnOptions { ret: Some(Ret::Headers), envid: Some("Q+2B".into()) },
            recipients: [(1, asked)].into(),
            tls: TlsRequest::Required,
            late: [1].into(),
        };
        Envelope { extensions, ..message().envelope }
    }

    /// An envelope that takes level 7.
    fn encrypted() -> Envelope {
        let extensions = Extensions { tls: TlsRequest::Encrypted, ..extended().extensions };
        Envelope { extensions, ..message().envelope }
    }

    #[test]
    fn golden_commands() {
        let Message { id, envelope, size, .. } = message();
        let piece = PieceRef { bytes: 70_000, digest: 0xdead_beef };
        let fates = [
            DeliveryStatus::Delivered,
            DeliveryStatus::Failed,
            DeliveryStatus::Deferred,
            DeliveryStatus::Expired,
            DeliveryStatus::Removed,
        ];
        let outcomes = (0..).zip(fates).map(|(recipient, fate)| RecipientOutcome {
            id,
            recipient,
            fate,
            reply: "250 ok".into(),
        });
        let notice = Dsn {
            id: MessageId(id.0 + 1),
            envelope: Envelope { sender: ReversePath(None), ..envelope.clone() },
        };
        let late = vec![RecipientOutcome {
            id,
            recipient: 1,
            fate: DeliveryStatus::Delayed,
            reply: "451 later".into(),
        }];
        let change =
            |change| Command::Route { domain: "example.com".into(), change, only_if: Some(LogIndex(300)) };
        let mailboxes =
            |change| Command::Mailboxes { domain: "example.com".into(), change, only_if: LogIndex(300) };
        for (name, command) in [
            ("accept", Command::Accept { id, envelope: envelope.clone(), size, pieces: vec![] }),
            ("accept-of-pieces", Command::Accept { id, envelope, size, pieces: vec![piece, piece] }),
            ("piece", Command::Piece { id, seq: 300, piece }),
            ("withdraw", Command::Withdraw { id }),
            ("settle", Command::Settle { outcomes: outcomes.collect(), notice: Some(notice) }),
            ("tick", Command::Tick { now: ClusterTime(1 << 40) }),
            ("route-set", change(RouteChange::Set(route(vec![])))),
            ("route-pinned", change(RouteChange::Set(route(vec![[7; 32]])))),
            (
                "route-lmtp",
                change(RouteChange::Set(Route { protocol: Protocol::Lmtp, ..route(vec![[7; 32]]) })),
            ),
            ("route-greylisted", change(RouteChange::Set(Route { greylist: true, ..route(vec![[7; 32]]) }))),
            ("route-held", change(RouteChange::Hold)),
            ("route-removed", change(RouteChange::Remove)),
            ("level", Command::Level { level: 3 }),
            ("accept-4", Command::Accept { id, envelope: extended(), size, pieces: vec![] }),
            ("accept-7", Command::Accept { id, envelope: encrypted(), size, pieces: vec![] }),
            ("settle-4", Command::Settle { outcomes: late, notice: None }),
            ("mailboxes-add", mailboxes(ListChange::Add(vec!["ann".into(), String::new()]))),
            ("mailboxes-remove", mailboxes(ListChange::Remove(vec!["ann".into()]))),
            ("mailboxes-enforce", mailboxes(ListChange::Enforce)),
            ("mailboxes-drop", mailboxes(ListChange::Drop)),
            (
                "greylist",
                Command::Greylist {
                    triplets: vec![GreylistKey(1), GreylistKey(1 << 60)],
                    networks: vec![GreylistKey(2)],
                },
            ),
            (
                "policy",
                Command::Policy {
                    fetched: FetchedPolicy {
                        domain: "example.com".into(),
                        id: "20261218".into(),
                        text: "version: STSv1".into(),
                        max_age_ms: 86_400_000,
                        at: ClusterTime(70_000),
                    },
                },
            ),
        ] {
            holds(name, &command.encode());
            assert_eq!(Command::decode(&command.encode()).expect("what was encoded"), command);
        }
    }

    #[test]
    fn golden_rows_and_tables() {
        let message = message();
        holds("row", &message.row());
        assert_eq!(Message::from_row(&message.row()).expect("what was encoded"), message);
        let extended = Message { envelope: extended(), ..message.clone() };
        holds("row-4", &extended.row());
        assert_eq!(Message::from_row(&extended.row()).expect("what was encoded"), extended);
        let encrypted = Message { envelope: encrypted(), ..message.clone() };
        holds("row-7", &encrypted.row());
        assert_eq!(Message::from_row(&encrypted.row()).expect("what was encoded"), encrypted);
        let entry = |route| RouteEntry { route, since: ClusterTime(5), made_by: LogIndex(300) };
        let piece = PieceRef { bytes: 70_000, digest: 1 };
        let pieces = Pieces { parts: BTreeMap::from([(0, (LogIndex(300), piece))]), last: ClusterTime(9) };
        let level2 = SmallTables {
            raised_to: 0,
            now: ClusterTime(1 << 40),
            recent_ids: BTreeMap::from([(message.id, true), (MessageId(9), false)]),
            routes: BTreeMap::from([
                ("a.example".into(), entry(Some(route(vec![])))),
                ("*".into(), entry(None)),
            ]),
            pieces: BTreeMap::from([(MessageId(11), pieces)]),
        };
        let mut level3 = level2.clone();
        level3.raised_to = 3;
        level3.routes.insert("b.example".into(), entry(Some(route(vec![[7; 32], [8; 32]]))));
        let mut level5 = level3.clone();
        level5.raised_to = 5;
        let lmtp = Route { protocol: Protocol::Lmtp, ..route(vec![[7; 32]]) };
        level5.routes.insert("c.example".into(), entry(Some(lmtp)));
        let mut level6 = level5.clone();
        level6.raised_to = 6;
        level6.routes.insert("d.example".into(), entry(Some(Route { greylist: true, ..route(vec![]) })));
        let all = [("tables-2", level2), ("tables-3", level3), ("tables-5", level5), ("tables-6", level6)];
        for (name, tables) in all {
            holds(name, &tables.encode());
            assert_eq!(SmallTables::decode(&tables.encode()).expect("what was encoded"), tables);
        }
    }

    /// P1: what a checkpoint writes at the highest rate of mail is read again: four minutes of ids, at 12,000 messages a second.
    #[test]
    fn p1_a_long_window_is_read_back() {
        let window = (0..3_000_000).map(|n| (MessageId(n), n % 2 == 0)).collect();
        let tables = SmallTables { recent_ids: window, ..SmallTables::default() };
        assert!(SmallTables::decode(&tables.encode()).unwrap() == tables);
    }

    /// Without pinned keys and a raised level the tables are those that level 2 reads; with them they say that it does not.
    #[test]
    fn tables_say_who_can_read_them() {
        let entry = |pins: &[[u8; 32]]| RouteEntry {
            route: Some(Route { hosts: vec![("h".into(), 25)], pins: pins.to_vec(), ..Route::default() }),
            since: ClusterTime(5),
            made_by: LogIndex(7),
        };
        let held = RouteEntry { route: None, ..entry(&[]) };
        let mut tables = SmallTables { now: ClusterTime(9), ..SmallTables::default() };
        tables.routes = BTreeMap::from([("a".into(), entry(&[])), ("b".into(), held)]);
        assert_eq!(tables.encode()[0], feature_level::OLDEST);
        assert!(SmallTables::decode(&tables.encode()).unwrap() == tables);
        tables.raised_to = feature_level::NEWEST;
        tables.routes.insert("c".into(), entry(&[[3; 32], [4; 32]]));
        assert_eq!(tables.encode()[0], feature_level::NEWEST);
        assert!(SmallTables::decode(&tables.encode()).unwrap() == tables);
        let mut newer = tables.encode();
        newer[0] = feature_level::NEWEST + 1;
        assert!(SmallTables::decode(&newer).unwrap_err().contains("run the version that wrote it"));
    }
}
