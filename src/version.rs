//! The version of this build. `src/build.rs` finds the commit.

/// The release and the commit, such as `0.1.0 (46b31f8a2c)`.
pub(crate) const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("HOLDFAST_COMMIT"), ")");
/// The commit; it ends in `-modified` if the sources differed from it.
pub(crate) const COMMIT: &str = env!("HOLDFAST_COMMIT");
