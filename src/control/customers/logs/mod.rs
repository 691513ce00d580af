//! The log of a customer's mail, from the journals of all nodes.
//!
//! The nodes narrow their records to the caller's scope before they answer, so nothing foreign
//! reaches this module.
//!
//! | file | content |
//! | --- | --- |
//! | `access` | the caller's scope; the nodes' statements within it |
//! | `list` | the search |
//! | `story` | one message's way, and its receipt |

mod access;
pub mod list;
pub mod story;
