//! Renews certificates and replaces the authority, from the machine that has `ca.key`.
//!
//! Only certificates and public keys cross the network. The nodes' side is in
//! [`holdfast_control::operations::pki`].
//!
//! | file | content |
//! | --- | --- |
//! | `survey` | asking every member for its certificates |
//! | `directory` | the authority's directory, and the operators' files in it |
//! | `renewal` | `pki renew` |
//! | `rotation` | `pki rotate-ca` |
//! | `bundle`, `spare` | the format of bundles; the pairs and bundles that a rotation leaves for lost nodes |
//! | `service_keys` | the other keys of a new service |
//! | `event` | the progress that both report |

pub mod bundle;
pub mod directory;
pub mod event;
pub mod renewal;
pub mod rotation;
pub mod service_keys;
mod spare;
pub mod survey;
