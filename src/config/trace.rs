//! Pure. The `[trace]` section of the node file.

use serde::{Deserialize, Serialize};

/// `[trace]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct TraceSection {}
