//! Draws marks from the kernel, which reseeds when it learns that its machine was cloned.

use rustix::rand::{GetRandomFlags, getrandom};

use super::lineage::Mark;

/// Returns a mark that no other leader has, whatever state it started from.
pub(crate) fn new_mark() -> Mark {
    let mut bytes = [0; 8];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("a read of up to 256 bytes cannot fail");
    Mark(bytes)
}
