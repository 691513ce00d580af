//! Tests that pin the bytes of commands, rows and tables, which every later version must read.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use holdfast_cluster::LogIndex;

use super::checkpoint;
use super::command::Command;
use super::config_change::ConfigChange;
use super::departure::Departure;
use super::ledger::Ledger;
use super::message::{
    ClusterTime, Envelope, Extensions, Hold, Message, MessageId, Recipient, RecipientState, Submitter,
    TlsRequest,
};
use super::pieces::{PieceRef, Pieces};
use super::settings::Delimiter;
use super::settings::DomainSettings;
use super::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
use super::tables::RowTables;
use super::tables::audit::{AuditEvent, Stage};
use super::tables::greylist::GreylistKey;
use super::tables::mailboxes::{ListChange, ListEdit};
use super::tables::pauses::RoutePause;
use super::tables::revocations::Revocation;
use super::tables::routes::{
    Protocol, RouteChange, RouteEntries, RouteEntry, RouteLimits, TlsMin, TlsPolicy,
};
use super::tables::small_tables::SmallTables;
use super::tables::sts_policies::FetchedPolicy;
use super::tagged::{Tag, Tags};
use crate::smtp::address::{Mailbox, ReversePath};
use crate::smtp::dsn_options::{DsnOptions, DsnRecipientOptions, Notify, Ret};

/// Compares an encoding with its line in the golden file.
pub(super) fn assert_golden(name: &str, octets: &[u8]) {
    let golden = include_str!("testdata/golden.txt")
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let hex: String = octets.iter().map(|octet| format!("{octet:02x}")).collect();
    assert_eq!(Some(&hex[..]), golden, "{name}");
}

fn route(pins: Vec<[u8; 32]>) -> DomainSettings {
    let hosts = vec![("mail.example".into(), 25), ("192.0.2.1".into(), 2525)];
    DomainSettings {
        hosts,
        tls: TlsPolicy::Verify,
        tls_min: TlsMin::Tls13,
        lifetime_ms: Some(1_296_000_000),
        pins,
        ..DomainSettings::default()
    }
}

/// A route that takes level 9.
fn limited(pins: Vec<[u8; 32]>) -> DomainSettings {
    let limits = RouteLimits {
        connections: NonZeroU32::new(2),
        messages_per_connection: None,
        messages_per_hour: NonZeroU32::new(3600),
    };
    DomainSettings { greylist: true, limits, ..route(pins) }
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
        delay_reported: [1].into(),
        ..Extensions::default()
    };
    Envelope { extensions, ..message().envelope }
}

/// An envelope that takes level 7.
fn encrypted() -> Envelope {
    let extensions = Extensions { tls: TlsRequest::Encrypted, ..extended().extensions };
    Envelope { extensions, ..message().envelope }
}

/// An envelope that takes the tag of TLS partners.
fn to_partner() -> Envelope {
    let extensions = Extensions { tls: TlsRequest::Partner, ..extended().extensions };
    Envelope { extensions, ..message().envelope }
}

fn pause() -> RoutePause {
    RoutePause { because: "migration".into(), by: "oncall".into(), since_unix_s: 1_790_000_000 }
}

fn new_mail(command: &Command) -> Option<(u8, MessageId)> {
    match command {
        Command::Accept { id, .. } | Command::Piece { id, .. } => Some((command.required_level(), *id)),
        _ => None,
    }
}

