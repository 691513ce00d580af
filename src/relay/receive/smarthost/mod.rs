//! The listeners for customers' outgoing mail. `tenancy::sending` has the rules that they apply.
//!
//! | file | content |
//! | --- | --- |
//! | `gate` | the decisions at AUTH and MAIL |
//! | `provenance` | what a header tells of its customer, and of its way so far |
//! | `submission` | one message: its last check and its signature |
//! | `borrowing` | other clusters' shares of a customer's limits |
//! | `refusals` | the way of refusals to their customer's page |

mod borrowing;
pub mod gate;
pub(super) mod provenance;
pub mod refusals;
pub(super) mod submission;
