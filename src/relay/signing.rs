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
const NO_PRIVATE_HALF: &str = "the DKIM key has no private half";

/// The service's domain, and the means to unwrap keys.
pub struct Signing {
    /// The value of `[authentication] domain`; empty without one.
    pub domain: String,
    keyring: Keyring,
    /// The unwrapped keys by their names, because parsing takes longer than signing.
    parsed: Mutex<BTreeMap<String, (WrappedKey, Arc<SigningKey>)>>,
    operator_keys: Mutex<OperatorKeys>,
}

/// What was wrong with the operator's keys at the last look.
#[derive(Clone, Default)]
struct OperatorKeys {
    /// The number of the operator's domains, and the log index of the last change among them.
    version: (usize, u64),
    why_locked: Option<String>,
    why_unverifiable: Option<String>,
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
        Signing { domain, keyring, parsed: Mutex::default(), operator_keys: Mutex::default() }
    }

    /// True if `[authentication] key_file` is set.
    pub fn has_keyring(&self) -> bool {
        self.keyring.active_key().is_some()
    }

    /// Lists the ids of the wrapping keys, the active one first.
    pub fn wrapping_keys(&self) -> Vec<KeyId> {
        self.keyring.ids()
    }

    /// True if our own mail is to be signed.
    pub fn signs_own_mail(&self) -> bool {
        self.has_keyring() && !self.domain.is_empty()
    }

    /// Reads the keys of the service's domain.
    fn keys(&self, queue: &Queue) -> Result<DkimKeys, String> {
        read_keys(queue, &DkimKeys::of_service(&self.domain))
    }

    /// Generates a pending key for the record `owner`. It blocks for a tenth of a second or more.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate(&self, owner: &Key<DkimKeys>) -> Result<DkimKey, String> {
        let key = SigningKey::generate().map_err(|why| why.to_string())?;
        let month = clock::wall().format("%Y%m");
        self.wrap(owner, format!("hf{month}{}", hex(&clock::random().to_be_bytes()[..2])), &key)
    }

    /// Encrypts `key` as a pending key for the record `owner`.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn wrap(&self, owner: &Key<DkimKeys>, selector: String, key: &SigningKey) -> Result<DkimKey, String> {
        let secret = key.to_pkcs8().map_err(|why| why.to_string())?;
        Ok(DkimKey {
            private_key: Some(self.wrap_secret(owner, &selector, &secret)?),
            selector,
            public_key: key.public_key(),
            state: KeyState::Pending,
            since: Timestamp::from(clock::wall()),
            found_since: None,
            missing_since: None,
        })
    }

    fn wrap_secret(
        &self,
        owner: &Key<DkimKeys>,
        selector: &str,
        secret: &[u8],
    ) -> Result<WrappedKey, String> {
        let (id, encrypted) =
            self.keyring.wrap(&name_of(owner, selector), secret).ok_or("no wrapping key")?;
        Ok(WrappedKey { key_id: id.0, encrypted: BASE64.encode(&encrypted) })
    }

    /// Encrypts `key` anew with the active wrapping key, if a later one in the key file has wrapped it.
    ///
    /// # Errors
    /// If its private half is damaged.
    pub fn rewrap(&self, owner: &Key<DkimKeys>, key: &mut DkimKey) -> Result<(), String> {
        let id = key.private_key.as_ref().map(|it| KeyId(it.key_id));
        if id != self.keyring.active_key() && id.is_some_and(|id| self.keyring.has_key(id)) {
            key.private_key = Some(self.wrap_secret(owner, &key.selector, &self.unwrap_key(owner, key)?)?);
        }
        Ok(())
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

    /// Returns why this node cannot unwrap an active key, which shows a wrong `key_file` before any mail does.
    pub fn why_locked(&self, queue: &Queue) -> Option<String> {
        let service = self.signs_own_mail().then(|| DkimKeys::of_service(&self.domain));
        service.and_then(|it| self.why_locked_at(queue, &it)).or(self.operator_keys(queue).why_locked)
    }

    /// Returns why receivers cannot verify the mail of one of the operator's domains.
    pub fn why_unverifiable(&self, queue: &Queue) -> Option<String> {
        self.operator_keys(queue).why_unverifiable
    }

    fn why_locked_at(&self, queue: &Queue, owner: &Key<DkimKeys>) -> Option<String> {
        self.unwrap_key(owner, read_keys(queue, owner).ok()?.find(KeyState::Active)?).err()
    }

    fn operator_keys(&self, queue: &Queue) -> OperatorKeys {
        let domains = || DkimKeys::operator_domains(queue);
        let version = (domains().count(), domains().map(|(_, changed)| changed).max().unwrap_or(0));
        let why_unverifiable = |(domain, _)| {
            let name =
                read_keys(queue, &DkimKeys::of_operator(domain)).ok()?.unpublished()?.record_name(domain);
            Some(format!("DNS lacks the record {name}, which `holdfast dkim show --domain {domain}` prints"))
        };
        let mut known = lock(&self.operator_keys);
        // Each status report asks, and there may be a thousand domains.
        if known.version != version {
            *known = OperatorKeys {
                version,
                why_locked: domains()
                    .find_map(|(it, _)| self.why_locked_at(queue, &DkimKeys::of_operator(it))),
                why_unverifiable: domains().find_map(why_unverifiable),
            };
        }
        known.clone()
    }

    /// Returns the private half of `key` in PKCS #8.
    fn unwrap_key(&self, owner: &Key<DkimKeys>, key: &DkimKey) -> Result<Vec<u8>, String> {
        let wrapped = key.private_key.as_ref().ok_or(NO_PRIVATE_HALF)?;
        let id = KeyId(wrapped.key_id);
        let encrypted = BASE64.decode(wrapped.encrypted.as_bytes()).unwrap_or_default();
        self.keyring.unwrap_secret(id, &name_of(owner, &key.selector), &encrypted).ok_or_else(|| lack_of(id))
    }

    /// Unwraps and parses a key of the record `owner`.
    pub(crate) fn open(&self, owner: &Key<DkimKeys>, key: &DkimKey) -> Result<Arc<SigningKey>, String> {
        let name = name_of(owner, &key.selector);
        let wrapped = key.private_key.as_ref().ok_or(NO_PRIVATE_HALF)?;
        if let Some((_, parsed)) = lock(&self.parsed).get(&name).filter(|(known, _)| known == wrapped) {
            return Ok(parsed.clone());
        }
        let secret = self.unwrap_key(owner, key)?;
        let parsed = Arc::new(SigningKey::from_pkcs8(&secret).map_err(|why| why.to_string())?);
        let mut all = lock(&self.parsed);
        if all.len() >= PARSED_MAX {
            all.clear();
        }
        all.insert(name, (wrapped.clone(), parsed.clone()));
        Ok(parsed)
    }
}

/// Reads the keys in the record `owner`.
///
/// # Errors
/// If a newer version has written them.
pub fn read_keys(queue: &Queue, owner: &Key<DkimKeys>) -> Result<DkimKeys, String> {
    let keys = View::new(queue, clock::wall()).peek(owner);
    keys.map(Option::unwrap_or_default).map_err(|why| why.to_string())
}

/// Words the lack of a wrapping key, with its remedy.
pub fn lack_of(id: KeyId) -> String {
    format!("[authentication] key_file lacks the key {id}; copy the file from another node, and reload")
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
