//! Sets `HOLDFAST_COMMIT` to the commit of the sources, unless the environment names one.

use std::process::Command;

/// The paths whose changes make a build differ from its commit.
const SOURCES: [&str; 5] = ["src", "cluster/src", "storage/src", "Cargo.toml", "Cargo.lock"];

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().into())
}

fn commit() -> Option<String> {
    // Unpacked sources may lie within another project's repository.
    git(&["rev-parse", "--show-prefix"]).filter(String::is_empty)?;
    let hash = git(&["rev-parse", "--short=10", "HEAD"])?;
    let changes = git(&[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?;
    Some(if changes.is_empty() { hash } else { format!("{hash}-modified") })
}

fn main() {
    let commit = std::env::var("HOLDFAST_COMMIT").ok().or_else(commit);
    println!("cargo::rustc-env=HOLDFAST_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo::rerun-if-env-changed=HOLDFAST_COMMIT");
    SOURCES.iter().for_each(|path| println!("cargo::rerun-if-changed={path}"));
    // A commit alone rebuilds only the programs that get installed.
    let reflog =
        git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|path| std::path::Path::new(path).exists());
    if let Some(reflog) = reflog.filter(|_| std::env::var("PROFILE").is_ok_and(|name| name == "release")) {
        println!("cargo::rerun-if-changed={reflog}");
    }
}
