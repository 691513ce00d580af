//! Encrypts finished days, and takes them to the archive under a manifest.
//!
//! Files are made in `staging/`. One rename makes that the outbox, which is sent until it arrives.
//!
//! Lines that arrive after their day was archived go into a further archive of that day. While the
//! archive is unreachable, clear days are kept. A customer whose key or file is unreadable is not
//! archived yet, but the others are; `logs status` names the file, which for a key can take an
//! hour. An unreadable directory stops fetching, archiving or deleting for all customers.
//!
//! A store that has lost its disk resumes after the last archived day. If a part of a day was
//! archived, those lines are archived again, with equal `cluster` and `place` fields.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context, ensure};
use holdfast_control::operations::log_stores::protocol::ArchiveFile;
use holdfast_events::trace::rows::figures::Figures;
use holdfast_events::trace::rows::row::Sorted;
use holdfast_events::trace::statement::Time;

use super::archive_keys;
use super::compressing::{are_whole, compress};
use super::disk;
use super::layout::{FORMAT, Manifest, Part, Sealed, Summary};
use super::store::{Store, now};

/// Time after a day's end at which it is archived.
pub(super) const SEAL_AFTER_MS: u64 = 3_600_000;

impl Store {
    /// Fills the outbox with the days before `open_day`, and with all days of the customer `whole`.
    ///
    /// Returns the owners that it had to leave out, each with the reason.
    pub(super) fn seal(
        &self,
        open_day: u64,
        whole: Option<&str>,
    ) -> anyhow::Result<Vec<(String, anyhow::Error)>> {
        let layout = &self.layout;
        let staging = self.layout.dir.join("staging");
        disk::remove(&staging)?;
        let generation = self.spool.live().generation;
        let mut added = Vec::new();
        let mut faults = Vec::new();
        let seal_owner = |owner: &str| -> anyhow::Result<Vec<ArchiveFile>> {
            let sealed = layout.sealed(owner)?;
            // Also without a day that is due, so that the loss shows within an hour.
            let is_whole = |key: &String| fs::read(layout.dir.join(key)).is_ok_and(|text| !text.is_empty());
            ensure!(
                sealed.is_empty() || layout.keys(owner).iter().all(is_whole),
                "{} or its .pub is missing or unreadable; copy them back from the archive",
                layout.dir.join(&layout.keys(owner)[0]).display()
            );
            let parts = layout.unsealed(owner, generation, &sealed)?;
            let days = parts.chunk_by(|a, b| a.newest.day() == b.newest.day());
            let due = days.filter(|it| it[0].newest.day() < open_day || whole == Some(owner));
            due.map(|parts| self.seal_day(owner, parts, &staging)).collect()
        };
        let mut owners = BTreeSet::from_iter(layout.clear_owners()?);
        owners.extend(disk::names(&layout.dir.join(layout.own("summaries")))?);
        for owner in owners {
            match seal_owner(&owner) {
                Ok(archives) => added.extend(archives),
                Err(why) => {
                    disk::remove(&staging.join(&owner))?;
                    disk::remove(&staging.join(layout.summaries(&owner)))?;
                    faults.push((owner, why));
                }
            }
        }
        if !added.is_empty() {
            // A new disk must fetch what was left out, and all that this one has not fetched.
            let last = layout.head(&layout.dir)?.1;
            let since = |owner: &String| (owner.clone(), *last.left_out.get(owner).unwrap_or(&last.open_day));
            let left_out = faults.iter().map(|it| since(&it.0)).collect();
            let open_day = open_day.min(self.spool.live().state.fetched_until().day());
            self.post(Manifest { added, generation, open_day, left_out, ..Manifest::default() })?;
        }
        Ok(faults)
    }

    fn seal_day(&self, owner: &str, parts: &[Part], staging: &Path) -> anyhow::Result<ArchiveFile> {
        let Part { generation, newest, .. } = parts[parts.len() - 1];
        let sealed = Sealed { owner: owner.into(), date: newest.date(), generation };
        let day = newest.day();
        let file = self.layout.archive(&sealed);
        let plain = self.layout.dir.join("plain");
        let mut figures = Figures::default();
        let mut damaged = false;
        let mut joined = disk::create(&plain)?;
        let mut reader = File::open(&plain)?;
        disk::remove(&plain)?;
        let gaps = self.gap_rows(owner, day);
        if !gaps.is_empty() {
            joined.write_all(&compress(&gaps)?)?;
        }
        let is_whole = |parts: &[Part]| are_whole(parts.iter().map(|it| &it.rows));
        let all_whole = is_whole(parts);
        // zstd stops at damage, so damaged parts come last.
        let (good, bad): (Vec<_>, Vec<_>) =
            parts.iter().partition(|it| all_whole || is_whole(std::slice::from_ref(it)));
        for part in good.iter().chain(&bad) {
            io::copy(&mut File::open(&part.rows)?, &mut joined)?;
            match disk::read_json(&part.figures()) {
                Ok(Some(more)) => figures.merge(&more),
                _ => damaged = true,
            }
        }
        let path = staging.join(&file);
        let public = self.public_key(owner, staging)?;
        archive_keys::encrypt(&mut reader, &[public], disk::create(&path)?)?;
        let archive = ArchiveFile {
            file,
            bytes: path.metadata()?.len(),
            sha256: disk::sha256(File::open(&path)?)?,
            damaged: damaged || !bad.is_empty(),
        };
        let summary = Summary { archive, figures };
        disk::write(&staging.join(self.layout.summary(&sealed)), &serde_json::to_vec(&summary)?)?;
        Ok(summary.archive)
    }

