//! Acts with the rights of another user, so that the kernel decides what that user may open.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

pub(super) struct User {
    pub(super) uid: u32,
    /// The primary group first.
    pub(super) groups: Vec<u32>,
}

/// Asks `id`, which also knows users from LDAP and systemd.
fn ids(option: &str, user: &str) -> Option<Vec<u32>> {
    let output = Command::new("id").args([option, "--", user]).output().ok()?;
    let ids = String::from_utf8(output.stdout).ok()?.split_whitespace().map(|id| id.parse().ok()).collect();
    Option::filter(ids, |ids: &Vec<u32>| output.status.success() && !ids.is_empty())
}

impl User {
    pub(super) fn named(name: &str) -> Option<User> {
        Some(User { uid: ids("-u", name)?[0], groups: ids("-G", name)? })
    }

    /// Returns the owner of a file. One without an account has only the file's group.
    pub(super) fn owning(file: &Metadata) -> User {
        User { uid: file.uid(), groups: ids("-G", &file.uid().to_string()).unwrap_or(vec![file.gid()]) }
    }

    /// Returns the name of the primary group, or else its number.
    pub(super) fn group_name(&self) -> String {
        let output = Command::new("id").args(["-gn", &self.uid.to_string()]).output().ok();
        let name = output.filter(|it| it.status.success()).and_then(|it| String::from_utf8(it.stdout).ok());
        name.map_or(self.groups[0].to_string(), |name| name.trim().into())
    }

    /// Runs `work` on a thread with this user's rights. Returns `None` if this process may not take them.
    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Option<T> {
        let as_user = || {
            if geteuid().as_raw() != self.uid {
                let groups = Vec::from_iter(self.groups.iter().map(|id| Gid::from_raw(*id)));
                set_thread_groups(&groups).ok()?;
                set_thread_gid(groups[0]).ok()?;
                set_thread_uid(Uid::from_raw(self.uid)).ok()?;
            }
            Some(work())
        };
        std::thread::scope(|scope| scope.spawn(as_user).join().ok().flatten())
    }
}
