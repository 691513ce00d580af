//! The version of this build. `src/build.rs` finds the commit, and `main` passes it down, so that a
//! new commit rebuilds no library.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit. Only the first call counts.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit; it ends in `-modified` if the sources differed from it.
pub(crate) fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// Returns the release and the commit, such as `1.0.0 (46b31f8a2c)`.
pub fn version() -> String {
    format!("{} ({})", env!("CARGO_PKG_VERSION"), commit())
}
