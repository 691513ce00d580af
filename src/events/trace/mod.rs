//! The journal of each message's way, and receipts.
//!
//! Each node journals the mail log's events about messages. On request it makes a statement of its
//! own records, and signs it for a receipt. The statements of all nodes merge into stories.
//!
//! | file | content |
//! | --- | --- |
//! | `feed` | the buffer between the mail log and the journal |
//! | `journal` | the journal's thread, and reading beside it |
//! | `files`, `frame` | retention, gaps and key changes; the bytes on disk |
//! | `attribution`, `tally`, `tally_file` | the owners of new records; counts of their mail; those on disk |
//! | `query`, `search`, `account` | queries; from mail events to a message's steps |
//! | `scope`, `listing`, `refusal` | what a customer sees; a node's part of its list |
//! | `newest` | the files that a customer's search may pass over |
//! | `statement` | a node's answer, as it is sent and signed |
//! | `story`, `wording` | merging one cluster's statements, and putting the result into words |
//! | `stories`, `outline` | a receipt's stories, also across a fleet; that fleet's clusters |
//! | `receipt`, `page`, `signature`, `verify` | receipts as JSON and HTML, and their checks |
//! | `look`, `uptime` | operators' reads; the seconds in which the node took mail |
//! | `rows/` | from all nodes' journals to each customer's rows and figures |
//! | `evidence/` | an auditor's document, as signed JSON and HTML |

pub mod account;
pub mod attribution;
pub mod evidence;
pub mod feed;
mod files;
mod frame;
pub mod journal;
pub mod listing;
pub mod look;
mod newest;
pub mod outline;
pub mod page;
mod query;
pub mod receipt;
pub mod refusal;
pub mod rows;
pub mod scope;
pub mod search;
pub mod signature;
pub mod statement;
pub mod stories;
pub mod story;
pub mod tally;
mod tally_file;
pub mod uptime;
pub mod verify;
pub mod wording;

#[cfg(test)]
mod tests;
