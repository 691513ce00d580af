//! Sets `HOLDFAST_COMMIT` to the commit of the sources, unless the environment names one.

use std::process::Command;

/// Entries of `src` that are no part of the program.
const NOT_COMPILED: [&str; 2] = ["simulation", "tests.rs"];

/// Returns the paths whose changes make a build differ from its commit.
fn sources() -> Vec<String> {
    let names = std::fs::read_dir("src").expect("the sources can be listed").flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    let own = names.filter(|name| !NOT_COMPILED.contains(&name.as_str())).map(|name| format!("src/{name}"));
    own.chain(["cluster/src", "storage/src", "Cargo.toml", "Cargo.lock"].map(String::from)).collect()
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().into())
}

fn commit(sources: &[String]) -> Option<String> {
    // Unpacked sources may lie within another project's repository.
    git(&["rev-parse", "--show-prefix"]).filter(String::is_empty)?;
    let hash = git(&["rev-parse", "--short=10", "HEAD"])?;
    let changes = git(&Vec::from_iter(
        ["status", "--porcelain", "--"].into_iter().chain(sources.iter().map(String::as_str)),
    ))?;
    Some(if changes.is_empty() { hash } else { format!("{hash}-modified") })
}

fn main() {
    let is_release = std::env::var("PROFILE").is_ok_and(|name| name == "release");
    let sources = sources();
    let commit = std::env::var("HOLDFAST_COMMIT").ok().or_else(|| commit(&sources));
    println!("cargo::rustc-env=HOLDFAST_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo::rerun-if-env-changed=HOLDFAST_COMMIT");
    sources.iter().for_each(|path| println!("cargo::rerun-if-changed={path}"));
    // A commit alone rebuilds only the programs that get installed.
    let reflog =
        git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|path| std::path::Path::new(path).exists());
    if let Some(reflog) = reflog.filter(|_| is_release) {
        println!("cargo::rerun-if-changed={reflog}");
    }
}
