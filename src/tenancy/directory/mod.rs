//! Directories, which keep mailbox lists up to date. "No answer" is never "nobody".
//!
//! | file | content |
//! | --- | --- |
//! | `settings` | a directory and its source |
//! | `feed` | a domain's link to a directory |
//! | `reading` | the addresses that one whole reading found |
//! | `decision` | what a reading may change in a list |
//! | `result` | what it did |
//! | `runs` | requests, the schedule and the last run |

pub mod decision;
pub mod feed;
pub mod reading;
pub mod result;
pub mod runs;
pub mod settings;
