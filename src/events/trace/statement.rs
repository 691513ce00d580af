//! Pure. A node's statement: its own records of some messages, and the limits of those records.
//!
//! Nodes sign the JSON form of these types. A new field must be left out of that form while it has
//! its default value, or earlier receipts no longer verify.

use std::fmt;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};

use super::outline::Outline;
use crate::mail_event::{COPIES_NOT_NEEDED, NO_COPIES};

/// Wall time in milliseconds since 1970. Its JSON form is RFC 3339.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Time(pub u64);

impl Time {
    /// Returns its day in UTC, counted from 1970.
    pub fn day(self) -> u64 {
        self.0 / 86_400_000
    }

    /// Returns the beginning of such a day.
    pub fn of_day(day: u64) -> Time {
        Time(day.saturating_mul(86_400_000))
    }

    /// Reads a date such as `2027-01-31` as such a day.
    pub fn parse_day(date: &str) -> Option<u64> {
        Time::try_from(format!("{}T00:00:00Z", date.trim())).ok().map(Time::day)
    }

    fn utc(self) -> DateTime<Utc> {
        self.0.try_into().ok().and_then(DateTime::from_timestamp_millis).unwrap_or_default()
    }

    /// Formats the day, in UTC.
    pub fn date(self) -> String {
        self.utc().format("%Y-%m-%d").to_string()
    }

    /// Formats the time of day with milliseconds, in UTC.
    pub fn time_of_day(self) -> String {
        self.utc().format("%H:%M:%S%.3f").to_string()
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.utc().format("%Y-%m-%d %H:%M:%S UTC").fmt(f)
    }
}

impl From<DateTime<Utc>> for Time {
    fn from(time: DateTime<Utc>) -> Time {
        Time(time.timestamp_millis().try_into().unwrap_or(0))
    }
}

impl From<Time> for String {
    fn from(time: Time) -> String {
        time.utc().to_rfc3339_opts(SecondsFormat::Millis, true)
    }
}

impl TryFrom<String> for Time {
    type Error = chrono::ParseError;

    fn try_from(text: String) -> Result<Time, Self::Error> {
        Ok(DateTime::parse_from_rfc3339(&text)?.to_utc().into())
    }
}

/// One node's answer about the requested messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The cluster's id.
    pub cluster: String,
    /// The node's id.
    pub node: u64,
    /// The node's power label.
    pub power: String,
    /// The node's network label.
    pub network: String,
    /// A name that nodes share if they run on one machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub machine: String,
    /// The cluster's members, as this node knows them.
    pub members: Vec<u64>,
    /// The node's clock when it made the statement.
    pub made_at: Time,
    /// The time that the node's journal covers.
    pub coverage: Coverage,
    /// One account for each requested message.
    pub messages: Vec<Account>,
    /// The cluster's fleet, if it is in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<Outline>,
}

/// The time that a journal covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The journal's beginning; `None` if it is turned off.
    pub from: Option<Time>,
    /// Later periods of which records may be missing.
    pub gaps: Vec<Gap>,
}

/// A period of which records may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The period's beginning.
    pub from: Time,
    /// The period's end.
    pub to: Time,
    /// The reason.
    pub cause: GapCause,
}

/// The reason for a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// The node ended without closing its journal.
    Crash,
    /// Writing would have come too near the queue's disk reserve.
    NoRoom,
    /// A write failed.
    WriteFailed,
    /// Records arrived faster than the disk took them.
    Overload,
    /// A file is damaged, unreadable or missing.
    Damage,
    /// The at-rest key of the records is not in the key file.
    KeyMissing,
    /// The search stopped at its limit of time or of gaps.
    NotSearched,
    /// This other node left the cluster at the gap's end, with its records and its copies.
    MemberLeft(u64),
    /// The cluster with this number left the fleet at the gap's end.
    ClusterLeft(u64),
}

/// One node's knowledge of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The queue id.
    pub id: String,
    /// The `Message-ID` header.
    pub message_id: Option<String>,
    /// The envelope sender; empty for the null sender.
    pub sender: Option<String>,
    /// The address in From. A signed statement leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The size in bytes.
    pub size: Option<u64>,
    /// The envelope recipients, if this node received the message or still queues it.
    pub recipients: Vec<String>,
    /// The state of the node's copy at the time of the statement.
    pub custody: Custody,
    /// The recipients that are pending in the node's queue.
    pub waiting: Vec<Waiting>,
    /// The recipients that are in the node's quarantine, each with its class.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quarantined: Vec<Waiting>,
    /// The node's records, in the order of writing.
    pub events: Vec<Event>,
    /// Journal lines that were left out to bound the answer.
    pub omitted: u64,
}

impl Account {
    /// Leaves out the recipients for which `is_asked` is false, and whatever could name them.
    pub fn narrow(&mut self, is_asked: impl Fn(&str) -> bool) {
        self.recipients.retain(|it| is_asked(it));
        self.waiting.retain(|it| is_asked(&it.recipient));
        self.quarantined.retain(|it| is_asked(&it.recipient));
        self.events.retain(|event| match &event.step {
            Step::Note { text } => !text.contains('@'),
            step => step.recipient().is_none_or(&is_asked),
        });
    }

    /// Lists all the recipients that it names.
    pub fn named(&self) -> impl Iterator<Item = &str> {
        let unsettled = self.waiting.iter().chain(&self.quarantined).map(|it| it.recipient.as_str());
        let of_steps = self.events.iter().filter_map(|event| event.step.recipient());
        self.recipients.iter().map(String::as_str).chain(unsettled).chain(of_steps)
    }
}

