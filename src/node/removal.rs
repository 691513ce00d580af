//! Ends a removed node. It erases its mail if the cluster has it all, or else says how to save it.
//!
//! The node notes that it is relieved, and starts again, because only a closed log can be erased
//! whole. After a crash, the next start does that.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use holdfast_base::config::Config;
use holdfast_base::tls::pem_file;
use holdfast_cluster::Removal;
use holdfast_storage::disk::Disk;
use holdfast_storage::log::folder::LogFolder;

use super::drill::helpers::exec_node;

/// The file that says that the cluster has all of this node's mail.
const RELIEVED: &str = "RELIEVED";

/// The last message of a node that is no longer a member.
#[derive(Debug, thiserror::Error)]
#[error("{0} the directory; the machine can join again under a new id")]
pub struct RemovedNode(String);

impl RemovedNode {
    /// The exit status, on which a service manager must not restart the node.
    pub const EXIT_STATUS: u8 = 5;

    pub(super) fn new(config: &Config, removal: Removal) -> RemovedNode {
        let advice = match removal {
            Removal::Removed { .. } => {
                "Its data directory still holds mail; if the cluster lacks any, save it with"
            }
            Removal::Dropped { .. } | Removal::Recorded => {
                "It may hold mail that the cluster lacks; save that with"
            }
        };
        let dir = config.node.data_dir.display();
        RemovedNode(format!("{removal}. {advice} `holdfast store export {dir} --to FOLDER`. Then wipe"))
    }
}

/// Replaces the process by one that erases the mail. Returns only an error.
pub(super) fn restart_to_erase(config: &Config, program: &Path) -> anyhow::Result<()> {
    pem_file::replace(
        &config.node.data_dir.join(RELIEVED),
        "The cluster has all of this node's mail.\n",
        0o600,
    )?;
    Err(exec_node(program, std::env::args_os().skip(1).collect())).context("starting again to erase the mail")
}

/// Erases the log and its index, and fails with [`RemovedNode`], if the cluster has this node's mail.
pub(super) fn erase_if_relieved(config: &Config, disk: &Arc<dyn Disk>) -> anyhow::Result<()> {
    let dir = &config.node.data_dir;
    if !dir.join(RELIEVED).exists() {
        return Ok(());
    }
    let erase = || {
        let folder = LogFolder::new(disk.clone(), "removed".into());
        folder.take_log()?;
        folder.erase()?;
        let entries = std::fs::read_dir(dir)?.flatten();
        let mut indexes = entries.filter(|it| it.file_name().to_string_lossy().starts_with("index"));
        indexes.try_for_each(|it| std::fs::remove_dir_all(it.path()))
    };
    erase().with_context(|| format!("erasing the mail of this removed node in {}", dir.display()))?;
    let text = "this node was removed from the cluster, which has all its mail, and has erased its copies. \
                Its traces still name addresses, so wipe";
    Err(RemovedNode(text.into()).into())
}
