//! Holds the fetched rounds, and splits their rows into clear files.
//!
//! The spool is its own cursor: a start replays it, and fetches again whatever is torn off its end.
//! Clear files count only once `state.json` names a later generation. So no row is lost or doubled.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use anyhow::{Context, ensure};
use holdfast_base::sync::lock;
use holdfast_control::operations::log_stores::supply::{self, ActRow, ActsCursor};
use holdfast_events::trace::rows::figures::Figures;
use holdfast_events::trace::rows::follower::Round;
use holdfast_events::trace::rows::row::Sorted;
use holdfast_events::trace::rows::splitter::Splitter;
use holdfast_events::trace::statement::Time;
use serde::{Deserialize, Serialize};

use super::layout::{FORMAT, Layout};
use super::{compressing, disk};

/// Time without a round after which no record waits for one.
const SILENT_MS: u64 = 600_000;

/// A line of the spool, after its CRC-32 and a space.
#[derive(Serialize, Deserialize)]
pub(super) struct Fetched {
    pub(super) round: Round,
    pub(super) acts: Option<(ActsCursor, Vec<ActRow>)>,
}

/// The content of `state.json`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) format: u32,
    pub(super) store: String,
    pub(super) cluster: String,
    pub(super) created_at: Time,
    /// The days before this one were archived from an earlier disk.
    pub(super) first_day: u64,
    /// The owners for whom that day is an earlier one.
    #[serde(default)]
    pub(super) left_out: BTreeMap<String, u64>,
    pub(super) splitter: Splitter,
    pub(super) acts: ActsCursor,
    /// True while the nodes may have more activity than one answer takes.
    #[serde(default)]
    pub(super) lacks_activity: bool,
    /// The customers whose rows are dropped.
    pub(super) destroyed: BTreeSet<String>,
}

impl State {
    /// Returns the time up to which it has the journals and the activity.
    pub(super) fn fetched_until(&self) -> Time {
        if self.lacks_activity {
            self.splitter.until.min(self.acts.activity_until())
        } else {
            self.splitter.until
        }
    }
}

/// One owner's rows of one day in the open generation.
#[derive(Clone, Default)]
pub(super) struct Recent {
    /// The rows of each round, with the time of the newest.
    pub(super) chunks: Vec<(Time, Arc<str>)>,
    pub(super) figures: Figures,
}

pub(super) struct Live {
    /// The open generation.
    pub(super) generation: u64,
    pub(super) state: State,
    recent: BTreeMap<(String, u64), Recent>,
    bytes: u64,
}

impl Live {
    /// Lists an owner's days.
    pub(super) fn recent(&self, owner: &str) -> impl Iterator<Item = (u64, &Recent)> {
        self.recent.range((owner.into(), 0)..=(owner.into(), u64::MAX)).map(|(key, it)| (key.1, it))
    }

    fn sort(&mut self, step: impl FnOnce(&mut State, &mut Sorted)) {
        let mut sorted = Sorted { cluster: Some(self.state.cluster.clone()), ..Sorted::default() };
        step(&mut self.state, &mut sorted);
        for ((owner, day), new) in sorted.days {
            // An owner's id becomes the name of a directory.
            if day >= *self.state.left_out.get(&owner).unwrap_or(&self.state.first_day)
                && !self.state.destroyed.contains(&owner)
                && owner.bytes().all(|it| it.is_ascii_alphanumeric())
            {
                let recent = self.recent.entry((owner, day)).or_default();
                self.bytes += new.rows.len() as u64;
                recent.figures.merge(&new.figures);
                recent.chunks.push((new.newest, String::from_utf8_lossy(&new.rows).into()));
            }
        }
    }

    fn apply(&mut self, Fetched { round, acts }: &Fetched) {
        self.sort(|state, sorted| {
            state.splitter.apply(round, sorted);
            let Some((cursor, rows)) = acts else { return };
            state.acts = cursor.clone();
            state.lacks_activity = supply::is_full(rows);
            for ActRow { owner, time, place, fields } in rows {
                sorted.add(
                    owner,
                    *time,
                    (place.split('/').next().unwrap_or_default(), place),
                    fields.clone(),
                );
            }
        });
    }
}

struct Writer {
    /// The valid length of the spool.
    bytes: u64,
    /// True if a split may have left files of the open generation.
    has_leftovers: bool,
    /// True after a failed split, which may have counted. Nothing is appended until one succeeds.
    must_split: bool,
}

pub(super) struct Spool {
    layout: Layout,
    buffer_bytes: u64,
    /// Held for each change of `live`.
    writer: Mutex<Writer>,
    live: RwLock<Live>,
}