impl Step {
    fn recipient(&self) -> Option<&str> {
        match self {
            Step::Attempt { recipient, .. }
            | Step::Operator { recipient, .. }
            | Step::Judged { recipient, .. }
            | Step::LeftQuarantine { recipient, .. } => Some(recipient),
            _ => None,
        }
    }
}

/// The state of a node's copy of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Custody {
    /// The message is in the node's queue.
    Queued,
    /// The message is not in the queue, but some bodies await erasure.
    NotQueued,
    /// The message is not in the queue, and no body awaits erasure.
    NoCopy,
    /// The message is in the node's queue, but that queue may be out of date.
    QueuedStale,
    /// The node keeps a copy for the message's home, which is another cluster of the fleet.
    Kept,
    /// The node keeps such a copy, but its queue may be out of date.
    KeptStale,
    /// The message is not in the node's queue, but that queue may be out of date.
    #[default]
    Unknown,
}

/// A pending recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// The address.
    pub recipient: String,
    /// The last reply, or another reason for waiting.
    pub reason: Option<String>,
}

/// A step with its time on the recording node's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The time.
    pub time: Time,
    /// The step.
    #[serde(flatten)]
    pub step: Step,
}

/// A step on a message's way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Step {
    /// A client finished sending the message.
    Received {
        /// The client's name and address.
        client: String,
        /// The client's login.
        user: Option<String>,
        /// The client named by XFORWARD.
        original_client: Option<String>,
        /// The name in the client's greeting.
        helo: Option<String>,
        /// Protocol and cipher, or `none`.
        tls: Option<String>,
    },
    /// The cluster wrote this message, as a DSN or for the panel.
    Created {
        /// The queue id of the message that it reports on; empty for the mail of the panel.
        about: String,
    },
    /// The message was synced to the disks of a placement.
    Durable {
        /// The nodes.
        nodes: Vec<u64>,
        /// Their power labels, joined by `+`.
        power: String,
        /// Their network labels, joined by `+`.
        network: String,
        /// The log index.
        index: u64,
        /// In a fleet, the first keeper that had it, or `none`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        copies: Option<String>,
    },
    /// A keeper synced a copy to the disks of a placement.
    CopyKept {
        /// The message's home.
        from: String,
        /// The keeper's nodes.
        nodes: Vec<u64>,
    },
    /// A keeper confirmed a copy that no client waited for.
    Copied {
        /// The keeper.
        to: String,
    },
    /// A keeper let go of its copy.
    CopyDropped {
        /// The cluster that told it to.
        by: String,
    },
    /// The cluster became the message's home.
    Adopted {
        /// The former home.
        from: String,
    },
    /// The cluster learned that it is no longer the message's home.
    Ceded {
        /// The new home.
        to: String,
    },
    /// The node answered the client with 250.
    Acknowledged {
        /// The whole reply.
        reply: String,
    },
    /// A delivery attempt ended for one recipient.
    Attempt {
        /// The address.
        recipient: String,
        /// `sent`, `deferred` or `bounced`.
        status: String,
        /// The enhanced status code.
        dsn: String,
        /// The host; `None` without a transaction.
        relay: Option<String>,
        /// Trust, protocol and cipher, or `none`.
        tls: Option<String>,
        /// The host's reply, or the local reason.
        reply: String,
    },
    /// An operator removed, held or bounced the message for one recipient.
    Operator {
        /// The act, such as `removed`.
        action: String,
        /// The operator's name.
        by: String,
        /// The address.
        recipient: String,
        /// The reason given to the sender.
        reason: Option<String>,
    },
    /// The filter judged the message for one recipient.
    Judged {
        /// The address.
        recipient: String,
        /// The class, such as `spam`.
        class: String,
        /// The score, or `none`.
        score: String,
        /// The names of the rules, joined by `+`, or `none`.
        rules: String,
        /// `deliver`, `quarantine` or `refuse`.
        action: String,
    },
    /// A recipient left the quarantine.
    LeftQuarantine {
        /// The address.
        recipient: String,
        /// `recovered` or `discarded`.
        action: String,
        /// The person, key, operator or rule that decided.
        by: String,
    },
    /// The cluster wrote a DSN about this message.
    Notice {
        /// `non-delivery`, `delay` or `delivery status`.
        kind: String,
        /// The DSN's queue id.
        id: String,
    },
    /// The last recipient was settled, and the message left the queue.
    Settled,
    /// The node overwrote its copy.
    Erased {
        /// Time since the node learned of the settlement, to a tenth of a second.
        lag_ms: u64,
    },
    /// Any other line of the mail log.
    Note {
        /// The line after the queue id.
        text: String,
    },
}

impl Step {
    /// Returns the other cluster that, by this step, has had the message.
    pub fn other_cluster(&self) -> Option<&str> {
        match self {
            Step::Durable { copies, .. } => {
                copies.as_deref().filter(|keeper| ![NO_COPIES, COPIES_NOT_NEEDED].contains(keeper))
            }
            Step::CopyKept { from: name, .. }
            | Step::Copied { to: name }
            | Step::CopyDropped { by: name }
            | Step::Adopted { from: name }
            | Step::Ceded { to: name } => Some(name),
            _ => None,
        }
    }
}
impl GapCause {
    /// Says why a node lacks records of its own; `None` if they are another's.
    pub(super) fn words(self) -> Option<&'static str> {
        Some(match self {
            GapCause::Crash => "it stopped abruptly",
            GapCause::NoRoom => "its disk was nearly full",
            GapCause::WriteFailed => "its journal could not be written",
            GapCause::Overload => "its disk did not keep up",
            GapCause::Damage => "its journal is damaged",
            GapCause::KeyMissing => "their at-rest key is not in its key file",
            GapCause::NotSearched => "the search reached its limit",
            GapCause::MemberLeft(_) | GapCause::ClusterLeft(_) => return None,
        })
    }
}
