//! Pure. Feature levels, which decide the versions that can read the log and the checkpoints.
//!
//! Each command and row starts with the lowest level that can express it, so older versions read
//! everything that uses no new feature. A new feature is refused until the cluster's level allows
//! it. A log entry raises that level once every member supports the higher one.
//!
//! A cluster can therefore be upgraded node by node, and downgraded until the level has risen.
//! A node that meets an unknown level stops; it skips nothing.
//!
//! | level | adds |
//! | --- | --- |
//! | 2 | everything not named below |
//! | 3 | pinned keys of routes; the cluster's level itself |
//! | 4 | non-ASCII addresses and headers, and DSN options, appended to each command and row |
//! | 5 | mailbox lists, in their own rows; routes to LMTP servers |
//! | 6 | greylisting: the route option and the greylist's rows |
//! | 7 | mail that must be sent with TLS because of its listener |
//! | 8 | replicated MTA-STS policies, in their own rows |
//! | 9 | limits of routes; the audit log and revoked operators; the ledger |
//! | 10 | records and traffic counts, in their own rows; guarded routes |
//! | 11 | holds, pauses and atomic changes of the configuration; the submitter of each message |
//! | 12 | in the small tables: the counts of a long queue, and the recent ids in packed pages |
//! | 13 | [tagged fields](super::tagged) of settings and envelopes; routes in their own rows |
//! | 14 | the steps of a restore, and the row of its state |
//! | 15 | fleets: the roster, custody, copies and the journal of settings |
//! | 16 | customers' outgoing mail: its counts, reached limits and refusals |
//! | 17 | the filter's judgement; quarantined recipients, and their two tables |
//! | 18 | records that older nodes would misread: suspensions, recovery codes, customers' keys |
//! | 19 | more such records: directories and single sign-on |
//! | 20 | the last change of each setting of a fleet, and the steps of a merge |
//! | 21 | records that older nodes would ignore: the addresses and beginnings of mailboxes |
//! | 22 | the filter's learned model; the classes `impersonation` and `bulk`; protected names |
//! | 23 | partitions of the records; blocks of the activity, compressed counts; more addresses |
//! | 24 | packed lists of senders; counts that a node saves |
//! | 25 | more room for the history |
//! | 26 | cells in the roster; loans of sending limits between clusters |
//! | 27 | records that older nodes cannot read: resellers and their people |
//! | 28 | a former leader's open hand-offs; a keeper's watermarks, in the small tables |
//! | 29 | rejected mail that is kept; the record by which a restore stays unfinished |
//! | 30 | keys of signatures that replace the cluster's first secret |
//! | 31 | marks of leaders in the log; the table of forks, and the tags 1012 and 1013 |
//!
//! A new field of a domain's settings or of an envelope needs a tag, and no level.

/// The oldest level that is read, and the level of a cluster that was never raised.
pub const OLDEST: u8 = 2;
/// The newest level that this version knows.
pub const NEWEST: u8 = 31;
/// The level that routes with pinned keys need.
pub const PINS: u8 = 3;
/// The level that envelope extensions and non-ASCII addresses need.
pub const EXTENSIONS: u8 = 4;
/// The level that routes to LMTP servers need.
pub const LMTP: u8 = 5;
/// The level that lists of mailboxes need.
pub const MAILBOXES: u8 = 5;
/// The level that greylisting needs.
pub const GREYLIST: u8 = 6;
/// The level that a listener's `outbound_tls = "require"` needs.
pub const OUTBOUND_TLS: u8 = 7;
/// The level that replicated MTA-STS policies need.
pub const POLICIES: u8 = 8;
/// The level that limits of routes need.
pub const ROUTE_LIMITS: u8 = 9;
/// The level that the audit log and revocations need.
pub const AUDIT: u8 = 9;
/// The level from which the ledger counts messages.
pub const LEDGER: u8 = 9;
/// The level that records need, and with them the panel.
pub const RECORDS: u8 = 10;
/// The level that routes to hosts named by customers need.
pub const GUARDED_ROUTES: u8 = 10;
/// The level from which traffic is counted by hour.
pub const TRAFFIC: u8 = 10;
/// The level that holds of messages need.
pub const HOLDS: u8 = 11;
/// The level that pauses, and changes of several routes or lists at once, need.
pub const CONFIGURE: u8 = 11;
/// The level from which a message names its client and user.
pub const SUBMITTER: u8 = 11;
/// The level from which checkpoints store the counts of a long queue.
pub const COUNTS: u8 = 12;
/// The level that tagged fields need, and from which each route has its own row.
pub const TAGS: u8 = 13;
/// The level that a restore needs.
pub const RESTORE: u8 = 14;
/// The level that a fleet needs.
pub const FLEET: u8 = 15;
/// The level that customers' outgoing mail needs.
pub const SENDING: u8 = 16;
/// The level that the filter and its quarantine need.
pub const FILTER: u8 = 17;
/// The level that suspended customers, recovery codes, customers' own keys and `logs_view` need.
pub const ACCOUNTS: u8 = 18;
/// The level that directories and single sign-on need.
pub const DIRECTORIES: u8 = 19;
/// Adds log stores, retention and legal holds, which an older node would not honour.
pub const LOG_STORES: u8 = DIRECTORIES;

/// The level from which a fleet merges settings that have diverged.
pub const MERGES: u8 = 20;
/// The level that mailboxes with several addresses, groups and new holders need.
pub const HOLDERS: u8 = 21;
/// The level that a learned model, protected names and the classes of impersonation and bulk mail need.
pub const PROTECTION: u8 = 22;
/// The level from which the records have partitions, the history is compressed, and lists hold more addresses.
pub const PARTITIONS: u8 = 23;
/// The level from which lists of senders are packed.
pub const PACKED_SENDERS: u8 = 24;
/// The level from which a node saves its waiting counts.
pub const SAVED_COUNTS: u8 = PACKED_SENDERS;
/// The level from which the history has 768 MiB.
pub const LARGER_HISTORY: u8 = 25;
/// The level that a second cell needs.
pub const CELLS: u8 = 26;
/// The level from which the clusters of a fleet lend each other their shares of a limit.
pub const LENDING: u8 = CELLS;
/// The level that resellers need.
pub const RESELLERS: u8 = 27;
/// The level from which a leader tells its successor of open hand-offs.
pub const HAND_OFFS: u8 = 28;
/// The level from which a keeper records up to where it had all rows of a home.
pub const WATERMARKS: u8 = HAND_OFFS;
/// The level from which rejected mail can be kept. It comes with the tags 33, 34 and 1009 to 1011.
pub const REJECTIONS: u8 = 29;
/// The level from which a restored cluster takes its settings for incomplete.
pub const OPEN_RESTORES: u8 = REJECTIONS;
/// The level that a rotation of the cluster's secret needs. Older nodes would go on with the first key.
pub const SIGNING_KEYS: u8 = 30;
/// The level from which nodes notice a fork of their history, and save its mail.
pub const FORKS: u8 = 31;

/// True if this version can read data of `level`.
pub fn is_known(level: u8) -> bool {
    (OLDEST..=NEWEST).contains(&level)
}
