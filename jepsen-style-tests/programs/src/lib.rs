//! The one way in which a test gets a program that this workspace does not build.
//!
//! `cargo suite` gives each test a `PATH` of one folder, with links to the programs of `basic.txt`.
//! [`program`] adds a link, or reports the test as skipped. A program that the test has not asked
//! for is therefore missing on every machine: in each thread, in `Drop`, and behind `sh -c`,
//! `unshare` or any other wrapper.
//!
//! An installed script keeps the machine's `PATH`, because its package answers for what it runs.
//! Outside `cargo suite` nothing is hidden, and [`program`] only looks.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The words after which a test says what it lacks.
pub const SKIPPED: &str = "skipped: needs ";

const BASIC: &str = include_str!("../basic.txt");
const WITH_HOST_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/with-host-path");

/// Variable with the folder of links of the running test.
const LINKS: &str = "HOLDFAST_LINKS";
/// Variable with the folders in which a confined test may find programs. Empty on a bare machine.
const HOST_PATH: &str = "HOLDFAST_HOST_PATH";

/// Folders that the `PATH` of a user other than root may omit.
const SYSTEM_PATH: &str = ":/usr/sbin:/usr/bin:/sbin:/bin";

/// The folder that is one test's whole `PATH`. It is removed with this value.
pub struct Links(PathBuf);

impl Links {
    /// Makes `dir` anew, with links to the basic programs.
    ///
    /// # Errors
    /// If the folder or a link cannot be made.
    pub fn create(dir: PathBuf) -> io::Result<Links> {
        drop(fs::remove_dir_all(&dir));
        fs::create_dir_all(&dir)?;
        let links = Links(dir);
        let path = own_path();
        for name in basic() {
            search(&path, name).map_or(Ok(()), |found| symlink(found, links.0.join(name)))?;
        }
        Ok(links)
    }

    /// Lets `test` see only these links. It may ask for more from the folders of `host_path`.
    pub fn confine(&self, test: &mut Command, host_path: &OsStr) {
        test.env("PATH", &self.0).env(LINKS, &self.0).env(HOST_PATH, host_path);
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Names of the programs that count as present on any Linux.
pub fn basic() -> impl Iterator<Item = &'static str> {
    BASIC.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace)
}

/// The folders in which this machine's programs are looked for.
pub fn host_path() -> OsString {
    std::env::var_os(HOST_PATH).unwrap_or_else(own_path)
}

/// True under `cargo suite --bare`, where peers outside any `PATH` must count as missing too.
pub fn is_bare() -> bool {
    host_path().is_empty()
}

/// Returns what to give to `Command::new` for a program, which wrappers find by name from now on.
/// Reports the test as skipped if the program is missing.
///
/// # Panics
/// If it is missing and `HOLDFAST_REQUIRE_PEERS` is set.
#[must_use = "the test must return if the program is missing"]
pub fn program(name: &str) -> Option<PathBuf> {
    needed(name, provide(name))
}

/// As [`program`], for all of `names`.
#[must_use = "the test must return if a program is missing"]
pub fn programs(names: &[&str]) -> Option<()> {
    names.iter().try_for_each(|name| program(name).map(drop))
}

/// As [`program`], without skipping: for a caller that can do without the program.
#[must_use]
pub fn is_installed(name: &str) -> bool {
    provide(name).is_some()
}

/// Passes on what a test needs, and reports the test as skipped if that is missing.
///
/// # Panics
/// If it is missing and `HOLDFAST_REQUIRE_PEERS` is set.
#[must_use = "the test must return if this is missing"]
pub fn needed<T>(what: &str, found: Option<T>) -> Option<T> {
    if found.is_none() {
        skip(what);
    }
    found
}

/// Reports that the calling test is skipped because this machine lacks `what`.
///
/// # Panics
/// If `HOLDFAST_REQUIRE_PEERS` is set, as it is in CI.
pub fn skip(what: &str) {
    assert!(std::env::var_os("HOLDFAST_REQUIRE_PEERS").is_none(), "{what} is not installed or not available");
    // Unlike `eprintln!`, this also shows when `cargo test` captures a test's output.
    let line = format!("{} {SKIPPED}{what}\n", std::thread::current().name().unwrap_or("a test"));
    drop(io::stderr().write_all(line.as_bytes()));
}

fn provide(name: &str) -> Option<PathBuf> {
    let found = search(&host_path(), name)?;
    let Some(links) = std::env::var_os(LINKS) else { return Some(found) };
    let target = if is_script(&found) { Path::new(WITH_HOST_PATH) } else { &found };
    if let Err(why) = symlink(target, Path::new(&links).join(name)) {
        assert_eq!(why.kind(), io::ErrorKind::AlreadyExists, "no link to {name}: {why}");
    }
    Some(name.into())
}

fn own_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(SYSTEM_PATH);
    path
}

fn search(path: &OsStr, name: &str) -> Option<PathBuf> {
    let is_program = |file: &PathBuf| {
        file.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(path).filter(|dir| dir.is_absolute()).map(|dir| dir.join(name)).find(is_program)
}

fn is_script(program: &Path) -> bool {
    let mut start = [0; 2];
    File::open(program).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"#!"
}
