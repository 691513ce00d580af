//! A node's memory of steering, and the file in which it outlasts a stop of the whole fleet.
//!
//! A node that has no current list answers `/listed` as it does `/ready`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::pem_file;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_fleet::Reader;
use serde::{Deserialize, Serialize};

use super::availability::{Availability, Record};
use super::listing::Listing;
use super::note::{Beacon, Note, Probed, Server};
use super::outlook::{Outlook, SteeringLine};

const FILE: &str = "steering.json";
const FILE_MODE: u32 = 0o600;
/// Time without a step after which a listing may be outdated. The next decider begins sooner.
const STALE_AFTER: Duration = Duration::from_secs(15);
/// Age from which a beacon is withheld, so that a stuck task looks like a silent node.
const BEACON_AGE_MAX: Duration = Duration::from_secs(4);

/// The content of the file. The field names are part of its format.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Kept {
    /// The id of the fleet.
    pub(super) fleet: u64,
    pub(super) listing: Listing,
    pub(super) record: Record,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) kept: Kept,
    /// True while this node steers.
    pub(super) is_on: bool,
    /// True if this cluster chooses the listing.
    pub(super) decides: bool,
    /// When the listing last advanced.
    pub(super) advanced_at: Option<Instant>,
    /// When each note in `outlook` was heard.
    pub(super) heard_at: BTreeMap<ClusterNumber, Instant>,
    pub(super) outlook: Outlook,
    /// Seconds to add to this node's clock.
    pub(super) clock_correction_s: i64,
    pub(super) beacon: Option<(Instant, Beacon)>,
    /// On the leader: its probes and its name server.
    pub(super) probes: BTreeMap<SocketAddr, Probed>,
    pub(super) server: Option<Server>,
    /// The keys that the SMTP listeners serve, and those that wait for their TLSA records.
    pub(super) keys: BTreeSet<String>,
    pub(super) next_keys: BTreeSet<String>,
}

impl State {
    /// Returns the listing, unless nobody has renewed it lately.
    pub(super) fn current_listing(&self) -> Option<&Listing> {
        self.advanced_at.filter(|at| clock::now() < *at + STALE_AFTER).map(|_| &self.kept.listing)
    }

    /// True if the listing has advanced within `age`. That of an isolated cluster stands still.
    pub(super) fn has_advanced_within(&self, age: Duration) -> bool {
        self.advanced_at.is_some_and(|at| clock::now() < at + age)
    }

    /// Returns the time that most nodes have.
    pub(super) fn unix_s(&self) -> u64 {
        clock::unix_s().saturating_add_signed(self.clock_correction_s)
    }
}

/// This node's part in steering.
pub struct Steering {
    file: PathBuf,
    state: Mutex<State>,
}

impl Steering {
    /// Makes the idle part of a node that has this data directory.
    pub fn new(data_dir: &Path) -> Steering {
        Steering { file: data_dir.join(FILE), state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Returns this node's part of its status; `None` unless it steers.
    pub fn beacon(&self) -> Option<Beacon> {
        let state = self.state();
        state.beacon.as_ref().filter(|(at, _)| clock::now() < *at + BEACON_AGE_MAX).map(|(_, it)| it.clone())
    }

    /// Returns a leader's note. Other cells get the listing only from the cluster that chooses it.
    pub(super) fn note_for(&self, reader: Reader) -> Option<Note> {
        let state = self.state();
        let note =
            state.beacon.as_ref().filter(|(at, _)| clock::now() < *at + BEACON_AGE_MAX)?.1.note.as_ref()?;
        let listing = if reader == Reader::OwnCell || state.decides {
            note.listing.clone()
        } else {
            Listing::default()
        };
        let Note { nodes, can_decide, hears, probes, server, listing: _, record } = note;
        Some(Note {
            nodes: nodes.clone(),
            can_decide: *can_decide,
            hears: hears.clone(),
            probes: probes.clone(),
            server: server.clone(),
            listing,
            record: record.clone(),
        })
    }

    /// Describes a cluster. The line is empty unless this node steers.
    pub fn line(&self, cluster: ClusterNumber) -> SteeringLine {
        let state = self.state();
        if state.is_on { state.outlook.line(cluster, &state.kept.listing) } else { SteeringLine::default() }
    }

    /// Sums up the last `span_s`; `None` unless this node steers.
    pub fn availability(&self, span_s: u64) -> Option<Availability> {
        let state = self.state();
        state.is_on.then(|| state.kept.record.summary(span_s, state.unix_s()))
    }

    /// Offers the keys in the SMTP certificates' files. Returns true if they may be served from now on.
    ///
    /// With `needs_records`, a new key waits until its TLSA record has reached all resolvers.
    pub fn offer_keys(&self, keys: BTreeSet<String>, needs_records: bool) -> bool {
        let mut state = self.state();
        let new = &keys - &state.keys;
        let must_wait =
            needs_records && state.is_on && !new.iter().all(|key| state.kept.listing.is_known(key));
        (state.keys, state.next_keys) =
            if must_wait { (state.keys.clone(), new) } else { (keys, BTreeSet::new()) };
        !must_wait
    }

    /// True if keys have waited for their records, and need no longer.
    pub fn are_keys_due(&self) -> bool {
        let state = self.state();
        let is_due = |key: &String| !state.is_on || state.kept.listing.is_known(key);
        !state.next_keys.is_empty() && state.next_keys.iter().all(is_due)
    }

    /// Reads the file. One that is missing or damaged counts as empty: the other nodes have copies.
    pub(super) async fn load(&self) -> Kept {
        let file = self.file.clone();
        let read = move || serde_json::from_str(&pem_file::read(&file).ok()?).ok();
        holdfast_cluster::blocking(read).await.ok().flatten().unwrap_or_default()
    }

    pub(super) async fn save(&self) -> Result<(), String> {
        let file = self.file.clone();
        let kept = self.state().kept.clone();
        let write = move || pem_file::replace(&file, &serde_json::to_string(&kept)?, FILE_MODE);
        let written = holdfast_cluster::blocking(write).await.map_err(|_| "the node is stopping")?;
        written.map_err(|why| format!("{why:#}"))
    }
}
