//! The learned model, whose points add to those of rspamd.
//!
//! | file | content |
//! | --- | --- |
//! | `features` | from a message to the slots of its words |
//! | `weights` | a model: its bytes, and its points for a message |
//! | `choice` | the record that says which model counts |
//! | `in_use` | the model that this node has loaded |

pub mod choice;
pub mod features;
pub mod in_use;
pub mod weights;