impl Spool {
    /// Opens the spool. `begin` gives the first generation and state of an empty directory.
    pub(super) fn open(
        layout: Layout,
        buffer_bytes: u64,
        begin: impl FnOnce() -> anyhow::Result<(u64, State)>,
    ) -> anyhow::Result<Spool> {
        let path = layout.dir.join("state.json");
        const REMEDY: &str = "move the directory's content away, except archive/; the log archive then begins again from those files and the nodes";
        if !path.exists() {
            ensure!(layout.clear_owners()?.is_empty(), "{} is missing; {REMEDY}", path.display());
            disk::replace(&path, &serde_json::to_vec(&begin()?)?)?;
        }
        let (generation, state): (u64, State) =
            disk::read_json(&path).context(REMEDY)?.context("state.json has vanished")?;
        ensure!(state.format == FORMAT, "{} needs a newer Holdfast", path.display());
        let mut live = Live { generation, state, recent: BTreeMap::new(), bytes: 0 };
        let mut bytes = 0;
        disk::remove(&layout.dir.join(format!("spool/{}", generation - 1)))?;
        let path = layout.dir.join(format!("spool/{generation}"));
        if let Some(mut reader) = disk::optional(&path, File::open(&path))?.map(BufReader::new) {
            let mut line = Vec::new();
            while reader.read_until(b'\n', &mut line)? > 9 && line[..9] == *checksum(&line[9..]).as_bytes() {
                live.apply(&serde_json::from_slice(&line[9..])?);
                bytes += std::mem::take(&mut line).len() as u64;
            }
        }
        Ok(Spool {
            layout,
            buffer_bytes,
            writer: Mutex::new(Writer { bytes, has_leftovers: true, must_split: false }),
            live: RwLock::new(live),
        })
    }

    pub(super) fn live(&self) -> RwLockReadGuard<'_, Live> {
        self.live.read().expect("a panic ends the store")
    }

    fn live_mut(&self) -> RwLockWriteGuard<'_, Live> {
        self.live.write().expect("a panic ends the store")
    }

    /// Makes a round durable, and its rows searchable. After an error it may be given again.
    pub(super) fn append(&self, fetched: &Fetched) -> anyhow::Result<()> {
        let mut writer = lock(&self.writer);
        if writer.must_split || self.live().bytes.max(writer.bytes) >= self.buffer_bytes {
            self.split_with(&mut writer)?;
        }
        let json = serde_json::to_string(fetched)? + "\n";
        let dir = self.layout.dir.join("spool");
        let line = checksum(json.as_bytes()) + &json;
        let path = dir.join(self.live().generation.to_string());
        let file =
            if writer.bytes == 0 { disk::create(&path)? } else { File::options().write(true).open(&path)? };
        let written =
            file.set_len(writer.bytes).and_then(|()| file.write_all_at(line.as_bytes(), writer.bytes));
        written
            .and_then(|()| file.sync_all())
            .and_then(|()| File::open(dir)?.sync_all())
            .with_context(|| path.display().to_string())?;
        writer.bytes += line.len() as u64;
        self.live_mut().apply(fetched);
        Ok(())
    }

    /// Moves all recent rows into clear files, but for those of the `destroyed` customers.
    pub(super) fn split(&self, destroyed: &[String]) -> anyhow::Result<()> {
        let mut writer = lock(&self.writer);
        self.live_mut().state.destroyed.extend(destroyed.iter().cloned());
        self.live_mut().recent.retain(|key, _| !destroyed.contains(&key.0));
        self.split_with(&mut writer)
    }

    fn split_with(&self, writer: &mut Writer) -> anyhow::Result<()> {
        let layout = &self.layout;
        let generation = self.live().generation;
        let state = layout.dir.join("state.json");
        let new = layout.dir.join("state.new");
        let has_counted = writer.must_split
            && disk::read_json::<(u64, serde::de::IgnoredAny)>(&state)?.is_some_and(|it| it.0 > generation);
        writer.must_split = true;
        if !has_counted {
            if std::mem::replace(&mut writer.has_leftovers, true) {
                for owner in layout.clear_owners()? {
                    for part in
                        layout.parts(&owner, u64::MAX)?.iter().filter(|it| it.generation >= generation)
                    {
                        part.remove()?;
                    }
                }
            }
            self.live_mut().sort(|state, sorted| {
                // A lost cluster brings no further round.
                let is_silent = state.splitter.until.0 + SILENT_MS
                    < Time::from(holdfast_base::clock::wall()).0
                    && writer.bytes == 0;
                if is_silent {
                    state.splitter.release(true, sorted);
                }
                state.splitter.sweep(sorted);
            });
            let live = self.live();
            let parts = live.recent.iter().map(|((owner, _), recent)| {
                let newest = recent.chunks.iter().map(|it| it.0).max().unwrap_or_default();
                (layout.part(owner, generation, newest), recent)
            });
            let rows = parts
                .clone()
                .map(|(part, it)| (part.rows, String::from_iter(it.chunks.iter().map(|it| &*it.1))));
            compressing::write_all(&layout.scratch().join("splitting"), rows)?;
            for (part, recent) in parts {
                disk::write(&part.figures(), &serde_json::to_vec(&recent.figures)?)?;
            }
        }
        disk::write(&new, &serde_json::to_vec(&(generation + 1, &self.live().state))?)?;
        disk::commit(&new, &state)?;
        let mut live = self.live_mut();
        live.generation = generation + 1;
        live.recent = BTreeMap::new();
        live.bytes = 0;
        *writer = Writer { bytes: 0, has_leftovers: false, must_split: false };
        disk::remove(&layout.dir.join(format!("spool/{generation}")))
    }
}

fn checksum(json: &[u8]) -> String {
    format!("{:08x} ", crc32fast::hash(json))
}
