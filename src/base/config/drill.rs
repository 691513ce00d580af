//! Pure. The `[drill]` section of the node file.

use serde::{Deserialize, Serialize};

/// `[drill]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct DrillSection {
    /// Lets a drill crash, freeze, isolate or restart this node, or make its disk appear full.
    pub allow_faults: bool,
}
