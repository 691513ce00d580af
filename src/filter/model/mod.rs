//! The learned model, whose points add to those of rspamd.
//!
//! | file | content |
//! | --- | --- |
//! | `features` | from a message to the slots of its words |
//! | `weights` | a model: its bytes, and its points for a message |
//! | `choice` | the record that says which model counts |
//! | `rounds` | the record of the last rounds of training |
//! | `in_use` | the model that this node has loaded |
//!
//! It adds −5 to 10 points, as the rule `HOLDFAST_LEARNED`, for domains with the setting `learned`;
//! `filter model` tells if some lack it. A very short message gets 5 at most. Outgoing mail gets
//! none, nor does encrypted mail without readable text.
//!
//! Whoever has a model can test whether a word was in its mail. So it is stored like mail, in the
//! Raft log: replicated, encrypted at rest, and overwritten when it is replaced. Words of only one
//! message are left out. No backup or rescue has it, and `cluster recover` drops a damaged one.
//! While a node lacks it, `status --check` fails and an alert fires, but mail flows.

pub mod choice;
pub mod features;
pub mod in_use;
pub mod rounds;
pub mod weights;
