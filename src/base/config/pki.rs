//! Pure. The `[pki]` section of the node file.

use serde::{Deserialize, Serialize};

/// `[pki]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct PkiSection {
    /// Lets the node keep certificates signed in advance, and change to the next one by itself.
    pub self_renew: bool,
}
