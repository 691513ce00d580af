//! Remembers the cluster's members, so that `[cluster] peers` needs no edit after they change.
//!
//! A node keeps the list in its data directory, and commands beside the operator's identity.
//! Both are caches: if one is missing, unreadable or of another cluster, the node file counts.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use holdfast_cluster::Member;
use serde::{Deserialize, Serialize};

use super::node_file::Config;
use super::sections::PeerSection;
use crate::tls::pem_file;

const FILE_MODE: u32 = 0o600;
const HEAD: &str = "# The members of the cluster, as Holdfast last saw them. Do not edit.\n\n";

/// The members at the last look.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownMembers {
    /// The cluster's id.
    pub cluster: String,
    /// The members.
    pub peers: Vec<PeerSection>,
    /// The node file's entries that were once right. If they differ now, they are old and no mistake.
    pub confirmed: Vec<PeerSection>,
}

impl KnownMembers {
    /// Reads the list in `file`, if it is that of `cluster`.
    pub fn read(file: &Path, cluster: &str) -> Option<KnownMembers> {
        let known: KnownMembers = toml::from_str(&pem_file::read(file).ok()?).ok()?;
        (known.cluster == cluster && !known.peers.is_empty()).then_some(known)
    }

    /// Replaces `file` atomically, unless it has this list already, and closes it to other users.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn write(&self, file: &Path) -> anyhow::Result<()> {
        if KnownMembers::read(file, &self.cluster).as_ref() != Some(self) {
            pem_file::replace(file, &format!("{HEAD}{}", toml::to_string(self)?), FILE_MODE)?;
        }
        Ok(std::fs::set_permissions(file, PermissionsExt::from_mode(FILE_MODE))?)
    }
}

impl Config {
    fn members_file(&self) -> PathBuf {
        self.node.data_dir.join("members.toml")
    }

    /// Reads the list that this node keeps in its data directory.
    pub fn recorded_members(&self) -> Option<KnownMembers> {
        let known = KnownMembers::read(&self.members_file(), &self.cluster.id)?;
        known.peers.iter().any(|peer| peer.id == self.node.id).then_some(known)
    }

    /// Records `members` in the data directory, unless this node is none of them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn record_members(&self, members: &BTreeMap<u64, Member>) -> anyhow::Result<()> {
        if !members.contains_key(&self.node.id) {
            return Ok(());
        }
        let peers = PeerSection::all_of(members);
        let before = self.recorded_members().unwrap_or_default();
        let mut confirmed = self.cluster.peers.clone();
        confirmed
            .retain(|peer| [&peers, &before.peers, &before.confirmed].iter().any(|list| list.contains(peer)));
        KnownMembers { cluster: self.cluster.id.clone(), peers, confirmed }.write(&self.members_file())
    }

    /// Returns these settings with the recorded members as `peers`.
    ///
    /// The node file adds members that joined while this node was away, which have higher ids.
    #[must_use]
    pub fn with_recorded_members(&self) -> Config {
        let mut config = self.clone();
        if let Some(KnownMembers { peers, confirmed, .. }) = self.recorded_members() {
            let highest = peers.iter().chain(&confirmed).map(|peer| peer.id).max();
            config.cluster.peers.retain(|peer| Some(peer.id) > highest);
            config.cluster.peers.splice(..0, peers);
        }
        config
    }

    /// Lists the node file's entries that never agreed with the cluster.
    pub fn unconfirmed_members(&self) -> BTreeMap<u64, Member> {
        let mut members = self.members();
        let known = self.recorded_members().unwrap_or_default();
        members.retain(|id, _| {
            !self.cluster.peers.iter().any(|peer| peer.id == *id && known.confirmed.contains(peer))
        });
        members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_replaces_old_entries_and_excuses_no_wrong_one() {
        let dir = tempfile::tempdir().unwrap();
        let text = include_str!("../../../config/node-1.toml").replace("/var/lib/holdfast", "data");
        let parse = |text: &str| Config::parse("node.toml", text, dir.path()).unwrap();
        let ids = |members: BTreeMap<u64, Member>| Vec::from_iter(members.into_keys());
        let config = parse(&text);
        let mut members = parse(&text).members();
        config.record_members(&members).unwrap();
        members.remove(&3);
        members.get_mut(&2).unwrap().address = "mx9.example.org:2510".into();
        config.record_members(&members).unwrap();
        assert_eq!(config.with_recorded_members().members(), members);
        assert!(config.unconfirmed_members().is_empty());

        assert_eq!(ids(parse(&text.replace("\"B\"", "\"X\"")).unconfirmed_members()), [2]);
        assert_eq!(
            ids(parse(&text.replace("id = 3", "id = 4")).with_recorded_members().members()),
            [1, 2, 4]
        );
        assert_eq!(ids(parse(&text.replace("dc1-0", "dc2-0")).with_recorded_members().members()), [1, 2, 3]);
    }
}
