//! Checks that the data directory's file system overwrites in place, as erasure requires.
#![expect(clippy::disallowed_methods, reason = "this is the edge that asks the kernel about a mount")]

use std::fs::{self, File};
use std::path::Path;

use anyhow::ensure;
use holdfast_base::config::Config;
use rustix::fs::{IFlags, ioctl_getflags, major, minor, stat, statfs};

const EXT4_MAGIC: u32 = 0xEF53;
/// File systems that write changes to new blocks, by their statfs(2) magic number.
const COPY_ON_WRITE: [(u32, &str); 8] = [
    (0x9123_683E, "Btrfs"),
    (0x2FC1_2FC1, "ZFS"),
    (0xCA45_1A4E, "bcachefs"),
    (0xF2F5_2010, "F2FS"),
    (0x3434, "NILFS"),
    (0x2405_1905, "UBIFS"),
    (0x72B6, "JFFS2"),
    (0x00C3_6400, "CephFS"),
];

/// Refuses a file system that keeps overwritten data, or warns if the node file accepts it.
pub fn check(config: &Config) -> anyhow::Result<()> {
    let dir = std::path::absolute(&config.node.data_dir)?;
    let Some(name) = dir.ancestors().find(|dir| dir.exists()).and_then(keeps_old_data) else { return Ok(()) };
    let finding = format!("{} is on {name}, which keeps erased mail in old blocks", dir.display());
    let advice = if config.storage.key_file.as_os_str().is_empty() {
        "set [storage] key_file there: destroying that key erases every copy"
    } else {
        "those blocks stay readable until the at-rest key is rotated and destroyed"
    };
    ensure!(
        config.storage.accept_copy_on_write,
        "{finding}. Use XFS or ext4 with its defaults, or set [storage] accept_copy_on_write = true; {advice}"
    );
    tracing::warn!("{finding}; {advice}");
    Ok(())
}

/// Names the file system of `dir` if it is known to keep overwritten data.
fn keeps_old_data(dir: &Path) -> Option<&'static str> {
    match statfs(dir).ok()?.f_type as u32 {
        EXT4_MAGIC if journals_data(dir) == Some(true) => Some("ext4 with data=journal"),
        EXT4_MAGIC => {
            let flags = ioctl_getflags(File::open(dir).ok()?).ok()?;
            flags.contains(IFlags::JOURNALING).then_some("ext4 with the attribute j (data journaling)")
        }
        magic => COPY_ON_WRITE.iter().find(|(known, _)| *known == magic).map(|(_, name)| *name),
    }
}

fn journals_data(dir: &Path) -> Option<bool> {
    let device = stat(dir).ok()?.st_dev;
    let device = format!("{}:{}", major(device), minor(device));
    // The mount table omits defaults from the superblock, but a sandbox may hide the driver's list.
    let options = driver_options(&device).or_else(|| {
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        mounts.lines().find(|line| line.split(' ').nth(2) == Some(&device)).map(String::from)
    })?;
    Some(options.split([',', '\n']).any(|option| option == "data=journal"))
}

fn driver_options(device: &str) -> Option<String> {
    let link = fs::read_link(format!("/sys/dev/block/{device}")).ok()?;
    fs::read_to_string(Path::new("/proc/fs/ext4").join(link.file_name()?).join("options")).ok()
}
