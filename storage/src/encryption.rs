//! At-rest encryption of record heads, bodies, index rows and journal batches.
//!
//! Encryption protects overwritten data that a medium retains, such as spare blocks or a returned
//! drive. Anyone with both the key file and the disk can read the mail.
//!
//! The cipher is AES-256-GCM (NIST SP 800-38D). HKDF-SHA-256 (RFC 5869) derives keys from the
//! at-rest key, with the salt `holdfast at-rest key 1`:
//!
//! | derived value | HKDF info |
//! | --- | --- |
//! | key of a segment | `segment`, then its id in 8 bytes, little-endian |
//! | key of an index row | `row`, then the message id in 16 bytes, little-endian |
//! | key of a journal file | `journal`, then its number in 8 bytes, little-endian |
//! | key of a backup's frame | `backup`, then the digest of the frames before it |
//! | id of the at-rest key | `id`; the first 4 bytes of the output count |
//!
//! Each record's nonce has 95 bits from the system's generator. Segment ids are not unique enough:
//! a restored node may reuse them, and nodes may share a key.
//!
//! A segment holds fewer than 2^24 records. Even if eight segments share an id, a nonce repeats
//! with probability below 2^-41 (SP 800-38D §8.3 requires 2^-32).
//!
//! | bytes of an encrypted head | field |
//! | --- | --- |
//! | 0..12 | nonce; the lowest bit of its last byte is 0 for the head, 1 for the body |
//! | 12..28 | tag of the body |
//! | 28..32 | encrypted: CRC-32 of the plain body |
//! | 32.. | encrypted: the plain head |
//! | the last 16 | tag of head and CRC |
//!
//! The body keeps its length, so it is erased in place. The additional data is the header's first
//! 44 bytes (kind, lengths, position, location), plus the body's tag for the head. Header CRCs
//! cover the ciphertext, so damage is found without a key and never confused with a wrong key.
//!
//! A keyring encrypts with its active key and decrypts with all. Unencrypted records and records of
//! older keys stay readable; their segments are compacted in the background.

use std::cell::OnceCell;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, hmac, rand};

use crate::position::SegmentId;

/// Length of an at-rest key.
pub const KEY_BYTES: usize = 32;
/// Most keys in a keyring: the active key and older keys that records still use.
pub const KEYS_MAX: usize = 8;
/// Bytes that encryption adds to a head.
pub(crate) const ENCRYPTION_OVERHEAD: usize = NONCE_LEN + TAG_BYTES + size_of::<u32>() + TAG_BYTES;
/// What of a header is bound: all up to the CRCs.
pub(crate) const AAD_BYTES: usize = 44;
const TAG_BYTES: usize = 16;
const HEAD_AT: usize = NONCE_LEN + TAG_BYTES;
const WITHIN_GCM_LIMIT: &str = "a record is far shorter than 2^36 octets, the only bound";

/// Tells keys apart: 32 bits that follow from a key and do not give it away. Never 0, which says that there is none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyId(pub u32);

impl std::fmt::Display for KeyId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// Why a text is no keyring.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum BadKeyring {
    /// A line is not a key. It is not shown: it may be most of one.
    #[error("line {0} is not a key: want 64 hexadecimal digits, as `openssl rand -hex 32` prints them")]
    Line(usize),
    /// There is no key in it.
    #[error("no key in it: want at least one line of 64 hexadecimal digits")]
    Empty,
    /// Too many.
    #[error("more than {KEYS_MAX} keys: take out those that nothing is encrypted with any more")]
    TooMany,
    /// Two keys have the same id, or one stands there twice.
    #[error("two keys with the id {0}: take one of them out")]
    Twice(KeyId),
}

/// At-rest keys. The first encrypts, all decrypt. An empty keyring encrypts nothing.
#[derive(Clone, Default)]
pub struct Keyring {
    keys: Vec<(KeyId, hkdf::Prk)>,
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.keys.iter().map(|(id, _)| id)).finish()
    }
}

fn derive(key: &hkdf::Prk, context: &[&[u8]]) -> LessSafeKey {
    let derived = key.expand(context, &AES_256_GCM).expect("a key is no longer than 255 hashes");
    LessSafeKey::new(UnboundKey::from(derived))
}

