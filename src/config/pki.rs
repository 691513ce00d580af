//! Pure. The `[pki]` section of the node file.

use serde::{Deserialize, Serialize};

/// `[pki]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct PkiSection {}
