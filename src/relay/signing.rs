//! Makes and opens DKIM keys, and signs our own mail: notices, invitations and login links.
//!
//! Mail is signed when it is written, so retries, rescue and other datacenters need no key. Without
//! a usable key it leaves unsigned, and the node's status says why.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use data_encoding::BASE64;
use holdfast_authentication::dkim::{Signer, SigningKey};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::text::hex;
use holdfast_storage::Keyring;
use holdfast_storage::encryption::KeyId;
use holdfast_tenancy::dkim_keys::{DkimKey, DkimKeys, KeyState, WrappedKey};
use holdfast_tenancy::{Key, Timestamp, View};

/// Most keys that are kept unwrapped. A further one empties the cache.
const PARSED_MAX: usize = 4096;

/// The service's domain, and the means to unwrap keys.
pub struct Signing {
    /// The value of `[authentication] domain`.
    pub domain: String,
    keyring: Keyring,
    /// The unwrapped keys by their names, because parsing takes longer than signing.
    parsed: Mutex<BTreeMap<String, (WrappedKey, Arc<SigningKey>)>>,
}

/// The key that signs now.
pub struct ActiveKey {
    key: Arc<SigningKey>,
    domain: String,
    selector: String,
}

impl Signing {
    /// Signs for `domain`, with keys that `keyring` wraps.
    pub fn new(domain: String, keyring: Keyring) -> Signing {
        Signing { domain, keyring, parsed: Mutex::default() }
    }

    /// Reads the domain's keys.
    ///
    /// # Errors
    /// If a newer version has written them.
    pub fn keys(&self, queue: &Queue) -> Result<DkimKeys, String> {
        let keys = View::new(queue, clock::wall()).get(&DkimKeys::of_service(&self.domain));
        keys.map(Option::unwrap_or_default).map_err(|why| why.to_string())
    }

    /// Generates a pending key for the record `owner`. It blocks for a tenth of a second or more.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate(&self, owner: &Key<DkimKeys>) -> Result<DkimKey, String> {
        let key = SigningKey::generate().map_err(|why| why.to_string())?;
        let now = clock::wall();
        let selector = format!("hf{}{}", now.format("%Y%m"), hex(&clock::random().to_be_bytes()[..2]));
        let secret = key.to_pkcs8().map_err(|why| why.to_string())?;
        let (id, encrypted) =
            self.keyring.wrap(&name_of(owner, &selector), &secret).ok_or("no wrapping key")?;
        Ok(DkimKey {
            selector,
            public_key: key.public_key(),
            private_key: Some(WrappedKey { key_id: id.0, encrypted: BASE64.encode(&encrypted) }),
            state: KeyState::Pending,
            since: Timestamp::from(now),
            found_since: None,
            missing_since: None,
        })
    }

    /// Returns the active key. `queue` is locked only to read it.
    ///
    /// # Errors
    /// The reason why mail stays unsigned, with its remedy.
    pub fn active(&self, queue: &Mutex<Queue>) -> Result<ActiveKey, String> {
        let keys = self.keys(&lock(queue))?;
        let Some(active) = keys.find(KeyState::Active) else {
            return Err(match keys.find(KeyState::Pending) {
                Some(_) => "DNS lacks the record that `holdfast dkim show` prints".into(),
                None => "there is no DKIM key; run `holdfast dkim new`".into(),
            });
        };
        let domain = self.domain.clone();
        let selector = active.selector.clone();
        Ok(ActiveKey { key: self.open(&DkimKeys::of_service(&domain), active)?, domain, selector })
    }

    /// Returns why this node cannot unwrap the active key, which shows a wrong `key_file` before any mail does.
    pub fn why_locked(&self, queue: &Queue) -> Option<String> {
        self.open(&DkimKeys::of_service(&self.domain), self.keys(queue).ok()?.find(KeyState::Active)?).err()
    }

    /// Unwraps a key of the record `owner`.
    pub(crate) fn open(&self, owner: &Key<DkimKeys>, key: &DkimKey) -> Result<Arc<SigningKey>, String> {
        let name = name_of(owner, &key.selector);
        let wrapped = key.private_key.as_ref().ok_or("the DKIM key has no private half")?;
        if let Some((_, parsed)) = lock(&self.parsed).get(&name).filter(|(known, _)| known == wrapped) {
            return Ok(parsed.clone());
        }
        let id = KeyId(wrapped.key_id);
        let encrypted = BASE64.decode(wrapped.encrypted.as_bytes());
        let secret = self.keyring.unwrap_secret(id, &name, &encrypted.unwrap_or_default());
        let secret = secret.ok_or_else(|| {
            format!(
                "[authentication] key_file lacks the key {id}; copy the file from another node, and reload"
            )
        })?;
        let parsed = Arc::new(SigningKey::from_pkcs8(&secret).map_err(|why| why.to_string())?);
        let mut all = lock(&self.parsed);
        if all.len() >= PARSED_MAX {
            all.clear();
        }
        all.insert(name, (wrapped.clone(), parsed.clone()));
        Ok(parsed)
    }
}

/// Returns the name to which a private key is bound, so that it opens in no other place.
fn name_of(owner: &Key<DkimKeys>, selector: &str) -> String {
    format!("{}/{selector}", owner.as_str())
}

impl ActiveKey {
    /// Adds a signature before the `Date` field, with which all our mail begins after its `Received`.
    pub fn sign(&self, message: &mut Vec<u8>) {
        let signer = Signer { key: &self.key, domain: &self.domain, selector: &self.selector };
        let at = if message.starts_with(b"Date: ") {
            0
        } else {
            memchr::memmem::find(message, b"\nDate: ").map_or(0, |end| end + 1)
        };
        match signer.sign_message(message, clock::unix_s()) {
            Ok(field) => drop(message.splice(at..at, field)),
            Err(why) => tracing::warn!("a mail of our own leaves unsigned: {why}"),
        }
    }
}