fn id_of(key: &hkdf::Prk) -> KeyId {
    let mut id = [0; 32];
    let derived = key.expand(&[b"id"], hkdf::HKDF_SHA256).and_then(|derived| derived.fill(&mut id));
    derived.expect("32 octets were asked for");
    KeyId(u32::from_le_bytes([id[0], id[1], id[2], id[3]]).max(1))
}

impl Keyring {
    /// Builds a keyring from `keys`, active key first.
    ///
    /// # Errors
    /// [`BadKeyring`] if there are too many or one stands there twice.
    pub fn new(keys: &[[u8; KEY_BYTES]]) -> Result<Keyring, BadKeyring> {
        if keys.len() > KEYS_MAX {
            return Err(BadKeyring::TooMany);
        }
        let mut ring = Keyring::default();
        for key in keys {
            // HKDF-Extract at once: the library would do it again for each key that is derived.
            let salt = hmac::Key::new(hmac::HMAC_SHA256, b"holdfast at-rest key 1");
            let key = hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, hmac::sign(&salt, key).as_ref());
            let id = id_of(&key);
            if ring.keys.iter().any(|(other, _)| *other == id) {
                return Err(BadKeyring::Twice(id));
            }
            ring.keys.push((id, key));
        }
        Ok(ring)
    }

    /// Parses a key file: one hexadecimal key per line, active key first. Ignores empty lines and
    /// `#` comments.
    ///
    /// # Errors
    /// [`BadKeyring`] names the line.
    pub fn parse(text: &str) -> Result<Keyring, BadKeyring> {
        let mut keys = Vec::new();
        for (n, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }
            let digits = line.len() == 2 * KEY_BYTES && line.bytes().all(|b| b.is_ascii_hexdigit());
            if !digits {
                return Err(BadKeyring::Line(n + 1));
            }
            let mut key = [0; KEY_BYTES];
            for (octet, pair) in key.iter_mut().zip(line.as_bytes().chunks(2)) {
                let pair = str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
                *octet = pair.ok_or(BadKeyring::Line(n + 1))?;
            }
            keys.push(key);
        }
        if keys.is_empty() {
            return Err(BadKeyring::Empty);
        }
        Keyring::new(&keys)
    }

    /// The key that encrypts new records, if any.
    pub fn active_key(&self) -> Option<KeyId> {
        self.keys.first().map(|(id, _)| *id)
    }

    /// The ids of all keys, the active one first.
    pub fn ids(&self) -> Vec<KeyId> {
        self.keys.iter().map(|(id, _)| *id).collect()
    }

    /// The keys for the records of a segment.
    pub fn of_segment(&self, segment: SegmentId) -> SegmentKeys {
        let keys = self.keys.iter().map(|(id, key)| (*id, key.clone(), OnceCell::new())).collect();
        SegmentKeys { segment, active_key: self.active_key(), keys, nonce: random_nonce }
    }

    fn row_key(&self, key: u128) -> Option<LessSafeKey> {
        self.keys.first().map(|(_, ring)| derive(ring, &[b"row", &key.to_le_bytes()]))
    }

    /// What of a row stands in the index: a nonce, the encrypted row, its tag. Without a key the row itself.
    pub(crate) fn encrypt_row(&self, key: u128, row: &[u8]) -> Vec<u8> {
        let Some(row_key) = self.row_key(key) else { return row.to_vec() };
        seal(&row_key, row)
    }

    /// Decrypts a row. Returns `None` unless the active key encrypted it.
    pub(crate) fn decrypt_row(&self, key: u128, encrypted: &[u8]) -> Option<Vec<u8>> {
        let Some(row_key) = self.row_key(key) else { return Some(encrypted.to_vec()) };
        open(&row_key, encrypted)
    }

    /// Encrypts a batch for journal file number `file`. Returns `None` without an active key.
    pub fn encrypt_journal(&self, file: u64, plain: &[u8]) -> Option<(KeyId, Vec<u8>)> {
        let (id, key) = self.keys.first()?;
        Some((*id, seal(&journal_key(key, file), plain)))
    }

    /// Decrypts a batch of journal file number `file`. Returns `None` unless key `id` opens it.
    pub fn decrypt_journal(&self, id: KeyId, file: u64, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (_, key) = self.keys.iter().find(|(other, _)| *other == id)?;
        open(&journal_key(key, file), encrypted)
    }

    /// True if the ring has key `id`.
    pub fn has_key(&self, id: KeyId) -> bool {
        self.keys.iter().any(|(other, _)| *other == id)
    }

    /// Encrypts the frame of a backup that follows `digest`. Returns `None` without an active key.
    pub fn encrypt_backup(&self, digest: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        self.keys.first().map(|(_, key)| seal(&derive(key, &[b"backup", digest]), plain))
    }

    /// Decrypts the frame of a backup that follows `digest`. Returns `None` unless key `id` opens it.
    pub fn decrypt_backup(&self, id: KeyId, digest: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let (_, key) = self.keys.iter().find(|(other, _)| *other == id)?;
        open(&derive(key, &[b"backup", digest]), encrypted)
    }

    /// Encrypts a secret, bound to its `name`. Returns `None` without an active key.
    pub fn wrap(&self, name: &str, secret: &[u8]) -> Option<(KeyId, Vec<u8>)> {
        let (id, key) = self.keys.first()?;
        Some((*id, seal(&derive(key, &[b"wrap", name.as_bytes()]), secret)))
    }

    /// Decrypts the secret `name`. Returns `None` unless key `id` opens it.
    pub fn unwrap_secret(&self, id: KeyId, name: &str, wrapped: &[u8]) -> Option<Vec<u8>> {
        let (_, key) = self.keys.iter().find(|(other, _)| *other == id)?;
        open(&derive(key, &[b"wrap", name.as_bytes()]), wrapped)
    }
}

