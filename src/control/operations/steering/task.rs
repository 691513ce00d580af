//! The turn that each steering node takes every second: it reads the notes, and may decide.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use holdfast_base::background::{BackgroundJob, IDLE_PAUSE, RunsOn};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::config::fleet::FleetSection;
use holdfast_base::sync::lock;
use holdfast_cluster::ClusterReport;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};
use holdfast_relay::receive::not_accepting::Listed;

use super::listing::{Identity, Step};
use super::note::{Beacon, NOTE, NodeFacts, Note};
use super::outlook::{HeardNote, Sites};
use super::state::{Kept, State};
use crate::operations::context::Operations;
use crate::operations::node_status::NodeStatus;

const TURN_INTERVAL: Duration = Duration::from_secs(1);
/// Age from which a cluster's note no longer counts.
const SILENT_AFTER: Duration = Duration::from_secs(5);
/// Most time that one step accounts for. A longer pause proves no health.
const STEP_MAX: Duration = Duration::from_secs(2);
/// Time for a node that has just begun to steer, or was cut off, to hear the others, before it may decide.
const LISTEN_FOR: Duration = Duration::from_secs(2);
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

impl Operations {
    /// Starts the jobs of steering. They are idle outside a fleet, and without the settings.
    pub(crate) async fn steer(self: &Arc<Self>) {
        let steering = self.steering.clone();
        let note = move |reader| {
            steering.note_for(reader).and_then(|it| serde_json::to_vec(&it).ok()).unwrap_or_default()
        };
        self.fleet().add_note(NOTE, Box::new(note));
        let kept = self.steering.load().await;
        self.steering.state().kept = kept;
        let background = &self.background;
        let jobs = FuturesUnordered::from_iter([
            background.restarting("steering", RunsOn::Node, self, |it, _| it.take_turns()),
            background.restarting("steering_record", RunsOn::Node, self, Self::save_steering),
            background.restarting("steering_probes", RunsOn::Leader, self, Self::run_probes),
            background.restarting("steering_dns", RunsOn::Node, self, Self::publish_own),
            background.restarting("steering_heir_dns", RunsOn::Node, self, Self::publish_as_heir),
        ]);
        // One task runs them all, so that none sees the state amid another's step.
        tokio::spawn(background.guard("steering", Box::pin(jobs.collect::<()>())));
    }

    /// Returns the node file's `[fleet]` and the fleet's table, if this node steers.
    pub(super) fn steered(&self) -> Option<(FleetSection, FleetTable)> {
        let facts = self.facts.get();
        let settings = facts.config.as_ref().map(|it| &it.fleet).filter(|it| it.is_steered())?;
        let table = lock(&self.queue).fleet().filter(|it| !it.own_member().is_removed).cloned();
        Some((settings.clone(), table?))
    }

    /// Returns `pause` on a leader that steers, and else the pause of an idle job.
    pub(super) fn steering_pause(&self, pause: Duration) -> Duration {
        let is_steered = self.facts.get().config.as_ref().is_some_and(|it| it.fleet.is_steered());
        if is_steered && self.cluster.leading().is_some() { pause } else { IDLE_PAUSE }
    }

    async fn take_turns(self: Arc<Self>) {
        let mut began = clock::now();
        let mut last = clock::now();
        loop {
            let next = self.background.deadline(TURN_INTERVAL);
            if let Some((settings, table)) = self.steered() {
                let report = self.cluster.shared_report().await;
                let now = clock::now();
                let elapsed = (now >= began + LISTEN_FOR).then(|| STEP_MAX.min(now - last));
                self.take_turn(&settings, &table, &report, elapsed).await;
                last = now;
                // Links return one by one, and the first may make a living cluster seem silent.
                if table.shares() && self.steering.state().outlook.is_isolated() {
                    began = now;
                }
            } else {
                let mut state = self.steering.state();
                state.is_on = false;
                state.beacon = None;
                began = clock::now();
                self.readiness.listed.set(Listed::Off);
            }
            tokio::time::sleep_until(next.into()).await;
        }
    }

