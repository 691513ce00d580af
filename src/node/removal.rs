//! The error that ends a removed node. It tells the operator what to do with the node's mail.

use holdfast_base::config::Config;
use holdfast_cluster::Removal;

/// The last message of a node that is no longer a member.
#[derive(Debug, thiserror::Error)]
#[error("{removal}. {advice} `{export}`. Then wipe the directory; the machine can join again under a new id")]
pub struct RemovedNode {
    removal: Removal,
    advice: &'static str,
    export: String,
}

impl RemovedNode {
    /// The exit status, on which a service manager must not restart the node.
    pub const EXIT_STATUS: u8 = 5;

    pub(super) fn new(config: &Config, removal: Removal) -> RemovedNode {
        let mut export = format!("holdfast store export {} --to FOLDER", config.node.data_dir.display());
        if !config.storage.key_file.as_os_str().is_empty() {
            export += &format!(" --key-file {}", config.storage.key_file.display());
        }
        let advice = match removal {
            Removal::Removed { .. } => {
                "Its data directory still holds mail; if the cluster lacks any, save it with"
            }
            Removal::Dropped { .. } | Removal::Recorded => {
                "It may hold mail that the cluster lacks; save that with"
            }
        };
        RemovedNode { removal, advice, export }
    }
}
