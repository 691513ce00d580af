//! Pure. The answer to `panel_invite`.

use serde::{Deserialize, Serialize};

/// An invitation to the panel for a member of staff.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StaffInvitation {
    /// The person's mail address, in normal form.
    pub address: String,
    /// `superuser` or `support`.
    pub role: String,
    /// True if the person sees restricted customers.
    pub us_person: bool,
    /// True if an existing account was reset.
    pub reset: bool,
    /// The link, which works once.
    pub link: String,
    /// The end of the link, as in RFC 3339.
    pub expires_at: String,
}
