//! The listeners for customers' outgoing mail. `tenancy::sending` has the rules that they apply.
//!
//! | file | content |
//! | --- | --- |
//! | `gate` | the decisions at AUTH and MAIL |
//! | `submission` | one message: its missing fields, its last check and its signature |
//! | `refusals` | the way of refusals to their customer's page |

pub mod gate;
pub mod refusals;
pub(super) mod submission;
