//! Reads the mail that a node has collected in `[filter] corpus`. Only its features leave the node.
//!
//! | folder | source |
//! | --- | --- |
//! | `spam/traps/NETWORK` | the network of the client that wrote to a trap |
//! | `LABEL/customer-ID/DOMAIN` | the customer whose people reported it |
//! | `ham/own` | the operator, who has put one message into each file |
//!
//! Other folders are not read.
#![expect(clippy::disallowed_methods, reason = "reads the directory that the operator named")]

use std::cmp::Reverse;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use holdfast_storage::encryption::Keyring;

use crate::model::choice::Donor;
use crate::model::features::Features;
use crate::reading::is_mail;
use crate::sealed;

/// The folder of the traps' mail, below `spam`.
pub const TRAPS_FOLDER: &str = "traps";
/// The extension of a file that has only the features of a message.
pub const FEATURES_EXTENSION: &str = "features";
/// Age up to which mail is taught.
pub const KEPT_S: u64 = 90 * 86_400;
/// Most messages of one folder that a node offers.
pub const PER_FOLDER_MAX: usize = 50;
/// Most bytes that a node offers of each label. The newest mail fills them.
const OFFER_BYTES_MAX: usize = 3 << 20;
/// The start of a file that is read. It has room for the largest report with its seal.
const FILE_BYTES_MAX: u64 = (2 << 20) + 1024;
/// The bytes of an example beside its features, and those of each feature.
const EXAMPLE_BYTES: (usize, usize) = (400, 4);

/// Who has chosen a message and its label. The names are part of the protocols between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A client in this network wrote to a trap.
    Trap(String),
    /// A customer's people reported it.
    Report(Donor),
    /// The operator has chosen it as ham, and is trusted.
    Operator,
}

impl Origin {
    /// Returns the party that must not decide anything alone: a network, or a customer with all its domains.
    pub fn source(&self) -> &str {
        match self {
            Origin::Trap(network) => network,
            Origin::Report(donor) => &donor.customer,
            Origin::Operator => "",
        }
    }
}

/// A collected message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Example {
    /// The time at which it was collected.
    pub unix_s: u64,
    pub origin: Origin,
    pub is_spam: bool,
    pub features: Features,
}

/// Lists the entries of a folder, each with the Unix time of its last change.
pub fn newest_first(folder: &Path) -> Vec<(PathBuf, u64)> {
    let changed = |it: fs::DirEntry| {
        Some((it.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?, it.path()))
    };
    let mut all = Vec::from_iter(fs::read_dir(folder).into_iter().flatten().flatten().filter_map(changed));
    all.sort_by(|a, b| b.cmp(a));
    all.into_iter().map(|(time, path)| (path, time.as_secs())).collect()
}

fn origin_of(folder: &Path, is_spam: bool) -> Option<Origin> {
    let name = folder.file_name()?.to_str()?.to_owned();
    match folder.parent()?.file_name()?.to_str()? {
        TRAPS_FOLDER if is_spam => Some(Origin::Trap(name)),
        parent => {
            Some(Origin::Report(Donor { customer: parent.strip_prefix("customer-")?.into(), domain: name }))
        }
    }
}

fn read_features(path: &Path, keys: &Keyring) -> Option<Features> {
    let mut bytes = Vec::new();
    // Opening a pipe would wait for ever.
    let file = path.is_file().then(|| fs::File::open(path).ok())??;
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let bytes = sealed::open(keys, bytes)?;
    if path.extension().is_some_and(|it| it == FEATURES_EXTENSION) {
        return Features::try_from(String::from_utf8(bytes).ok()?).ok().filter(|it| !it.slots().is_empty());
    }
    is_mail(&bytes).then(|| Features::of(&bytes))
}

/// Reads the newest mail of both labels.
pub fn read(corpus: &Path, keys: &Keyring, now_unix_s: u64) -> Vec<Example> {
    let mut examples = Vec::new();
    for (label, is_spam) in [("ham", false), ("spam", true)] {
        let mut files = Vec::new();
        for (folder, _) in newest_first(&corpus.join(label)).iter().flat_map(|it| newest_first(&it.0)) {
            let Some(origin) = origin_of(&folder, is_spam) else { continue };
            let recent = newest_first(&folder).into_iter().filter(|it| it.1 + KEPT_S >= now_unix_s);
            files.extend(recent.take(PER_FOLDER_MAX).map(|(path, unix_s)| (unix_s, origin.clone(), path)));
        }
        files.sort_by_key(|it| Reverse(it.0));
        if !is_spam {
            // They come last, so that they never crowd out reports, and they do not expire.
            let own = newest_first(&corpus.join("ham/own")).into_iter();
            files.extend(own.map(|(path, unix_s)| (unix_s, Origin::Operator, path)));
        }
        let mut bytes = 0;
        for (unix_s, origin, path) in files {
            // A newer message may have replaced it.
            let Some(features) = read_features(&path, keys) else { continue };
            bytes += EXAMPLE_BYTES.0 + EXAMPLE_BYTES.1 * features.slots().len();
            if bytes > OFFER_BYTES_MAX {
                break;
            }
            examples.push(Example { unix_s, origin, is_spam, features });
        }
    }
    examples
}