#[test]
fn golden_submitters_holds_and_changes_of_the_configuration() {
    let Message { id, mut envelope, size, .. } = message();
    let address = "2001:db8::1".parse().expect("an address");
    envelope.extensions.submitter = Some(Submitter { address, user: Some("printer".into()) });
    let edit = ListEdit { added: vec!["ann".into()], removed: vec!["bob".into()] };
    let change = ConfigChange {
        routes: [("a.example".into(), (LogIndex(300), RouteChange::Set(route(vec![]))))].into(),
        mailboxes: [
            ("a.example".into(), (LogIndex(0), Some(edit))),
            ("b.example".into(), (LogIndex(7), None)),
        ]
        .into(),
        pauses: [("a.example".into(), Some(pause())), ("b.example".into(), None)].into(),
    };
    for (name, command) in [
        ("accept-11", Command::Accept { id, envelope: envelope.clone(), size, pieces: vec![] }),
        ("hold", Command::Hold { recipients: vec![(id, vec![0, 300])], is_held: true }),
        ("configure", Command::Configure { change }),
    ] {
        assert_golden(name, &command.encode());
        assert_eq!(Command::decode(&command.encode()).expect("what was encoded"), command);
        assert_eq!(Command::peek_new_mail(&command.encode()), new_mail(&command));
    }
    envelope.extensions.hold =
        Some(Box::new(Hold { recipients: [0].into(), released_at: Some(ClusterTime(300)) }));
    let held = Message { envelope, ..message() };
    assert_golden("row-11", &held.row());
    assert_eq!(Message::from_row(&held.row()).expect("what was encoded"), held);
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
        status: fate,
        reply: "250 ok".into(),
    });
    let notice =
        Dsn { id: MessageId(id.0 + 1), envelope: Envelope { sender: ReversePath(None), ..envelope.clone() } };
    let late = vec![RecipientOutcome {
        id,
        recipient: 1,
        status: DeliveryStatus::Delayed,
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
        ("settle", Command::Settle { outcomes: outcomes.collect(), dsn: Some(notice) }),
        ("tick", Command::Tick { now: ClusterTime(1 << 40) }),
        ("route-set", change(RouteChange::Set(route(vec![])))),
        ("route-pinned", change(RouteChange::Set(route(vec![[7; 32]])))),
        (
            "route-lmtp",
            change(RouteChange::Set(DomainSettings { protocol: Protocol::Lmtp, ..route(vec![[7; 32]]) })),
        ),
        (
            "route-greylisted",
            change(RouteChange::Set(DomainSettings { greylist: true, ..route(vec![[7; 32]]) })),
        ),
        ("route-limited", change(RouteChange::Set(limited(vec![[7; 32]])))),
        (
            "route-guarded",
            change(RouteChange::Set(DomainSettings { guarded: true, ..limited(vec![[7; 32]]) })),
        ),
        ("route-held", change(RouteChange::Hold)),
        ("route-removed", change(RouteChange::Remove)),
        ("level", Command::Level { level: 3 }),
        ("accept-4", Command::Accept { id, envelope: extended(), size, pieces: vec![] }),
        ("accept-7", Command::Accept { id, envelope: encrypted(), size, pieces: vec![] }),
        ("accept-partner", Command::Accept { id, envelope: to_partner(), size, pieces: vec![] }),
        ("settle-4", Command::Settle { outcomes: late, dsn: None }),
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
        assert_golden(name, &command.encode());
        assert_eq!(Command::decode(&command.encode()).expect("what was encoded"), command);
        assert_eq!(Command::peek_new_mail(&command.encode()), new_mail(&command));
        let is_routine = matches!(
            command,
            Command::Accept { .. } | Command::Piece { .. } | Command::Settle { .. } | Command::Tick { .. }
        );
        assert_eq!(Command::is_routine(&command.encode()), is_routine, "{name}");
    }
}

#[test]
fn golden_rows_and_tables() {
    let message = message();
    assert_golden("row", &message.row());
    assert_eq!(Message::from_row(&message.row()).expect("what was encoded"), message);
    let extended = Message { envelope: extended(), ..message.clone() };
    assert_golden("row-4", &extended.row());
    assert_eq!(Message::from_row(&extended.row()).expect("what was encoded"), extended);
    let encrypted = Message { envelope: encrypted(), ..message.clone() };
    assert_golden("row-7", &encrypted.row());
    assert_eq!(Message::from_row(&encrypted.row()).expect("what was encoded"), encrypted);
    let mut guarded = extended.clone();
    guarded.envelope.extensions.guarded = true;
    assert_golden("row-10", &guarded.row());
    assert_eq!(Message::from_row(&guarded.row()).expect("what was encoded"), guarded);
    let entry = |route| RouteEntry { route, since: ClusterTime(5), made_by: LogIndex(300) };
    let piece = PieceRef { bytes: 70_000, digest: 1 };
    let pieces = Pieces { parts: BTreeMap::from([(0, (LogIndex(300), piece))]), last: ClusterTime(9) };
    let mut tables = SmallTables {
        now: ClusterTime(1 << 40),
        recent_ids: BTreeMap::from([(message.id, Departure::WITHDRAWN), (MessageId(9), Departure::SETTLED)])
            .into(),
        pieces: BTreeMap::from([(MessageId(11), pieces)]),
        ..SmallTables::default()
    };
    let mut routes = RouteEntries::from([("*".into(), entry(None))]);
    for (level, name, route) in [
        (2, "a.example", route(vec![])),
        (3, "b.example", route(vec![[7; 32], [8; 32]])),
        (5, "c.example", DomainSettings { protocol: Protocol::Lmtp, ..route(vec![[7; 32]]) }),
        (6, "d.example", DomainSettings { greylist: true, ..route(vec![]) }),
        (9, "d.example", limited(vec![])),
        (10, "d.example", DomainSettings { guarded: true, ..limited(vec![]) }),
        (11, "a.example", route(vec![])),
        (12, "a.example", route(vec![])),
        (13, "a.example", route(vec![])),
    ] {
        routes.insert(name.into(), entry(Some(route)));
        tables.raised_to = if level == 2 { 0 } else { level };
        match level {
            9 => {
                tables.ledger = Some(Ledger {
                    accepted: 15,
                    handed_off: 4,
                    bounced: 3,
                    removed: 2,
                    withdrawn: 1,
                    ..Ledger::default()
                })
            }
            11 => {
                for (name, pause) in [("a.example", Some(pause())), ("*", Some(pause())), ("*", None)] {
                    tables.pauses.set(name.into(), pause, ClusterTime(300));
                }
            }
            13 => tables.tags = [Tag(1), Tag(1001)].into(),
            _ => {}
        }
        let encoded = checkpoint::encode(&tables, &routes, Default::default());
        assert_golden(&format!("tables-{level}"), &encoded);
        let decoded = checkpoint::decode(&encoded).expect("what was encoded");
        assert_eq!((&decoded.tables, decoded.routes.as_ref()), (&tables, (level < 13).then_some(&routes)));
    }
}

