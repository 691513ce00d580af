//! Memory and disk of the nodes, which must return to their level once the queues are empty.

use std::path::Path;

use super::Finding;
use crate::fleet::Fleet;

/// Growth of memory that the bounded caches of log and index explain.
const CACHES_MIB: u64 = 64;
/// Growth on disk that two spare segments, a sparse one and the index explain.
const SPARE_MIB: u64 = 40;

/// The highest figures among all nodes, in MiB.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Levels {
    pub(super) memory: u64,
    /// A data directory without its journals, which keep a week by design.
    pub(super) disk: u64,
}

fn bytes_in(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|it| it.file_name() != "trace" && it.file_name() != "refusals");
    entries
        .map(|it| {
            it.metadata().map_or(0, |file| if file.is_dir() { bytes_in(&it.path()) } else { file.len() })
        })
        .sum()
}

fn memory_kib(pid: u32) -> Option<u64> {
    std::fs::read_to_string(format!("/proc/{pid}/status"))
        .ok()?
        .split_once("RssAnon:")?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

impl Levels {
    pub(super) fn of(fleet: &Fleet) -> Levels {
        let mut most = Levels::default();
        for (nodes, id) in fleet.names().iter().flat_map(|name| [1, 2, 3].map(|id| (fleet.nodes(name), id))) {
            most.memory = most.memory.max(nodes.pid(id).and_then(memory_kib).unwrap_or(0) >> 10);
            most.disk = most.disk.max(bytes_in(&nodes.data(id)) >> 20);
        }
        most
    }

    /// Compares these levels with the first of the `earlier` ones.
    pub(super) fn check(self, earlier: &[Levels]) -> [Finding; 2] {
        let one = |name: &str, of: fn(&Levels) -> u64, allowed: u64| {
            let first = of(&earlier[0]);
            let most = earlier.iter().map(of).max().unwrap_or(0);
            let last = of(&self);
            let text = format!(
                "{name} of the largest node: {first} MiB after the first fault, {most} at most, {last} at the end ({allowed} more are allowed)"
            );
            Finding { holds: (1..=first + allowed).contains(&last), text }
        };
        [one("memory", |it| it.memory, CACHES_MIB), one("disk", |it| it.disk, SPARE_MIB)]
    }
}
