//! Tests of tagged fields in the state machine: when they are allowed, and that they are kept.

use std::sync::Arc;

use holdfast_cluster::{LogIndex, LogPosition, StateMachine, Term};

use super::answer::CommandResult;
use super::config_change::ConfigChange;
use super::content::Content;
use super::fixture::{Checkpointed, World, envelope, id, read, restore};
use super::record_change::{RecordsCommand, RouteWrite};
use super::settings::Delimiter;
use super::tables::mailboxes::{ListChange, MailboxLookup};
use super::tables::routes::RouteChange;
use super::tagged::{Tag, Tags};
use super::{Command, DomainSettings, Queue, feature_level, known_tags};
use crate::smtp::address::Mailbox;

fn allow(tags: Tags) -> Command {
    Command::Allow { level: feature_level::TAGS, tags }
}

fn set(subaddress_delimiter: Delimiter) -> RouteChange {
    RouteChange::Set(DomainSettings { subaddress_delimiter, ..DomainSettings::default() })
}

fn route(domain: &str, change: RouteChange) -> Command {
    Command::Route { domain: domain.into(), change, only_if: None }
}

fn accept_with_prefix(n: u16) -> Command {
    let mut envelope = envelope(1);
    envelope.extensions.tagged.prefix = b"X-A: b\r\n".into();
    Command::Accept { id: id(n), envelope, size: 4, pieces: Vec::new() }
}

/// Returns each kind of command that can carry a tag, with ids from `n` on.
fn tagged_commands(n: u16) -> [Command; 4] {
    let (seen, writes, mailboxes) = Default::default();
    let write = RouteWrite { domain: "b.example".into(), change: set(Delimiter::Both), only_if: None };
    let records = RecordsCommand { id: id(n + 1), seen, writes, route: Some(write), mailboxes, notice: None };
    let routes = [("c.example".into(), (LogIndex(0), set(Delimiter::Both)))].into();
    [
        accept_with_prefix(n),
        route("a.example", set(Delimiter::Both)),
        Command::Records { change: records.into() },
        Command::Configure { change: ConfigChange { routes, ..ConfigChange::default() } },
    ]
}

#[test]
fn p1_a_tag_is_refused_until_all_members_know_it() {
    let mut world = World::new();
    for (n, raise) in [(10, Command::Level { level: 12 }), (20, allow((1..=9).map(Tag).collect()))] {
        world.apply(raise, 0);
        for command in tagged_commands(n) {
            assert!(world.queue.admit(&command.encode()).is_err(), "{command:?}");
            assert_eq!(world.apply(command, 0), CommandResult::LevelTooLow);
        }
    }
    assert_eq!(world.apply(route("plain.example", set(Delimiter::Plus)), 0), CommandResult::Done);
    world.apply(allow(known_tags::all()), 0);
    for command in tagged_commands(30) {
        assert!(world.queue.admit(&command.encode()).is_ok(), "{command:?}");
        let body_bytes = command.envelope().map_or(0, |_| 4);
        world.apply(command, body_bytes);
    }
    assert_eq!((world.queue.routes().len(), world.queue.totals().messages), (4, 1));
}

#[test]
fn p1_an_unknown_tag_is_never_admitted_and_stops_the_node() {
    let mut queue = Queue::default();
    let at = LogPosition { term: Term(1), index: LogIndex(1) };
    queue.apply(at, &allow(known_tags::all()).encode(), 0).unwrap();
    let renumbered = |command: Command, tag: &[u8]| {
        let mut bytes = command.encode();
        let start = bytes.windows(tag.len()).rposition(|it| it == tag).unwrap();
        bytes[start + 1] = 200;
        bytes
    };
    for newer in [
        allow([Tag(999)].into()).encode(),
        renumbered(route("a.example", set(Delimiter::Both)), &[1, 10, 1, 2]),
        renumbered(accept_with_prefix(1), &[251, 0xe9, 3]),
    ] {
        assert!(queue.admit(&newer).is_err());
        assert!(queue.apply(at, &newer, 0).is_err());
    }
}

#[test]
fn p1_routes_survive_their_move_into_rows() {
    let mut world = World::new();
    let rows = Checkpointed::default();
    world.queue.attach(Arc::new(rows.clone()));
    for command in [
        Command::Level { level: 12 },
        route("a.example", set(Delimiter::Plus)),
        route("*", RouteChange::Hold),
        allow(known_tags::all()),
        route("b.example", set(Delimiter::Hyphen)),
        route("a.example", RouteChange::Remove),
    ] {
        assert_eq!(world.apply(command, 0), CommandResult::Done);
        let snapshot = world.queue.snapshot();
        let received = Checkpointed::default();
        received.write(read(snapshot.chunks).0, Vec::new());
        let delta = world.queue.delta();
        rows.write(delta.rows, delta.gone);
        // The restarted node goes on, so it must also move the routes that it only loaded.
        for (rows, tables) in [(received, snapshot.tables), (rows.clone(), delta.tables)] {
            let mut queue = Queue::default();
            queue.attach(Arc::new(rows));
            restore(&mut queue, &tables);
            assert_eq!((queue.routes(), queue.tags()), (world.queue.routes(), world.queue.tags()));
            world.queue = queue;
        }
    }
    assert!(world.queue.delta().rows.is_empty(), "unchanged routes are not written again");
}

#[test]
fn the_prefix_leaves_first_and_counts_in_the_size() {
    let mut world = World::new();
    world.apply(allow(known_tags::all()), 0);
    world.apply(accept_with_prefix(1), 4);
    let message = world.queue.message(id(1)).unwrap();
    let parts: Result<Vec<_>, _> = Content::of(&message, &[0]).parts(|_| Ok("body".into())).collect();
    assert_eq!((parts.unwrap().concat(), Content::of(&message, &[0]).size()), (b"X-A: b\r\nbody".into(), 12));
}

#[test]
fn a_subaddress_ends_at_the_first_delimiter_of_its_domain() {
    let mut world = World::new();
    world.apply(allow(known_tags::all()), 0);
    for change in [ListChange::Add(vec!["ann".into(), "front-desk".into()]), ListChange::Enforce] {
        let only_if = world.queue.list_version("a.example");
        world.apply(Command::Mailboxes { domain: "a.example".into(), change, only_if }, 0);
    }
    let names = ["ann", "front-desk", "ann+x", "ann-x", "ann-x+y", "front-desk+x", "-ann", "bob-x"];
    for (delimiter, accepted) in [
        (Delimiter::Plus, "ann front-desk ann+x front-desk+x"),
        (Delimiter::Hyphen, "ann front-desk ann-x ann-x+y"),
        (Delimiter::Both, "ann front-desk ann+x ann-x ann-x+y"),
    ] {
        world.apply(route(".example", set(delimiter)), 0);
        let lookup =
            |name| world.queue.lookup_mailbox(&Mailbox::parse(&format!("{name}@a.example")).unwrap());
        let found = names.into_iter().filter(|name| lookup(*name) == MailboxLookup::Found);
        assert_eq!(Vec::from_iter(found).join(" "), accepted, "{delimiter:?}");
    }
}