    /// Takes one turn. It may decide if the time since the last is given as `elapsed`.
    async fn take_turn(
        &self,
        settings: &FleetSection,
        table: &FleetTable,
        report: &ClusterReport,
        elapsed: Option<Duration>,
    ) {
        let mut facts = self.own_facts(settings, report).await;
        let own_id = self.cluster.id();
        let is_leader = self.cluster.leading().is_some() && !report.stale;
        let beacon = |id: u64| NodeStatus::of_member(report, id)?.steering.map(|it| *it);
        let mut notes = self.notes_of_others();
        let from_leader = report.leader.filter(|_| !is_leader).and_then(|leader| beacon(leader)?.note);
        notes.extend(from_leader.map(|note| (table.own, clock::now(), note)));
        let mut nodes =
            BTreeMap::from_iter(report.nodes.keys().map(|id| (*id, beacon(*id).map(|it| it.facts))));

        let mut state = self.steering.state();
        facts.identity.keys = state.keys.clone();
        facts.identity.next_keys = state.next_keys.clone();
        nodes.insert(own_id, Some(facts.clone()));
        let before = state.kept.listing.addresses();
        take_in(&mut state, table, notes);
        let note = is_leader.then(|| lead(&mut state, settings, table, nodes, elapsed));
        let listed = state.kept.listing.addresses();
        let is_listed = settings.public.iter().any(|address| listed.contains(address));
        self.readiness.listed.set(match state.current_listing() {
            Some(_) if is_listed => Listed::Yes,
            Some(_) if !listed.is_empty() => Listed::No,
            _ => Listed::Undecided,
        });
        state.beacon = Some((clock::now(), Beacon { facts, note }));
        drop(state);
        if is_leader && listed != before {
            let addresses = Vec::from_iter(listed.iter().map(ToString::to_string)).join(" ");
            tracing::info!(addresses, "fleet: listed");
        }
    }

    /// Returns the notes in the other clusters' last reports, each with the time of its report.
    fn notes_of_others(&self) -> Vec<(ClusterNumber, Instant, Note)> {
        let heard = self.fleet().heard().into_iter();
        let notes = heard.filter_map(|(number, it)| {
            Some((number, it.at, serde_json::from_slice(it.report.notes.get(NOTE)?).ok()?))
        });
        notes.collect()
    }

    async fn own_facts(&self, settings: &FleetSection, report: &ClusterReport) -> NodeFacts {
        let status = NodeStatus::of_member(report, self.cluster.id()).unwrap_or_default();
        let addresses =
            settings.public.iter().map(|ip| SocketAddr::new(*ip, settings.public_port.get())).collect();
        NodeFacts {
            identity: Identity { addresses, ..Identity::default() },
            load_percent: self.load_percent().await,
            is_impaired: status.is_impaired(),
            defers_mail: status.filter.is_some_and(|it| it.defers_mail),
            why_not: self.readiness.why_not().map(String::from),
            unix_s: clock::unix_s(),
        }
    }

    /// Returns the highest share in use of sessions, receive memory, `messages_max` and disk.
    async fn load_percent(&self) -> u8 {
        let data_dir = self.facts.get().config.as_ref().map(|Config { node, .. }| node.data_dir.clone());
        let disk =
            holdfast_cluster::blocking(move || rustix::fs::statvfs(data_dir?).ok()).await.ok().flatten();
        let disk = disk.map(|it| (it.f_blocks.saturating_sub(it.f_bfree), it.f_bavail));
        let messages = {
            let queue = lock(&self.queue);
            queue.waiting_rows()
        };
        let sessions = &self.readiness.sessions;
        let intake = &self.readiness.intake;
        let counts = [
            (sessions.sessions(), sessions.max()),
            intake.memory_in_use(),
            (messages, self.delivery.config().settings.messages_max),
        ];
        let all = counts.map(|(used, most)| (used as u64, most as u64)).into_iter();
        let all = all.chain(disk.map(|(used, free)| (used, used + free)));
        all.filter_map(|(used, most)| (used * 100).checked_div(most)).max().unwrap_or(0).min(100) as u8
    }

