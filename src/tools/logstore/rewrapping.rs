//! The store's part of `logs rewrap`. The superuser's machine opens and wraps the keys.

use std::fs;

use anyhow::{Context, ensure};
use holdfast_control::operations::log_stores::protocol::{OwnerKey, OwnerKeys};

use super::disk;
use super::store::Store;

/// Bytes of keys in one request, which must fit a line.
const PAGE_BYTES: usize = 512 << 10;

impl Store {
    /// Lists the keys of the owners that follow `after`.
    pub(super) fn keys_after(&self, after: &str) -> anyhow::Result<OwnerKeys> {
        let names = disk::names(&self.layout.dir.join(self.layout.own("keys")))?;
        let mut owners = Vec::from_iter(names.iter().filter_map(|it| it.strip_suffix(".age")));
        owners.sort_unstable();
        let superuser_keys = self.settings.superuser_keys.clone();
        // Each key comes back with a stanza for each superuser, and perhaps a new pair.
        let count = PAGE_BYTES / (8192 + 2200 * superuser_keys.len());
        let read = |owner: &str| {
            let [wrapped, public] = self.layout.keys(owner).map(|it| {
                fs::read_to_string(self.layout.dir.join(&it))
                    .with_context(|| format!("{it}; copy it back from the archive"))
            });
            Ok(OwnerKey { owner: owner.into(), wrapped: wrapped?, public: public? })
        };
        let keys = owners.into_iter().filter(|it| *it > after).take(count.max(1)).map(read);
        Ok(OwnerKeys { keys: keys.collect::<anyhow::Result<_>>()?, superuser_keys })
    }

    /// Replaces keys, here and in the archive. Each comes with the digest of the wrapped key that it replaces.
    pub(super) fn replace_keys(&self, keys: &[(OwnerKey, String)]) -> anyhow::Result<()> {
        let dir = &self.layout.dir;
        let tree = dir.join("rewrapped");
        disk::remove(&tree)?;
        for (OwnerKey { owner, wrapped, public }, former) in keys {
            let names = self.layout.keys(owner);
            let present = fs::File::open(dir.join(&names[0])).and_then(disk::sha256);
            ensure!(
                present.is_ok_and(|it| it == *former),
                "the key of {owner} has changed meanwhile; run this again"
            );
            disk::write(&tree.join(&names[0]), wrapped.as_bytes())?;
            disk::write(&tree.join(&names[1]), public.as_bytes())?;
        }
        // No day is encrypted to a new public key before both places have its private half.
        self.archive.put(&tree).context("the archive takes no files")?;
        for (OwnerKey { owner, wrapped, public }, _) in keys {
            let names = self.layout.keys(owner);
            disk::replace(&dir.join(&names[0]), wrapped.as_bytes())?;
            disk::replace(&dir.join(&names[1]), public.as_bytes())?;
        }
        disk::remove(&tree)
    }
}
