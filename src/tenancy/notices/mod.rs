//! Tells customers and the postmaster of outages and kept mail, by mail and by webhook.
//!
//! A notice commits with the record that says that it was given, so no leader's death loses or
//! repeats one. Notices name domains, reasons and counts, and never a recipient.
//!
//! | file | content |
//! | --- | --- |
//! | `contacts` | who is told |
//! | `outage` | when an outage is told, and when its end |
//! | `rejected` | when kept mail is told of, outside an outage |
//! | `notice` | a notice, its words, and its way to each contact |
//! | `pending` | a notice that no server has taken yet, and who gets it next |
//! | `heard` | the notices that were taken, after which kept mail may end |
//! | `postmaster` | the same notices for the operator's own routes |
//! | `webhook` | calls that wait, and their signature |

pub mod contacts;
pub mod heard;
pub mod notice;
pub mod outage;
pub mod pending;
pub mod postmaster;
pub mod rejected;
pub mod webhook;
