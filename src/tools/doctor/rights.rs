//! Checks that the node and its scanners may open their files, each as its own user.
#![expect(clippy::disallowed_methods, reason = "it opens the scanners' folder")]

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_base::config::{Config, LogOutput, secret_file};
use holdfast_control::operations::cluster_status::PeerView;
use rustix::fs::{Access, AtFlags, access, accessat};

use super::finding::Findings;
use super::user::User;

/// The scanners' folder, beside the node file.
const FILTER_DIR: &str = "filter";

/// `own` is the view of the running node, which has tried its files from within its unit.
pub(super) fn check(config: &Config, file: &Path, own: Option<&PeerView>, findings: &mut Findings) {
    for (setting, key) in config.tls_keys().into_iter().filter(|(_, key)| key.exists()) {
        secret_file::read(&setting, key).err().into_iter().for_each(|why| findings.warn(format!("{why:#}")));
    }
    if let Some(view) = own {
        view.start_obstacle
            .iter()
            .for_each(|why| findings.fail(format!("the node would not start again: {why}")));
        view.file_failures.iter().for_each(|why| findings.fail(format!("the node reports: {why}")));
    }
    check_scanners(config, &file.with_file_name(FILTER_DIR), findings);
    check_node(config, file, findings);
}

/// Tries the files that `file` names with the rights of the node's user.
pub(super) fn check_node(config: &Config, file: &Path, findings: &mut Findings) {
    let log = if let LogOutput::File(log) = config.log_output() { Some(log) } else { None };
    let log_dir = log.as_ref().and_then(|log| Some(std::path::absolute(log).ok()?.parent()?.to_owned()));
    if let Some(dir) = log_dir.as_ref().filter(|dir| !dir.exists() && !dir.starts_with(&config.node.data_dir))
    {
        findings.fail(format!(
            "[log] output: there is no directory {}; create it for the node's user",
            dir.display()
        ));
    }
    let log = log.filter(|log| log.exists()).or(log_dir);
    // The owner of the data directory is the node's user. Root reads everything.
    let Some(owner) = config.node.data_dir.metadata().ok().filter(|owner| owner.uid() != 0) else {
        return findings.else_ok("the keys are private");
    };
    let user = User::owning(&owner);
    let mut paths = Vec::from_iter(config.clone().paths().map(|path| path.clone()));
    paths.push(file.into());
    paths.extend(log.clone());
    let needs = Vec::from_iter(paths.into_iter().filter_map(|path| {
        let is_socket = config.filter.scanners().any(|(_, socket)| socket == path);
        let writes = is_socket || path == config.filter.corpus || Some(&path) == log.as_ref();
        Some((path.canonicalize().ok()?, std::path::absolute(path).ok()?, writes))
    }));
    let Some(obstacles) = user.run(|| Vec::from_iter(needs.iter().filter_map(obstacle))) else {
        return findings.warn(format!("the rights of user {} were not tried; run doctor as root", user.uid));
    };
    for (verb, path) in obstacles {
        let path = path.display();
        let group = user.group_name();
        let mode = match verb {
            "read" => "g+r",
            "enter" => "g+x",
            _ => "g+w",
        };
        findings.fail(format!(
            "user {}, who owns the data directory, may not {verb} {path}; give group {} that right: \
             chgrp {group} {path} && chmod {mode} {path}",
            user.uid, user.groups[0]
        ));
    }
    findings.else_ok(format!("the keys are private, and user {} can read its files", user.uid));
}

/// Names a file, or the first directory on the way to it, that keeps this thread's user out.
fn obstacle((real, named, writes): &(PathBuf, PathBuf, bool)) -> Option<(&'static str, PathBuf)> {
    access(named, if *writes { Access::WRITE_OK } else { Access::READ_OK }).err()?;
    let closed = |path: &PathBuf| {
        path.ancestors()
            .skip(1)
            .filter(|dir| access(*dir, Access::EXEC_OK).is_err())
            .last()
            .map(PathBuf::from)
    };
    Some(match closed(named).or_else(|| closed(real)) {
        Some(dir) => ("enter", dir),
        None => (if *writes { "write to" } else { "read" }, real.clone()),
    })
}

/// A scanner's unit mounts `dir` elsewhere, so the directories above it do not count.
fn check_scanners(config: &Config, dir: &Path, findings: &mut Findings) {
    let Ok(opened) = File::open(dir) else { return };
    let names = |below: &Path| {
        let entries = fs::read_dir(dir.join(below)).into_iter().flatten().flatten();
        Vec::from_iter(entries.map(|entry| below.join(entry.file_name())))
    };
    let mut files = names(Path::new(""));
    files.extend(names(Path::new("lists")));
    for (scanner, _) in config.filter.scanners() {
        let is_closed =
            |file: &&PathBuf| accessat(&opened, *file, Access::READ_OK, AtFlags::empty()).is_err();
        let closed = User::named(scanner.unit())
            .and_then(|it| it.run(|| Vec::from_iter(files.iter().filter(is_closed))));
        for file in closed.into_iter().flatten().map(|file| dir.join(file).display().to_string()) {
            findings.fail(format!(
                "the scanners may not read {file}, and may fail at their next start; run `chmod a+rX {file}`"
            ));
        }
    }
}
