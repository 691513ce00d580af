//! Asks a domain's own server whether a recipient exists, over the domain's route.
//!
//! | file | content |
//! | --- | --- |
//! | `callouts` | the limits, and the connections of each domain |
//! | `dialogue` | the questions on one connection |
//! | `cache` | remembered answers (pure) |

mod cache;
mod callouts;
mod dialogue;

pub use callouts::Callouts;
pub use dialogue::Trouble;
