//! The operator's side of backups: the file, and the requests that fill it and load it.
//!
//! | file | content |
//! | --- | --- |
//! | `file` | the format: header, frames, digests and encryption |
//! | `contents` | reading a whole file, and counting what it holds |
//! | `take` | `holdfast backup` |
//! | `restore` | `holdfast restore` |
//!
//! A backup has:
//!
//! * routes with their settings, recipient lists, pauses, MTA-STS policies, and wrapped DKIM keys;
//! * revoked operators, the audit log, and the results of drills;
//! * customers, also restricted ones, with their domains, activity, contacts and daily counts;
//! * people with password hashes, second factors and recovery codes; invitations and API keys;
//! * credentials for sending, limits, suspensions, and announced sending addresses;
//! * filter settings and sender lists, and each mailbox's rights, addresses and start date;
//! * directories and single sign-on, with their passwords and secrets;
//! * retention periods, legal holds, statements for auditors, and the names of log archives.
//!
//! It lacks:
//!
//! * queued, quarantined and reported mail, release requests, and the filter's learned model;
//! * hourly counts, the greylist, trace data, test mails, and each domain's delivery status;
//! * sessions, login links, rate limits, and the records of usage and refusals for sending;
//! * cached answers about recipients, the log archives, and the wrapping key;
//! * the membership, which comes from the configuration files, and the clusters of a fleet.

pub mod contents;
pub(crate) mod file;
pub mod restore;
#[cfg(feature = "sim")]
pub mod samples;
pub mod take;
#[cfg(test)]
mod tests;
