//! The log store: it fetches a cluster's journals, keeps 30 days clear, and archives each day.
//!
//! Each step writes under a name that its repetition would choose again, and counts by one rename.
//!
//! | file | content |
//! | --- | --- |
//! | `settings`, `programs`, `disk` | its file; `zstd` and `rclone`; durable files |
//! | `archive_keys`, `rewrapping` | the keys of archives; wrapping them for other superusers |
//! | `layout` | the names in its directory and in the archive |
//! | `spool` | fetched rounds, their rows, and the split into clear files |
//! | `compressing`, `joining` | writing many of those at once; fewer files for an archived day |
//! | `archive`, `clickhouse` | the two optional servers |
//! | `store` | the state that its threads share |
//! | `sealing`, `expiry`, `verify` | making, deleting and checking archives |
//! | `search`, `answers` | the nodes' questions |
//! | `changes` | the list of changes that a restore has lost |
//! | `upkeep`, `run` | the thread for slow work; the start, and the calls to the nodes |
//!
//! | when | step |
//! | --- | --- |
//! | each second | fetches new lines into `spool/`, where they can be searched |
//! | each hour | splits them by customer into `clear/` |
//! | at the start, and each hour | tests its permissions by writing `archive/probe-STORE` |
//! | an hour after a UTC day's end | encrypts the day, reads it back, and lists it in a manifest |
//! | after that | joins each customer's hourly files of that day |
//! | 30 days after a day's end | deletes its clear files, if it is archived |
//! | at the end of the retention | deletes the archive, and records that in a manifest |
//!
//! A new store first fetches the activity of 400 days. Until then it is behind: new mail can be
//! searched, but nothing is archived or exported.
#![expect(
    clippy::disallowed_methods,
    reason = "the store is a process of its own, with its own files and sockets"
)]

mod answers;
mod archive;
pub mod archive_keys;
mod changes;
mod clickhouse;
mod compressing;
mod disk;
mod expiry;
mod joining;
mod layout;
pub(crate) mod programs;
mod rewrapping;
pub mod run;
mod sealing;
mod search;
pub mod settings;
mod spool;
mod store;
mod upkeep;
mod verify;
