//! Pure. The types of the admin port's answers, which the node writes and the client reads.
//!
//! Scripts depend on the keys and values, and the client may be older or newer than the node:
//!
//! | case | rule |
//! | --- | --- |
//! | a key is added | it is an `Option` or has a default, because older nodes leave it out |
//! | a key is unknown | the type ignores it, and `--json` still prints it |
//! | a word may be unknown | it is a `String`, or its enum has a variant for all others |
//! | a key may be null or absent | it is an `Option<Option<_>>`, read with `present` |

pub mod audit;
pub mod drill;
pub mod invitation;
pub mod mailboxes;
pub mod members;
pub mod pause;
pub mod queue;
pub mod route_check;
pub mod route_text;
pub mod routes;
pub mod shape;
pub mod status;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Deserializer};

/// Reads a key that is present, so that null differs from an absent key.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(value: D) -> Result<Option<T>, D::Error> {
    T::deserialize(value).map(Some)
}