    async fn save_steering(self: Arc<Self>, job: BackgroundJob) {
        let mut has_failed = false;
        loop {
            job.rest(SAVE_INTERVAL).await;
            if !self.steering.state().is_on {
                continue;
            }
            let failure = self.steering.save().await.err();
            if let Some(why) = failure.as_ref().filter(|_| !has_failed) {
                tracing::warn!("fleet: this node cannot keep its record of availability: {why}");
            }
            has_failed = failure.is_some();
            if let Some(why) = failure {
                job.fail(&why);
            }
        }
    }
}

/// Keeps the recent notes, the listing with the highest serial, and all records.
fn take_in(state: &mut State, table: &FleetTable, notes: Vec<(ClusterNumber, Instant, Note)>) {
    let now = clock::now();
    if state.kept.fleet != table.roster.id {
        state.kept = Kept { fleet: table.roster.id, ..Kept::default() };
    }
    state.outlook.1 = Sites::of(table);
    for (number, at, note) in notes {
        let at_unix_s = clock::unix_s().saturating_sub(now.saturating_duration_since(at).as_secs());
        state.heard_at.insert(number, at);
        state.outlook.0.insert(number, HeardNote { note, at_unix_s });
    }
    let is_present = |number: &ClusterNumber| table.roster.present().any(|(it, _)| it == *number);
    state.heard_at.retain(|number, at| now < *at + SILENT_AFTER && is_present(number));
    state.outlook.0.retain(|number, _| state.heard_at.contains_key(number));
    if !state.outlook.0.is_empty() {
        state.clock_correction_s = state.outlook.clock_correction_s();
    }
    let now_unix_s = state.unix_s();
    for HeardNote { note, .. } in state.outlook.0.values() {
        state.kept.record.merge(&note.record, now_unix_s);
        if note.listing.serial > state.kept.listing.serial {
            state.kept.listing = note.listing.clone();
            state.advanced_at = Some(now);
        }
    }
    state.is_on = true;
}

/// Makes the leader's note. Takes a step first if this cluster decides.
fn lead(
    state: &mut State,
    settings: &FleetSection,
    table: &FleetTable,
    nodes: BTreeMap<u64, Option<NodeFacts>>,
    elapsed: Option<Duration>,
) -> Note {
    let others = state.outlook.0.iter().filter(|(number, _)| **number != table.own);
    let hears = BTreeMap::from_iter(others.map(|(number, it)| (*number, it.note.can_decide)));
    // A cluster that hears no other datacenter is probably the one that is cut off.
    let can_decide = elapsed.is_some() && (!state.outlook.is_isolated() || !table.shares());
    let server = state.server.clone().filter(|_| settings.dns.is_some());
    let mut note = Note { nodes, can_decide, hears, probes: state.probes.clone(), server, ..Note::default() };
    state.heard_at.insert(table.own, clock::now());
    state.outlook.0.insert(table.own, HeardNote { note: note.clone(), at_unix_s: clock::unix_s() });
    state.decides = state.outlook.decider() == Some(table.own);
    if let Some(elapsed) = elapsed.filter(|_| state.decides) {
        let tlsa = settings.dns.as_ref().filter(|dns| dns.tlsa);
        let step = Step {
            elapsed_ms: elapsed.as_millis() as u64,
            witnesses: state.outlook.0.len() as u64,
            clusters: &state.outlook.views(&table.roster, &state.kept.listing),
            published_keys: &state.outlook.published_keys(),
            key_lead_ms: tlsa.map_or(0, |dns| 2 * dns.ttl.ms()),
        };
        state.kept.listing.step(&step);
        state.advanced_at = Some(clock::now());
    }
    note.listing = state.kept.listing.clone();
    note.record = state.kept.record.tail();
    note
}
