//! Reads the archive back: the chain of manifests up to the audit log, and each listed file.
//!
//! Each manifest has the digest of the one before, and the audit log has that of the newest, so a
//! store cannot rewrite its history unnoticed. The evidence quotes the last result, and a fault
//! keeps the store's alert firing.

use std::collections::BTreeMap;
use std::fs::{self, File};

use anyhow::ensure;
use holdfast_control::operations::log_stores::protocol::Verification;

use super::disk;
use super::layout::Manifest;
use super::store::{Store, now};

const RESULT: &str = "verified.json";

impl Store {
    pub(super) fn verify(&self) -> anyhow::Result<Verification> {
        let layout = &self.layout;
        let anchor = self.policy(None)?.head;
        let copy = self.layout.dir.join("verifying");
        disk::remove(&copy).and_then(|()| self.archive.get(&layout.own("manifests"), &copy))?;
        let own = layout.head(&layout.dir)?.0;
        let manifests = own.number.max(anchor.number);
        let mut faults = BTreeMap::new();
        let mut expected = BTreeMap::new();
        let mut chain = Vec::new();
        // Each manifest vouches for the one before it. The store's own copy bridges a damaged one.
        let mut vouched = Some(own.sha256);
        for number in (1..=manifests).rev() {
            let file = layout.manifest(number);
            let wanted = if number == anchor.number { Some(anchor.sha256.clone()) } else { vouched };
            let read = |root: &std::path::Path| {
                let bytes = fs::read(root.join(&file)).or(Err("is missing"))?;
                let fits = wanted.is_none() || disk::sha256(&bytes[..]).ok() == wanted;
                serde_json::from_slice::<Manifest>(&bytes)
                    .ok()
                    .filter(|_| fits)
                    .ok_or("was changed: the chain has another digest")
            };
            let manifest = read(&copy)
                .inspect_err(|why| _ = faults.insert(file.clone(), why.to_string()))
                .or_else(|_| read(&layout.dir))
                .ok();
            vouched = manifest.as_ref().map(|it| it.previous.clone());
            chain.extend(manifest);
        }
        disk::remove(&copy)?;
        for manifest in chain.into_iter().rev() {
            expected.extend(manifest.added.into_iter().map(|it| (it.file.clone(), it)));
            // An archive that a late hold has saved still has its summary.
            for it in manifest.deleted.iter().filter(|it| !layout.dir.join(layout.summary(it)).exists()) {
                expected.remove(&layout.archive(it));
            }
        }
        let archives = expected.len();
        let mut digests = BTreeMap::new();
        for (file, it) in expected {
            let [key, _] = layout.keys(file.split('/').next().unwrap_or_default());
            digests.entry(key).or_insert_with_key(|key| {
                File::open(layout.dir.join(key)).and_then(disk::sha256).unwrap_or_default()
            });
            faults.extend(it.damaged.then(|| (file.clone(), "was made from a damaged clear file".into())));
            digests.insert(file, it.sha256);
        }
        let found = self.archive.digests(&Vec::from_iter(digests.keys().cloned()))?;
        for (file, digest) in digests {
            let fault = match found.get(&file) {
                Some(found) if *found == digest => continue,
                Some(_) if digest.is_empty() => "is missing in `dir`; copy it back from the archive",
                Some(_) if file.starts_with("keys/") => "differs from the copy in `dir`",
                Some(_) => "is damaged: its manifest has another digest",
                None => "is missing",
            };
            faults.insert(file, fault.into());
        }
        let result = Verification { at: now(), manifests, archives, faults };
        disk::replace(&layout.dir.join(RESULT), &serde_json::to_vec(&result)?)?;
        self.note_verification();
        Ok(result)
    }

    pub(super) fn last_verification(&self) -> anyhow::Result<Option<Verification>> {
        disk::read_json(&self.layout.dir.join(RESULT))
    }

    /// Keeps the last verification's faults in the reports.
    pub(super) fn note_verification(&self) {
        let result = self.last_verification().and_then(|last| {
            ensure!(
                last.is_none_or(|it| it.faults.is_empty()),
                "files are damaged or missing; `holdfast logs verify` names them"
            );
            Ok(())
        });
        drop(self.note("verification", result));
    }
}
