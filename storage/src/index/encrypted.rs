//! An index whose rows are encrypted with the active at-rest key ([`crate::encryption`]). Row keys
//! are message ids and stay unencrypted.

use std::sync::Arc;

use bytes::Bytes;

use super::{Index, IndexFailed, IndexStore};
use crate::encryption::Keyring;

/// An index store that encrypts its rows. Rows of another key count as stale and are rewritten.
pub struct EncryptedIndexStore<S> {
    /// The place.
    pub store: S,
    /// At-rest keys. Without an active key, rows are stored unencrypted.
    pub keys: Keyring,
}

impl<S: IndexStore> IndexStore for EncryptedIndexStore<S> {
    fn open(&self) -> Result<Arc<dyn Index>, IndexFailed> {
        let index = self.store.open()?;
        Ok(match self.keys.active_key() {
            Some(_) => Arc::new(EncryptedIndex { index, keys: self.keys.clone() }),
            None => index,
        })
    }

    fn set_aside(&self) -> std::io::Result<()> {
        self.store.set_aside()
    }

    fn discard(&self) -> std::io::Result<()> {
        self.store.discard()
    }
}

struct EncryptedIndex {
    index: Arc<dyn Index>,
    keys: Keyring,
}

impl EncryptedIndex {
    /// What the key does not open is an empty row, which is nobody's: it has not the CRC that the log knows.
    fn decrypt(&self, key: u128, row: &[u8]) -> Bytes {
        self.keys.decrypt_row(key, row).unwrap_or_default().into()
    }
}

impl Index for EncryptedIndex {
    fn get(&self, key: u128) -> Result<Option<Bytes>, IndexFailed> {
        Ok(self.index.get(key)?.map(|row| self.decrypt(key, &row)))
    }

    fn range(&self, after: Option<u128>, max: usize) -> Result<Vec<(u128, Bytes)>, IndexFailed> {
        let rows = self.index.range(after, max)?;
        Ok(rows.into_iter().map(|(key, row)| (key, self.decrypt(key, &row))).collect())
    }

    fn write(&self, puts: &[(u128, Bytes)], removes: &[u128]) -> Result<(), IndexFailed> {
        let puts: Vec<_> =
            puts.iter().map(|(key, row)| (*key, self.keys.encrypt_row(*key, row).into())).collect();
        self.index.write(&puts, removes)
    }
}
