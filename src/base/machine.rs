//! Tells whether two nodes run on one machine, whatever their labels say.
#![expect(clippy::disallowed_methods, reason = "reads one file of the kernel")]

use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_core::text::hex;

/// Returns a name that nodes share only if they share a running kernel; empty if that is unknown.
///
/// `/etc/machine-id` would not do: containers on one host differ in it, and cloned machines do not.
pub fn id() -> &'static str {
    static ID: LazyLock<String> = LazyLock::new(|| {
        let boot = std::fs::read("/proc/sys/kernel/random/boot_id");
        boot.map(|it| hex(&digest(&SHA256, &it).as_ref()[..8])).unwrap_or_default()
    });
    &ID
}

/// True if there are several of these `ids`, and all are known and the same.
pub fn is_one<'a>(ids: impl IntoIterator<Item = Option<&'a str>>) -> bool {
    let ids = Vec::from_iter(ids.into_iter().map(Option::unwrap_or_default));
    ids.len() > 1 && ids.iter().all(|id| !id.is_empty() && *id == ids[0])
}

#[test]
fn only_known_and_equal_ids_are_one_machine() {
    assert!(is_one([Some(id()), Some(id())]));
    for ids in [&[Some("a"), Some("b")][..], &[Some("a"), None], &[Some(""), Some("")], &[Some("a")]] {
        assert!(!is_one(ids.iter().copied()), "{ids:?}");
    }
}
