//! The names of the store's files. A *generation* is the rounds between two splits.
//!
//! | path | where | content |
//! | --- | --- | --- |
//! | `state.json`, `spool/GENERATION` | store | the last split, and the rounds since |
//! | `clear/OWNER/DATE/GENERATION-MS.jsonl.zst`, `.json` | store | rows up to `MS`; their figures |
//! | the same with `GENERATION-MS-FIRST` | store | the joined parts from the generation `FIRST` on |
//! | `scratch/` | store | such files while they are made; a start removes it |
//! | `outbox/` | store | a manifest's files on their way |
//! | `OWNER/DATE.STORE.GENERATION.jsonl.zst.age` | archive | the day's new parts up to that one |
//! | `summaries/STORE/OWNER/DATE.GENERATION.json` | both | an archive's digest and figures |
//! | `keys/STORE/OWNER.age`, `.pub` | both | the key, encrypted to the superusers; its public half |
//! | `manifests/STORE/NUMBER.json` | both | archives that were added or deleted |

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_control::operations::log_stores::protocol::{ArchiveFile, ManifestHead};
use holdfast_events::trace::rows::figures::Figures;
use holdfast_events::trace::statement::Time;
use serde::{Deserialize, Serialize};

use super::disk;

/// The format of `state.json`, the spool and manifests.
pub(super) const FORMAT: u32 = 1;

/// A clear file.
#[derive(Clone)]
pub(super) struct Part {
    /// The first of its generations, and the last.
    pub(super) first: u64,
    pub(super) generation: u64,
    pub(super) newest: Time,
    pub(super) rows: PathBuf,
}

impl Part {
    pub(super) fn figures(&self) -> PathBuf {
        self.rows.with_extension("").with_extension("json")
    }

    pub(super) fn is_joined(&self) -> bool {
        self.first < self.generation
    }

    /// True if one of the archives in `sealed`, which are in order, has its rows.
    pub(super) fn is_in(&self, sealed: &[Sealed]) -> bool {
        let date = self.newest.date();
        let of_day =
            sealed[sealed.partition_point(|it| it.date < date)..].iter().take_while(|it| it.date == date);
        of_day.map(|it| it.generation).max() >= Some(self.generation)
    }

    pub(super) fn remove(&self) -> anyhow::Result<()> {
        disk::remove(&self.figures()).and(disk::remove(&self.rows))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) archive: ArchiveFile,
    pub(super) figures: Figures,
}

/// The name of an archive.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Sealed {
    pub(super) owner: String,
    pub(super) date: String,
    pub(super) generation: u64,
}

