//! Keeps the features of traps' mail in `[filter] corpus`, as `spam/traps/NETWORK/HASH.features`.
//!
//! Nobody can tell whom a stranger's message mentions. So the
//! message itself is only in the quarantine.
//!
//! Strangers choose this mail, so each client's network has a small share, and a message with the
//! same words as another replaces it. No session waits for the disk: a copy that finds the writer
//! busy is dropped.
#![expect(clippy::disallowed_methods, reason = "writes the directory that the operator named")]

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_core::text::hex;
use tokio::sync::Semaphore;

use holdfast_storage::encryption::Keyring;

use super::model::choice::id_of;
use super::model::features::Features;
use super::rules::examples::{FEATURES_EXTENSION, KEPT_S, TRAPS_FOLDER, newest_first};
use super::sealed;
use super::source::Source;

/// The start of a message that is read. The model needs less.
const MESSAGE_BYTES_MAX: usize = 128 << 10;
/// Largest file. Only a message that was made for it has more features, and is left out.
const FILE_BYTES_MAX: usize = 32 << 10;
/// Most messages of one network, and most networks. The newest stay.
const PER_NETWORK_MAX: usize = 10;
const NETWORKS_MAX: usize = 2000;
/// Most bytes of all of them.
pub const BYTES_MAX: u64 = (FILE_BYTES_MAX * PER_NETWORK_MAX * NETWORKS_MAX) as u64;
/// Most copies that wait for the disk.
const WRITES_MAX: usize = 8;

/// The writer.
pub struct Traps(Arc<Semaphore>);

impl Default for Traps {
    fn default() -> Traps {
        Traps(Arc::new(Semaphore::new(WRITES_MAX)))
    }
}

/// Returns the /16, or in IPv6 the /32. One sender easily rents several smaller networks in it.
fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & (u32::MAX << 16)).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 96)).into(),
    }
}

fn folder_in(corpus: &Path) -> PathBuf {
    corpus.join("spam").join(TRAPS_FOLDER)
}

fn write(corpus: &Path, keys: &Keyring, network: &str, source: &Source) -> io::Result<()> {
    let mut message = Vec::new();
    for part in source.parts() {
        message.extend_from_slice(&part.map_err(io::Error::other)?);
        if message.len() >= MESSAGE_BYTES_MAX {
            break;
        }
    }
    message.truncate(MESSAGE_BYTES_MAX);
    let features = String::from(Features::of(&message));
    if !(1..=FILE_BYTES_MAX).contains(&features.len()) {
        return Ok(());
    }
    let folder = folder_in(corpus).join(network);
    if !folder.exists() && fs::read_dir(folder_in(corpus)).map_or(0, Iterator::count) >= NETWORKS_MAX {
        // A tenth goes at once, so that few messages pay for the search.
        for (oldest, _) in newest_first(&folder_in(corpus)).into_iter().skip(NETWORKS_MAX * 9 / 10) {
            remove(&oldest)?;
        }
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    let name = hex(&id_of(features.as_bytes())[..16]);
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options
        .open(folder.join(name).with_extension(FEATURES_EXTENSION))?
        .write_all(&sealed::seal(keys, features.as_bytes()))?;
    newest_first(&folder).into_iter().skip(PER_NETWORK_MAX).try_for_each(|(oldest, _)| remove(&oldest))
}

/// Removes a file or folder, which another writer may have done.
fn remove(path: &Path) -> io::Result<()> {
    let result = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    result.or_else(|why| if why.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(why) })
}

/// Removes the mail that is too old to be taught.
pub fn prune(corpus: &Path, now_unix_s: u64) -> io::Result<()> {
    for (folder, changed_unix_s) in newest_first(&folder_in(corpus)) {
        let entries = newest_first(&folder).into_iter().chain([(folder, changed_unix_s)]);
        entries.filter(|it| it.1 + KEPT_S < now_unix_s).try_for_each(|(path, _)| remove(&path))?;
    }
    Ok(())
}

impl Traps {
    /// Keeps the features of a message from `client` in the background.
    pub fn keep(&self, corpus: &Path, keys: Arc<Keyring>, client: IpAddr, source: &Source) {
        let Ok(permit) = self.0.clone().try_acquire_owned() else { return };
        let network = network_of(client).to_string();
        let corpus = corpus.to_owned();
        let source = source.clone();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            if let Err(why) = write(&corpus, &keys, &network, &source) {
                tracing::warn!("a trap's message is not in [filter] corpus: {why}");
            }
        });
    }
}

#[test]
fn one_network_keeps_only_its_share_and_no_repeats() {
    let corpus = tempfile::tempdir().unwrap();
    let add = |network: &str, id: u8, word: u8| {
        let message = format!("Message-ID: <{id}@a>\r\n\r\nbuy {}", char::from(b'a' + word));
        write(corpus.path(), &Keyring::default(), network, &Source::Whole(message.into())).unwrap();
        newest_first(&folder_in(corpus.path()).join(network)).len()
    };
    assert_eq!([add("a", 1, 0), add("a", 2, 0)], [1, 1]);
    assert_eq!((0..26).map(|word| add("b", 0, word)).max(), Some(PER_NETWORK_MAX));
    prune(corpus.path(), holdfast_base::clock::unix_s()).unwrap();
    assert_eq!(newest_first(&folder_in(corpus.path())).len(), 2);
    prune(corpus.path(), holdfast_base::clock::unix_s() + 2 * KEPT_S).unwrap();
    assert!(newest_first(&folder_in(corpus.path())).is_empty());
}

#[test]
fn neighboring_networks_are_one_source() {
    let of = |client: &str| network_of(client.parse().unwrap()).to_string();
    assert_eq!(["198.51.100.7", "198.51.3.1", "::ffff:198.51.9.9"].map(of), ["198.51.0.0"; 3]);
    assert_eq!(["2001:db8:1::1", "2001:db8:2::1"].map(of), ["2001:db8::"; 2]);
}

#[test]
fn a_traps_mail_is_taught_but_cannot_be_read_in_the_corpus() {
    let corpus = tempfile::tempdir().unwrap();
    let message = |text: &str| format!("From: a@b.org\r\nCc: pat_at_clinic@mask.org\r\n\r\n{text}");
    write(corpus.path(), &Keyring::default(), "a", &Source::Whole(message("ferritin").into())).unwrap();
    let folder = folder_in(corpus.path()).join("a");
    let stored = fs::read_to_string(&newest_first(&folder)[0].0).unwrap();
    assert_eq!(stored, String::from(Features::of(message("ferritin").as_bytes())));
    // An earlier version kept whole messages, and a write can be interrupted.
    fs::write(folder.join("old.eml"), message("earlier")).unwrap();
    fs::write(folder.join("empty.features"), "").unwrap();
    let read =
        super::rules::examples::read(corpus.path(), &Keyring::default(), holdfast_base::clock::unix_s());
    let taught = std::collections::BTreeSet::from_iter(read.into_iter().map(|it| it.features));
    assert_eq!(taught, ["ferritin", "earlier"].map(|it| Features::of(message(it).as_bytes())).into());
}
