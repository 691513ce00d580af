//! Policy for incoming mail: which client may send to which recipient.

pub(crate) mod client_policy;
pub mod dnsbl;
pub mod greylist;
pub mod recipient_policy;
pub mod users;
