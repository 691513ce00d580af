//! The log of a customer's mail, from the journals of all nodes.
//!
//! Nodes and stores narrow their records to the customer before they answer, so nothing foreign
//! reaches this module.
//!
//! | file | content |
//! | --- | --- |
//! | `access` | the caller's scope; the nodes' statements within it |
//! | `list` | the search |
//! | `feed` | mail events and activity for a customer's SIEM |
//! | `story` | one message's way, and its receipt |
//! | `stored` | the stores' part of both |
//! | `retention` | a customer's retention, hold and leaving |
//! | `stores` | the stores' records and policy; export and destruction |

mod access;
pub mod feed;
pub mod list;
pub mod retention;
mod stored;
pub mod stores;
pub mod story;