#[test]
fn golden_tagged_fields() {
    let mut message = message();
    message.envelope.extensions.tagged.prefix = b"X-A: b
"
    .into();
    let Message { id, envelope, size, .. } = message.clone();
    let all = DomainSettings { protocol: Protocol::Lmtp, guarded: true, ..limited(vec![[7; 32]]) };
    let change = RouteChange::Set(DomainSettings { subaddress_delimiter: Delimiter::Both, ..all });
    for (name, command) in [
        ("allow", Command::Allow { level: 13, tags: Tags::from([Tag(1), Tag(1001)]) }),
        ("accept-13", Command::Accept { id, envelope, size, pieces: vec![] }),
        (
            "route-tagged",
            Command::Route { domain: "a.example".into(), change: change.clone(), only_if: None },
        ),
    ] {
        assert_golden(name, &command.encode());
        assert_eq!(Command::decode(&command.encode()).expect("what was encoded"), command);
        assert_eq!(Command::peek_new_mail(&command.encode()), new_mail(&command));
    }
    assert_golden("row-13", &message.row());
    assert_eq!(Message::from_row(&message.row()).expect("what was encoded"), message);
    let mut tables = RowTables::default();
    tables.routes.change(LogIndex(300), ClusterTime(5), "a.example".into(), change);
    tables.routes.move_to_rows();
    let (key, row) = tables.snapshot().flat_map(|chunk| chunk.rows).last().expect("a row");
    assert_golden("settings-row", &[&key.to_be_bytes()[..], &row].concat());
    assert_eq!(RowTables::describe_row(&row).as_deref(), Some("the settings of a.example"));
}

#[test]
fn golden_audit_records_and_revocations() {
    let stages = [Stage::Started, Stage::Selected, Stage::Done, Stage::Failed, Stage::Interrupted];
    let events = stages.map(|stage| AuditEvent::example(7, stage)).into();
    let revocation =
        Revocation { name: "support".into(), until_unix_ms: 300, by: "oncall".into(), by_issued_unix_ms: 5 };
    for (name, command, owner) in [
        ("audit", Command::Audit { events }, "audit record 5"),
        ("revoke", Command::Revoke { revocation }, "the revocation of support"),
    ] {
        assert_golden(name, &command.encode());
        assert_eq!(Command::decode(&command.encode()).expect("what was encoded"), command);
        assert_eq!(Command::peek_new_mail(&command.encode()), new_mail(&command));
        let mut tables = RowTables::default();
        tables.apply(LogIndex(1), ClusterTime(0), command);
        let (key, row) = tables.snapshot().flat_map(|chunk| chunk.rows).last().expect("a row");
        assert_golden(&format!("{name}-row"), &[&key.to_be_bytes()[..], &row].concat());
        assert_eq!(RowTables::describe_row(&row).as_deref(), Some(owner));
    }
}
