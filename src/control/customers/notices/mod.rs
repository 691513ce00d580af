//! A customer's contacts, and the tasks that tell them of outages.
//!
//! | file | content |
//! | --- | --- |
//! | `contacts` | reading and changing them; a test |
//! | `watch` | the primary's leader looks for outages, and calls webhooks |
//! | `postmaster` | the same task for the operator's own routes |

pub mod contacts;
mod postmaster;
mod watch;
