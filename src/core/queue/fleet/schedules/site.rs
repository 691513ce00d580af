//! One cluster of a scheduled fleet: its queue with checkpoints, and a log to restore it from.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::{LogIndex, StateMachine, Term};

use crate::queue::answer::CommandResult;
use crate::queue::fixture::{Checkpointed, World, restore};
use crate::queue::fleet::{Fingerprint, FleetChange, FleetCommand, FleetTable};
use crate::queue::{Command, Message, MessageId, Queue, feature_level, known_tags};

pub(super) struct Site {
    pub(super) world: World,
    rows: Checkpointed,
    /// Each entry's term, command and body bytes.
    log: Vec<(u64, Command, u32)>,
    /// The index up to which this term's entries are placed.
    pub(super) placed: u64,
    /// The settlements that the leader has seen in this term.
    pub(super) settled: BTreeMap<MessageId, Fingerprint>,
}

impl Site {
    fn empty() -> Site {
        let mut world = World::new();
        let rows = Checkpointed::default();
        world.queue.attach(Arc::new(rows.clone()));
        Site { world, rows, log: Vec::new(), placed: 0, settled: BTreeMap::new() }
    }

    pub(super) fn new(join: FleetCommand) -> Site {
        let mut site = Site::empty();
        site.commit(Command::Allow { level: feature_level::NEWEST, tags: known_tags::all() }, 0);
        assert_eq!(site.commit(Command::Fleet { change: join }, 0), CommandResult::Done);
        site.elect();
        site
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.world.queue
    }

    pub(super) fn fleet(&self) -> &FleetTable {
        self.queue().fleet().expect("it has joined")
    }

    pub(super) fn placed(&self) -> (Term, Option<LogIndex>) {
        (Term(self.world.term), Some(LogIndex(self.placed)))
    }

    /// Returns its messages and copies.
    pub(super) fn rows(&self) -> Vec<Arc<Message>> {
        [self.queue().page(None, 999).read(), self.queue().copy_page(None, 999).read()].concat()
    }

    /// Commits a command, unless the leader refuses it.
    pub(super) fn commit(&mut self, command: Command, body_bytes: u32) -> CommandResult {
        if let Err(refusal) = self.world.queue.admit(&command.encode()) {
            return CommandResult::decode(&refusal.outcome).unwrap();
        }
        let result = self.world.apply_unchecked(&command, body_bytes);
        self.log.push((self.world.term, command, body_bytes));
        for change in self.world.queue.take_fleet_changes().unwrap_or_default() {
            if let FleetChange::Settled(id, fingerprint) = change {
                self.settled.insert(id, fingerprint);
            }
        }
        result
    }

    pub(super) fn change(&mut self, change: FleetCommand) -> CommandResult {
        self.commit(Command::Fleet { change }, 0)
    }

    fn elect(&mut self) {
        self.world.term += 1;
        self.settled.clear();
        self.world.queue.begin_change_feed();
        self.world.queue.begin_fleet_feed();
    }

    /// Writes a checkpoint. After a `restart` from it, a new term begins.
    pub(super) fn checkpoint(&mut self, restart: bool) {
        let delta = self.world.queue.delta();
        self.rows.write(delta.rows, delta.gone);
        self.world.queue.checkpointed();
        if restart {
            let before = (self.rows(), self.queue().holdings(), self.queue().ledger(), self.fleet().clone());
            self.world.queue = Queue::default();
            self.world.queue.attach(Arc::new(self.rows.clone()));
            restore(&mut self.world.queue, &delta.tables);
            assert_eq!(
                before,
                (self.rows(), self.queue().holdings(), self.queue().ledger(), self.fleet().clone())
            );
            self.elect();
        }
        self.world.queue.check();
    }

    /// Returns the cluster as it was after `entries` entries, in a new term.
    pub(super) fn restored(&self, entries: usize) -> Site {
        let mut site = Site::empty();
        site.log = self.log[..entries.clamp(2, self.log.len())].to_vec();
        for (term, command, body_bytes) in &site.log {
            site.world.term = *term;
            site.world.apply_unchecked(command, *body_bytes);
        }
        site.elect();
        site
    }
}
