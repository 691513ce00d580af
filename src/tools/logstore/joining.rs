//! Joins the small parts of each archived day, so that a customer keeps two files a day.
//!
//! A joined part hides those that it was made of. They are deleted an hour later, when no search
//! reads them.
//!
//! A customer thus needs about 200 inodes for its clear days. Each archived day needs one more, or
//! three if the archive is on the same disk. A version below feature level 24 cannot read joined
//! parts, so a store must not be downgraded to one.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_events::trace::rows::figures::Figures;

use super::compressing::are_whole;
use super::disk;
use super::layout::Part;
use super::store::{Store, first_clear_day, now};

/// Most bytes of a joined part. A search reads a part whole.
const PART_BYTES_MAX: u64 = 2 << 20;
/// One pass takes at most one of this many parts of the free space, because its rows are there twice for an hour.
const FREE_PARTS: u64 = 4;

/// Divides `parts` into the runs that are worth joining.
fn runs(parts: &[Part], bytes_of: impl Fn(&Part) -> u64) -> Vec<&[Part]> {
    let mut sum = None;
    let belongs = |last: &Part, next: &Part| {
        let bytes = sum.unwrap_or_else(|| bytes_of(last)) + bytes_of(next);
        let may_join = last.newest.day() == next.newest.day() && !last.is_joined() && !next.is_joined();
        sum = (may_join && bytes <= PART_BYTES_MAX).then_some(bytes);
        sum.is_some()
    };
    parts.chunk_by(belongs).filter(|run| run.len() > 1).collect()
}

/// False if a part is damaged, which would make the later ones unreadable too. Its archive reports that.
fn is_sound(run: &[Part]) -> bool {
    run.iter().all(|it| matches!(disk::read_json::<Figures>(&it.figures()), Ok(Some(_))))
        && are_whole(run.iter().map(|it| &it.rows))
}

/// Writes the rows and the figures of `run` to the two `files`. Returns the bytes of the rows.
fn write_joined(run: &[Part], files: &[PathBuf; 2]) -> anyhow::Result<u64> {
    let mut rows = Vec::new();
    let mut figures = Figures::default();
    for part in run {
        rows.extend(fs::read(&part.rows).with_context(|| part.rows.display().to_string())?);
        figures.merge(&disk::read_json(&part.figures())?.context("a part lacks its figures")?);
    }
    disk::write(&files[0], &rows)?;
    disk::write(&files[1], &serde_json::to_vec(&figures)?)?;
    Ok(rows.len() as u64)
}

impl Store {
    /// Deletes the parts that earlier passes have joined, and joins further ones.
    pub(super) fn join_days(&self) -> anyhow::Result<()> {
        let scratch = self.layout.scratch().join("joining");
        disk::remove(&scratch).and_then(|()| disk::sync(&self.layout.dir))?;
        self.join_through(&scratch).and(disk::remove(&scratch))
    }

    fn join_through(&self, scratch: &Path) -> anyhow::Result<()> {
        let layout = &self.layout;
        let open = self.spool.live().generation;
        let mut joined = Vec::new();
        let mut bytes = 0;
        let room = rustix::fs::statvfs(&layout.dir)
            .map(|it| it.f_bavail.saturating_mul(it.f_frsize) / FREE_PARTS)?;
        for owner in layout.clear_owners()? {
            let (mut parts, hidden) = layout.parts_and_hidden(&owner, open)?;
            hidden.iter().try_for_each(Part::remove)?;
            let sealed = layout.sealed(&owner)?;
            parts.retain(|it| it.newest.day() >= first_clear_day(now()) && it.is_in(&sealed));
            for run in runs(&parts, |it| it.rows.metadata().map_or(PART_BYTES_MAX, |it| it.len())) {
                let files = ["rows", "figures"].map(|name| scratch.join(format!("{}.{name}", joined.len())));
                if bytes + PART_BYTES_MAX <= room && is_sound(run) {
                    bytes += write_joined(run, &files)?;
                    joined.push((files, layout.joined(&owner, run)));
                }
            }
        }
        disk::sync(&layout.dir)?;
        joined.iter().try_for_each(|([rows, figures], part)| {
            // Figures without their rows would never be deleted.
            let moved = fs::rename(rows, &part.rows).and_then(|()| fs::rename(figures, part.figures()));
            moved.context(part.rows.display().to_string())
        })
    }
}

#[cfg(test)]
#[test]
fn a_run_ends_with_its_day_at_a_joined_part_and_at_its_size() {
    use holdfast_events::trace::statement::Time;
    let days_and_firsts = [(1, 1), (1, 2), (2, 3), (2, 4), (2, 0), (2, 6), (2, 7), (2, 8), (2, 9), (2, 10)];
    let parts = Vec::from_iter((1..).zip(days_and_firsts).map(|(generation, (day, first))| Part {
        first,
        generation,
        newest: Time::of_day(day),
        rows: PathBuf::new(),
    }));
    let all = runs(&parts, |_| PART_BYTES_MAX / 3);
    let ends = Vec::from_iter(all.iter().map(|run| (run[0].generation, run[run.len() - 1].generation)));
    assert_eq!(ends, [(1, 2), (3, 4), (6, 8), (9, 10)]);
}
