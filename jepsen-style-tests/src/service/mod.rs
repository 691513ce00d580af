//! The soak of the whole service: a fleet with customers and log stores, under faults.
//!
//! | file | content |
//! | --- | --- |
//! | `soak` | the order of a run |
//! | `site` | a fleet with panel, smarthost and real scanners |
//! | `customers`, `traffic` | three customers and what their people do; their mail |
//! | `stores` | a log store for each cluster |
//! | `fates`, `evidence`, `levels` | the checks: of each message; of logs and evidence; of memory and disk |

mod customers;
mod evidence;
mod fates;
mod levels;
pub(crate) mod site;
pub mod soak;
mod stores;
mod traffic;

/// A promise that was checked, with its figures.
pub struct Finding {
    /// True if it held.
    pub holds: bool,
    /// The promise and the figures.
    pub text: String,
}

impl Finding {
    /// Holds if there are no `exceptions`, and names the first ones.
    fn unless(text: String, exceptions: impl Iterator<Item = String>) -> Finding {
        match &Vec::from_iter(exceptions)[..] {
            [] => Finding { holds: true, text },
            all => Finding {
                holds: false,
                text: format!("{text}, except {}: {}", all.len(), all[..all.len().min(10)].join("; ")),
            },
        }
    }
}
