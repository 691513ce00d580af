//! Resellers, who run the service for their customers.
//!
//! | file | content |
//! | --- | --- |
//! | `manage` | creating, listing and removing one; its name, support contact and logo |
//! | `terms` | a customer's choice of reseller, and of what that sees |
//! | `defaults` | the filter's defaults, and the job that spreads them |
//! | `senders` | the list of senders for all its customers |

pub mod defaults;
pub mod manage;
mod senders;
pub mod terms;
