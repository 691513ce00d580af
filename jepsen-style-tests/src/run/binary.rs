//! Finds and runs the program under test.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The product's binary, built beside this test.
///
/// # Panics
/// If it was not built.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("HOLDFAST_BINARY") {
        return path.into();
    }
    let mut dir = std::env::current_exe().expect("a test knows where it stands");
    while dir.pop() {
        let candidate = dir.join("holdfast");
        if candidate.is_file() {
            return candidate;
        }
    }
    panic!("target/*/holdfast is missing: run the tests of the whole workspace");
}

/// The program of the version from which upgrades are tested. Skips the test if it is missing.
pub fn older_binary() -> Option<PathBuf> {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/older/holdfast");
    let path = std::env::var_os("HOLDFAST_OLDER_BINARY").map_or(built, PathBuf::from);
    crate::tools::needed(
        "the program that jepsen-style-tests/build-older builds",
        path.is_file().then_some(path),
    )
}

/// Runs the product's command line to its end.
///
/// # Panics
/// If it cannot be started.
pub fn holdfast(args: &[&str]) -> Output {
    Command::new(binary()).args(args).stdin(Stdio::null()).output().expect("the binary runs")
}