fn journal_key(key: &hkdf::Prk, file: u64) -> LessSafeKey {
    derive(key, &[b"journal", &file.to_le_bytes()])
}

/// Returns a random nonce, the ciphertext of `plain`, and its tag.
fn seal(key: &LessSafeKey, plain: &[u8]) -> Vec<u8> {
    let nonce = random_nonce();
    let mut encrypted = [&nonce, plain].concat();
    let tag = key.seal_in_place_separate_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::empty(),
        &mut encrypted[NONCE_LEN..],
    );
    encrypted.extend_from_slice(tag.expect(WITHIN_GCM_LIMIT).as_ref());
    encrypted
}

/// Reverses [`seal`].
fn open(key: &LessSafeKey, encrypted: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = encrypted.split_first_chunk::<NONCE_LEN>()?;
    let (text, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
    let mut plain = vec![0; text.len()];
    let nonce = Nonce::assume_unique_for_key(*nonce);
    key.open_separate_gather(nonce, Aad::empty(), text, tag, &mut plain).ok()?;
    Some(plain)
}

fn random_nonce() -> [u8; NONCE_LEN] {
    let mut nonce = [0; NONCE_LEN];
    // Without its generator a system has nothing to keep a secret with; a nonce that is not random may be the second of its kind.
    assert!(rand::fill(&mut nonce).is_ok(), "the system's generator of random numbers failed");
    nonce
}

/// For the head and for the body, from what stands in the record.
fn nonces(mut nonce: [u8; NONCE_LEN]) -> (Nonce, Nonce) {
    let head = nonce;
    nonce[NONCE_LEN - 1] ^= 1;
    (Nonce::assume_unique_for_key(head), Nonce::assume_unique_for_key(nonce))
}

/// The keys for the records of one segment.
pub struct SegmentKeys {
    segment: SegmentId,
    active_key: Option<KeyId>,
    /// Each derived when it is needed.
    keys: Vec<(KeyId, hkdf::Prk, OnceCell<LessSafeKey>)>,
    nonce: fn() -> [u8; NONCE_LEN],
}

impl SegmentKeys {
    /// Which segment they are for.
    pub fn segment(&self) -> SegmentId {
        self.segment
    }

    /// The key that encrypts new records, if any.
    pub(crate) fn active_key(&self) -> Option<KeyId> {
        self.active_key
    }

    /// Selects another key, or none, to rewrite a record with its original encryption.
    pub(crate) fn with_active_key(self, active_key: Option<KeyId>) -> SegmentKeys {
        SegmentKeys { active_key, ..self }
    }

    /// Whether records of a key can be opened.
    pub(crate) fn can_decrypt(&self, id: KeyId) -> bool {
        self.key(id).is_some()
    }

    fn key(&self, id: KeyId) -> Option<&LessSafeKey> {
        let (_, ring, key) = self.keys.iter().find(|(other, ..)| *other == id)?;
        Some(key.get_or_init(|| derive(ring, &[b"segment", &self.segment.0.to_le_bytes()])))
    }

    /// The same with a nonce that is always the same, for vectors.
    #[cfg(test)]
    pub(crate) fn with_nonce(self, nonce: fn() -> [u8; NONCE_LEN]) -> SegmentKeys {
        SegmentKeys { nonce, ..self }
    }

    /// Appends the encrypted head and body of a record whose header begins with `aad`.
    pub(crate) fn encrypt(
        &self,
        id: KeyId,
        aad: &[u8; AAD_BYTES],
        head: &[u8],
        body: &[u8],
        out: &mut Vec<u8>,
    ) {
        let key = self.key(id).expect("the active key is in the keyring");
        let mut nonce = (self.nonce)();
        nonce[NONCE_LEN - 1] &= !1;
        let (for_head, for_body) = nonces(nonce);
        let start = out.len();
        out.extend_from_slice(&nonce);
        out.extend_from_slice(&[0; TAG_BYTES]);
        out.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
        out.extend_from_slice(head);
        out.extend_from_slice(&[0; TAG_BYTES]);
        let body_at = out.len() - start;
        out.extend_from_slice(body);
        let (encrypted_head, encrypted_body) = out[start..].split_at_mut(body_at);
        let body_tag =
            key.seal_in_place_separate_tag(for_body, Aad::from(aad), encrypted_body).expect(WITHIN_GCM_LIMIT);
        encrypted_head[NONCE_LEN..HEAD_AT].copy_from_slice(body_tag.as_ref());
        let (rest, tag) = encrypted_head.split_at_mut(body_at - TAG_BYTES);
        let (clear, text) = rest.split_at_mut(HEAD_AT);
        let with = head_aad(aad, &clear[NONCE_LEN..]);
        let head_tag =
            key.seal_in_place_separate_tag(for_head, Aad::from(with), text).expect(WITHIN_GCM_LIMIT);
        tag.copy_from_slice(head_tag.as_ref());
    }

    /// Decrypts a head and the plain body's CRC-32. Returns `None` if authentication fails.
    pub(crate) fn decrypt_head(
        &self,
        id: KeyId,
        aad: &[u8; AAD_BYTES],
        encrypted: &[u8],
    ) -> Option<(Vec<u8>, u32)> {
        let key = self.key(id)?;
        let (nonce, rest) = encrypted.split_first_chunk::<NONCE_LEN>()?;
        let (body_tag, rest) = rest.split_first_chunk::<TAG_BYTES>()?;
        let (text, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let mut plain = vec![0; text.len()];
        let with = Aad::from(head_aad(aad, body_tag));
        key.open_separate_gather(nonces(*nonce).0, with, text, tag, &mut plain).ok()?;
        let body_crc = u32::from_le_bytes(*plain.first_chunk()?);
        Some((plain.split_off(size_of::<u32>()), body_crc))
    }

    /// Decrypts a body with the nonce and tag from `encrypted_head`.
    pub(crate) fn decrypt_body(
        &self,
        id: KeyId,
        aad: &[u8; AAD_BYTES],
        encrypted_head: &[u8],
        encrypted: &[u8],
    ) -> Option<Vec<u8>> {
        let key = self.key(id)?;
        let (nonce, rest) = encrypted_head.split_first_chunk::<NONCE_LEN>()?;
        let tag = rest.first_chunk::<TAG_BYTES>()?;
        let mut plain = vec![0; encrypted.len()];
        key.open_separate_gather(nonces(*nonce).1, Aad::from(aad), encrypted, tag, &mut plain).ok()?;
        Some(plain)
    }
}

fn head_aad(aad: &[u8; AAD_BYTES], body_tag: &[u8]) -> [u8; AAD_BYTES + TAG_BYTES] {
    let mut with = [0; AAD_BYTES + TAG_BYTES];
    with[..AAD_BYTES].copy_from_slice(aad);
    with[AAD_BYTES..].copy_from_slice(body_tag);
    with
}