    /// Returns the gaps that touch `day`, as rows of `owner`.
    pub(super) fn gap_rows(&self, owner: &str, day: u64) -> Vec<u8> {
        let state = &self.spool.live().state;
        let mut sorted = Sorted { cluster: Some(state.cluster.clone()), ..Sorted::default() };
        for gap in state.splitter.gaps_on(&(day..=day)) {
            let fields = serde_json::json!({ "node": gap.node, "until": gap.to, "cause": gap.cause });
            let time = gap.from.max(Time::of_day(day));
            sorted.add(owner, time, ("gap", &format!("gap/{}/{}-{}", gap.node, time.0, gap.to.0)), fields);
        }
        sorted.days.into_values().flat_map(|it| it.rows).collect()
    }

    /// Returns an owner's public key, and stages its key files. The private half is on no disk in the clear.
    fn public_key(&self, owner: &str, staging: &Path) -> anyhow::Result<String> {
        let names = self.layout.keys(owner);
        let [wrapped, public] = names.each_ref().map(|it| self.layout.dir.join(it));
        let is_new = self.layout.sealed(owner)?.is_empty();
        if is_new && !(public.exists() && wrapped.exists()) {
            let (secret, key) = archive_keys::generate();
            disk::remove(&public)?;
            disk::write(
                &wrapped,
                archive_keys::wrap(secret.as_bytes(), &self.settings.superuser_keys)?.as_bytes(),
            )?;
            disk::replace(&public, (key + "\n").as_bytes())?;
        }
        // Only new keys are sent, so damage here cannot spread. Links leave no second copy to overwrite.
        if is_new && !staging.join(&names[0]).exists() {
            fs::create_dir_all(staging.join(self.layout.own("keys")))?;
            names.iter().try_for_each(|it| fs::hard_link(self.layout.dir.join(it), staging.join(it)))?;
        }
        Ok(fs::read_to_string(public)?)
    }

    /// Chains a manifest to the last, and turns the staged files into the outbox.
    pub(super) fn post(&self, new: Manifest) -> anyhow::Result<()> {
        let (head, last) = self.layout.head(&self.layout.dir)?;
        let staging = self.layout.dir.join("staging");
        let generation = new.generation.max(last.generation);
        let (open_day, left_out) = if new.added.is_empty() {
            (last.open_day, last.left_out)
        } else {
            (new.open_day, new.left_out.clone())
        };
        let manifest = Manifest {
            format: FORMAT,
            number: head.number + 1,
            previous: head.sha256,
            made_at: now(),
            generation,
            open_day,
            left_out,
            ..new
        };
        disk::write(
            &staging.join(self.layout.manifest(manifest.number)),
            &serde_json::to_vec_pretty(&manifest)?,
        )?;
        disk::commit(&staging, &self.layout.dir.join("outbox"))
    }

    /// Sends any outbox. `delete` carries out its manifest's deletions.
    pub(super) fn publish(&self, delete: impl FnOnce(&Manifest) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let dir = &self.layout.dir;
        let outbox = self.layout.dir.join("outbox");
        if outbox.exists() {
            let manifest = self.layout.head(&outbox)?.1;
            self.archive.put(&outbox).context("the archive takes no files")?;
            delete(&manifest)?;
            ["summaries", "manifests"]
                .iter()
                .try_for_each(|it| disk::copy_tree(&outbox.join(it), &dir.join(it)))?;
            disk::remove(&dir.join("staging")).and_then(|()| disk::commit(&outbox, &dir.join("staging")))?;
            tracing::info!(
                added = manifest.added.len(),
                deleted = manifest.deleted.len(),
                "archived manifest {}",
                manifest.number
            );
        }
        disk::remove(&dir.join("staging"))
    }
}
