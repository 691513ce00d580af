//! Pure. Encrypts the files of `[filter] corpus` with the node's at-rest key.
//!
//! A sealed file is [`MARK`], the key's id in four bytes with the lowest first, and the ciphertext.

use holdfast_storage::encryption::{KeyId, Keyring};

/// The start of a sealed file.
pub const MARK: &[u8] = b"Holdfast sealed 1\n";
const PURPOSE: &str = "corpus";

/// Returns the content of a file for `plain`, which is unchanged on a node without a key.
pub fn seal(keys: &Keyring, plain: &[u8]) -> Vec<u8> {
    match keys.wrap(PURPOSE, plain) {
        Some((id, sealed)) => [MARK, &id.0.to_le_bytes(), &sealed].concat(),
        None => plain.into(),
    }
}

/// Returns the text of a file, sealed or not; `None` if no key opens it.
pub fn open(keys: &Keyring, file: Vec<u8>) -> Option<Vec<u8>> {
    let Some(rest) = file.strip_prefix(MARK) else { return Some(file) };
    let (id, sealed) = rest.split_first_chunk()?;
    keys.unwrap_secret(KeyId(u32::from_le_bytes(*id)), PURPOSE, sealed)
}

#[test]
fn only_its_key_opens_a_sealed_file_and_any_opens_an_older_one() {
    let [own, other, rotated] =
        [&[[1; 32]][..], &[[2; 32]], &[[2; 32], [1; 32]]].map(|it| Keyring::new(it).unwrap());
    let file = seal(&own, b"ferritin");
    assert!(!String::from_utf8_lossy(&file).contains("ferritin"));
    assert_eq!(open(&rotated, file.clone()).as_deref(), Some(&b"ferritin"[..]));
    assert_eq!([open(&other, file), open(&own, MARK.into())], [None, None]);
    assert_eq!(open(&own, b"plain".into()).as_deref(), Some(&b"plain"[..]));
}
