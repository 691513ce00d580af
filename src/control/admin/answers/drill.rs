//! Pure. The answer that ends drills. The other steps answer with the types of their operations.

use serde::{Deserialize, Serialize};

/// The result of ending one drill, or all.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillsEnded {
    /// The drills that were running.
    pub drills: usize,
    /// Test messages that were removed.
    pub removed: usize,
}
