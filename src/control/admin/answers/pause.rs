//! Pure. Pauses of delivery, and the answer to `route_pause`.

use holdfast_core::queue::tables::pauses::RoutePause;
use serde::{Deserialize, Serialize};

use crate::operations::shared_config::PauseSet;

/// A running pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// The reason, for other operators.
    pub because: String,
    /// The operator's name.
    pub by: String,
    /// The start, in seconds since 1970.
    pub since: u64,
}

/// The result of pausing or resuming a name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PauseChanged {
    /// The name, in normal form.
    pub domain: String,
    /// The pause that ran under this name before.
    pub was: Option<Pause>,
    /// True if a route other than `*` covers the name.
    pub routed: bool,
    /// The name of a pause that covers it now.
    pub paused_as: Option<String>,
}

impl Pause {
    /// Describes the pause that runs under `name`.
    pub fn new(name: &str, pause: &RoutePause) -> Pause {
        Pause {
            domain: name.into(),
            because: pause.because.clone(),
            by: pause.by.clone(),
            since: pause.since_unix_s,
        }
    }
}

impl From<&PauseSet> for PauseChanged {
    fn from(set: &PauseSet) -> PauseChanged {
        PauseChanged {
            domain: set.name.clone(),
            was: set.was.as_ref().map(|was| Pause::new(&set.name, was)),
            routed: set.is_routed,
            paused_as: set.paused_by.clone(),
        }
    }
}