impl Sealed {
    pub(super) fn day(&self) -> u64 {
        Time::parse_day(&self.date).unwrap_or_default()
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    pub(super) number: u64,
    /// The digest of the manifest before it.
    pub(super) previous: String,
    pub(super) made_at: Time,
    /// The open generation, and the first day that is not wholly archived. A new disk goes on from them.
    pub(super) generation: u64,
    pub(super) open_day: u64,
    /// The owners whose days could not be archived, each with the day that it has in place of `open_day`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) left_out: BTreeMap<String, u64>,
    pub(super) added: Vec<ArchiveFile>,
    pub(super) deleted: Vec<Sealed>,
    /// The customers whose keys were destroyed.
    pub(super) destroyed: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Layout {
    pub(super) dir: PathBuf,
    pub(super) store: String,
}

impl Layout {
    /// Returns the relative path of this store's `keys`, `summaries` or `manifests`.
    pub(super) fn own(&self, kind: &str) -> String {
        format!("{kind}/{}", self.store)
    }

    pub(super) fn archive(&self, it: &Sealed) -> String {
        format!("{}/{}.{}.{}.jsonl.zst.age", it.owner, it.date, self.store, it.generation)
    }

    pub(super) fn summaries(&self, owner: &str) -> String {
        format!("{}/{owner}", self.own("summaries"))
    }

    pub(super) fn summary(&self, it: &Sealed) -> String {
        format!("{}/{}.{}.json", self.summaries(&it.owner), it.date, it.generation)
    }

    /// Returns the file with the newest day whose archive was deleted.
    pub(super) fn deleted_through(&self, owner: &str) -> PathBuf {
        self.dir.join(self.summaries(owner)).join("deleted")
    }

    /// Returns the wrapped key and its public half.
    pub(super) fn keys(&self, owner: &str) -> [String; 2] {
        ["age", "pub"].map(|ending| format!("{}/{owner}.{ending}", self.own("keys")))
    }

    pub(super) fn manifest(&self, number: u64) -> String {
        format!("{}/{number:08}.json", self.own("manifests"))
    }

    pub(super) fn scratch(&self) -> PathBuf {
        self.dir.join("scratch")
    }

    pub(super) fn clear(&self, owner: &str) -> PathBuf {
        self.dir.join("clear").join(owner)
    }

    pub(super) fn clear_day(&self, owner: &str, day: u64) -> PathBuf {
        self.clear(owner).join(Time::of_day(day).date())
    }

    pub(super) fn part(&self, owner: &str, generation: u64, newest: Time) -> Part {
        self.part_from(owner, generation, generation, newest)
    }

    /// Returns the part that has all rows of `run`, which are some of one day in their order.
    pub(super) fn joined(&self, owner: &str, run: &[Part]) -> Part {
        let newest = run.iter().map(|it| it.newest).max().unwrap_or_default();
        self.part_from(owner, run[0].first, run[run.len() - 1].generation, newest)
    }

    fn part_from(&self, owner: &str, first: u64, generation: u64, newest: Time) -> Part {
        let from = if first < generation { format!("-{first}") } else { String::new() };
        let name = format!("{generation:08}-{}{from}.jsonl.zst", newest.0);
        Part { first, generation, newest, rows: self.clear_day(owner, newest.day()).join(name) }
    }

    pub(super) fn clear_owners(&self) -> anyhow::Result<Vec<String>> {
        disk::names(&self.clear(""))
    }

    /// Lists an owner's parts by day and generation, without those from the `open` generation on.
    pub(super) fn parts(&self, owner: &str, open: u64) -> anyhow::Result<Vec<Part>> {
        Ok(self.parts_and_hidden(owner, open)?.0)
    }

    /// Lists the same, and then the parts whose rows are in a joined one.
    pub(super) fn parts_and_hidden(&self, owner: &str, open: u64) -> anyhow::Result<(Vec<Part>, Vec<Part>)> {
        let mut parts = Vec::new();
        let mut hidden = Vec::new();
        let dir = self.clear(owner);
        let parse = |name: &String| {
            let mut numbers = name.strip_suffix(".jsonl.zst")?.splitn(3, '-').map(|it| it.parse().ok());
            let generation = numbers.next()??;
            let ms = numbers.next()??;
            Some(self.part_from(owner, numbers.next().unwrap_or(Some(generation))?, generation, Time(ms)))
        };
        for date in disk::names(&dir)? {
            let names = disk::names(&dir.join(date))?;
            let day = Vec::from_iter(names.iter().filter_map(parse).filter(|it| it.generation < open));
            let joined =
                Vec::from_iter(day.iter().filter(|it| it.is_joined()).map(|it| it.first..=it.generation));
            for part in day {
                let is_hidden = !part.is_joined() && joined.iter().any(|it| it.contains(&part.generation));
                if is_hidden { &mut hidden } else { &mut parts }.push(part);
            }
        }
        Ok((parts, hidden))
    }

    /// Lists an owner's archives by day.
    pub(super) fn sealed(&self, owner: &str) -> anyhow::Result<Vec<Sealed>> {
        let parse = |name: &String| {
            let (date, generation) = name.strip_suffix(".json")?.split_once('.')?;
            Time::parse_day(date).and(Some(Sealed {
                owner: owner.into(),
                date: date.into(),
                generation: generation.parse().ok()?,
            }))
        };
        Ok(disk::names(&self.dir.join(self.summaries(owner)))?.iter().filter_map(parse).collect())
    }

    /// Lists those parts that none of the archives in `sealed` has.
    pub(super) fn unsealed(&self, owner: &str, open: u64, sealed: &[Sealed]) -> anyhow::Result<Vec<Part>> {
        let mut parts = self.parts(owner, open)?;
        parts.retain(|it| !it.is_in(sealed));
        Ok(parts)
    }

    pub(super) fn read_summary(&self, it: &Sealed) -> anyhow::Result<Summary> {
        disk::read_json(&self.dir.join(self.summary(it)))?.context("an archive has just expired")
    }

    /// Reads the newest manifest below `root`.
    pub(super) fn head(&self, root: &Path) -> anyhow::Result<(ManifestHead, Manifest)> {
        let names = disk::names(&root.join(self.own("manifests")))?;
        let Some(number) = names.iter().filter_map(|it| it.strip_suffix(".json")?.parse().ok()).max() else {
            return Ok(Default::default());
        };
        let path = root.join(self.manifest(number));
        Ok((
            ManifestHead { number, sha256: disk::sha256(std::fs::File::open(&path)?)? },
            disk::read_json(&path)?.unwrap_or_default(),
        ))
    }
}
