//! Tests that cover every route of pages and API, driven by `permissions.txt`.

mod accessibility;
mod callers;
mod injection;
mod isolation;
mod permissions;
mod table;
mod world;

/// Fails with all faults that a test has collected.
#[track_caller]
fn assert_none(faults: &[String]) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}
