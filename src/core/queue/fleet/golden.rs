//! Tests that pin the bytes of a fleet's commands, rows and tables for every later version.

use holdfast_cluster::StateMachine;

use super::{ClusterState, Custody, Fingerprint, FleetCommand, Roster, SharedRow, Stamp, Update};
use crate::queue::answer::CommandResult;
use crate::queue::fixture::{World, envelope, id};
use crate::queue::golden::assert_golden;
use crate::queue::message::ClusterTime;
use crate::queue::pieces::PieceRef;
use crate::queue::settlement::DeliveryStatus;
use crate::queue::{Command, feature_level, known_tags, tagged};

#[test]
fn golden_fleet() {
    let mut roster = Roster::example(&["la", "lv", "ny"]);
    roster.members.get_mut(&0).unwrap().standing.state = ClusterState::Invited;
    let contact = &mut roster.members.get_mut(&1).unwrap().contact;
    contact.authorities = vec![vec![48, 0]];
    contact.nodes = [(1, "lv1.example:2530".into())].into();
    let mut closed = roster.clone();
    closed.close(2, 0, Some(0));
    let row = |n, home| {
        let custody =
            Custody { home, changes: 2, stamp: Stamp { timeline: 300, index: 9 }, ..Custody::default() };
        Box::new(SharedRow { age_ms: 4000, ..SharedRow::accepted(id(n), envelope(2), 9, custody) })
    };
    let mut world = World::new();
    let tags = [1002, 1003].map(tagged::Tag).into();
    world.apply(Command::Allow { level: feature_level::FLEET, tags }, 0);
    let piece = PieceRef { bytes: 9, digest: 1 };
    let fingerprint =
        Fingerprint::of(&row(8, 1).into_message(ClusterTime(0), holdfast_cluster::LogIndex(1), Vec::new()));
    let updates = vec![
        Update::Put { row: row(5, 1), notices: vec![id(6)] },
        Update::Drop { id: id(8), fingerprint, notices: vec![id(6)] },
        Update::DropPieces { id: id(9) },
    ];
    let commands = [
        FleetCommand::Join { own: 0, roster, not_before: ClusterTime(1_000_000) },
        FleetCommand::Piece { id: id(5), seq: 0, piece },
        FleetCommand::Copy { row: row(5, 1), notices: Vec::new(), pieces: vec![piece] },
        FleetCommand::Copy { row: row(6, 2), notices: vec![id(5)], pieces: Vec::new() },
        FleetCommand::Update(updates),
        FleetCommand::Merge(closed),
        FleetCommand::Fence { home: 2, below: 1 },
        FleetCommand::Adopt { ids: vec![id(6)], nonce: 300 },
        FleetCommand::Share { ids: vec![id(6)], nonce: 300 },
        FleetCommand::Forced(true),
        FleetCommand::Alone(false),
        FleetCommand::Forget,
    ];
    let mut log = Vec::new();
    for (change, body_bytes) in commands.into_iter().zip([0, 9, 0, 9].into_iter().chain([0; 8])) {
        let is_routine = matches!(
            change,
            FleetCommand::Piece { .. } | FleetCommand::Copy { .. } | FleetCommand::Update(_)
        );
        let command = Command::Fleet { change };
        assert_eq!(Command::is_routine(&command.encode()), is_routine, "{command:?}");
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        log.extend(command.encode());
        log.extend(world.apply(command, body_bytes).encode());
    }
    log.extend(world.accept(1, 2).encode());
    world.settle(1, 0, DeliveryStatus::Failed, Some(2));
    assert_eq!((world.queue.totals().messages, world.queue.copy_totals().messages), (3, 1));
    let delta = world.queue.delta();
    let rows = delta.rows.iter().filter(|(key, _)| key >> 120 == 0 || key >> 120 == 220);
    let rows = rows.flat_map(|(key, row)| [&key.to_be_bytes()[..], row].concat());
    assert_golden("fleet-15", &[log, rows.collect(), delta.tables].concat());
}

/// Also shows that a closed cluster of a further cell takes no mail, whatever its listener has decided.
#[test]
fn golden_cells() {
    let mut roster = Roster::example(&["la", "la2", "lv2"]);
    roster.members.get_mut(&1).unwrap().standing.state = ClusterState::Invited;
    roster.members.get_mut(&2).unwrap().is_removed = true;
    let join = FleetCommand::Join { own: 1, roster: roster.clone(), not_before: ClusterTime(0) };
    (0..3).for_each(|_| roster.set_state(1, ClusterState::Closed));
    let mut world = World::new();
    let mut log = Vec::new();
    world.apply(Command::Allow { level: feature_level::CELLS - 1, tags: known_tags::all() }, 0);
    assert!(!world.queue.allows(&Command::Fleet { change: join.clone() }));
    world.apply(Command::Allow { level: feature_level::CELLS, tags: known_tags::all() }, 0);
    for (n, change, result) in
        [(1, join, CommandResult::Accepted), (2, FleetCommand::Merge(roster), CommandResult::Withdrawn)]
    {
        let command = Command::Fleet { change };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        log.extend(command.encode());
        world.apply(command, 0);
        assert_eq!(world.accept(n, 1), result);
    }
    assert_golden("cells-26", &log);
}

#[test]
fn golden_watermarks_and_hand_offs() {
    let mut roster = Roster::example(&["la", "lv"]);
    roster.members.get_mut(&0).unwrap().standing.state = ClusterState::Invited;
    let mut world = World::new();
    world.apply(
        Command::Allow { level: feature_level::WATERMARKS, tags: [1002, 1003].map(tagged::Tag).into() },
        0,
    );
    world.apply(
        Command::Fleet { change: FleetCommand::Join { own: 0, roster, not_before: ClusterTime(0) } },
        0,
    );
    world.accept(1, 2);
    let watermarks = Command::Fleet { change: FleetCommand::Watermarks(world.queue.watermarks_to_offer()) };
    let mut log = Vec::new();
    for command in [watermarks, Command::HandOffs { node: 2, open: vec![(id(1), vec![0, 1])] }] {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        log.extend(command.encode());
        log.extend(world.apply(command, 0).encode());
    }
    assert_golden("watermarks-28", &[log, world.queue.delta().tables].concat());
}
