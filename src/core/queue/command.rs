//! Pure. The commands of the replicated queue. The encoding is one byte of feature level, then
//! bincode; every later version must read it.

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use holdfast_storage::codec::{CodecError, decode, encode};

use super::config_change::ConfigChange;
use super::feature_level;
use super::fleet::FleetCommand;
use super::message::{ClusterTime, Envelope, Extensions, MessageId};
use super::outgoing::{Account, LoanStep};
use super::quarantine::act::{ItemId, QuarantineAct};
use super::record_change::RecordsCommand;
use super::restore_step::RestoreStep;
use super::shared_settings::step::SettingsStep;
use super::tables::audit::AuditEvent;
use super::tables::forks::ForkStep;
use super::tables::greylist::GreylistKey;
use super::tables::mailboxes::ListChange;
use super::tables::models::ModelStep;
use super::tables::revocations::Revocation;
use super::tables::routes;
use super::tables::sending::Refusal;
use super::tables::sts_policies::FetchedPolicy;
use super::tagged::Tags;

use crate::queue::origin::Origin;
use crate::queue::pieces::PieceRef;
use crate::queue::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
use crate::queue::tables::routes::RouteChange;

/// Most recipients of one message (RFC 5321 §4.5.3.1.8 asks for at least 100).
pub const RECIPIENTS_MAX: usize = 1000;
/// Bytes of recipients and their DSN options beyond which no more are accepted. A thousand of the
/// longest addresses, with the longest replies, fit into a row.
pub const RECIPIENT_BYTES_MAX: usize = 400 << 10;

/// A change to the queue. The order of variants and fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Command {
    /// Accepts a message. The content is this entry's body, or the pieces.
    Accept {
        /// The message's id.
        id: MessageId,
        /// Sender and recipients.
        envelope: Envelope,
        /// Total size in bytes.
        size: u64,
        /// The pieces in order; empty if the body is here.
        pieces: Vec<PieceRef>,
    },
    /// Stores this entry's body as a piece of a message that is not accepted yet.
    Piece {
        /// The message.
        id: MessageId,
        /// Number of the piece from 0.
        seq: u32,
        /// Length and checksum of the body.
        piece: PieceRef,
    },
    /// Withdraws a message, or leaves a tombstone that refuses a late `Accept`.
    Withdraw {
        /// The message.
        id: MessageId,
    },
    /// Records delivery results.
    Settle {
        /// One for each recipient.
        outcomes: Vec<RecipientOutcome>,
        /// The DSN for these outcomes; its content is this entry's body.
        dsn: Option<Dsn>,
    },
    /// Advances cluster time.
    Tick {
        /// The new time; an earlier one is ignored.
        now: ClusterTime,
    },
    /// Changes a route.
    Route {
        /// The domain, `.domain` for its subdomains, or `*`.
        domain: String,
        /// The change.
        change: RouteChange,
        /// Log index of the route's last change; any other value is a conflict. 0 stands for no
        /// route, and needs [`feature_level::RECORDS`].
        only_if: Option<LogIndex>,
    },
    /// Raises the cluster's feature level, once all members support it.
    Level {
        /// The level.
        level: u8,
    },
    /// Changes a domain's list of mailboxes. Needs [`feature_level::MAILBOXES`].
    Mailboxes {
        /// The domain.
        domain: String,
        /// The change.
        change: ListChange,
        /// Log index of the list's last change, 0 for no list; any other value is a conflict.
        only_if: LogIndex,
    },
    /// Adds greylist rows. Needs [`feature_level::GREYLIST`].
    Greylist {
        /// Triplets deferred for the first time.
        triplets: Vec<GreylistKey>,
        /// Networks that retried after the delay.
        networks: Vec<GreylistKey>,
    },
    /// Remembers a domain's MTA-STS policy. Needs [`feature_level::POLICIES`].
    Policy {
        /// The policy.
        fetched: FetchedPolicy,
    },
    /// Appends to the audit log. Needs [`feature_level::AUDIT`].
    Audit {
        /// The events; one that the log already has is skipped.
        events: Vec<AuditEvent>,
    },
    /// Revokes an operator's certificates. Needs [`feature_level::AUDIT`].
    Revoke {
        /// The revocation.
        revocation: Revocation,
    },
    /// Changes records if its conditions hold. Needs [`feature_level::RECORDS`].
    Records {
        /// The conditions and effects.
        change: Box<RecordsCommand>,
    },
    /// Holds or releases recipients. Needs [`feature_level::HOLDS`].
    Hold {
        /// The recipients, by message. Settled ones are skipped.
        recipients: Vec<(MessageId, Vec<u16>)>,
        /// True to hold, false to release.
        is_held: bool,
    },
    /// Changes routes, lists and pauses together. Needs [`feature_level::CONFIGURE`].
    Configure {
        /// The conditions and effects.
        change: ConfigChange,
    },
    /// Raises the feature level to [`feature_level::TAGS`] or more, and allows tags.
    Allow {
        /// The level that all members know.
        level: u8,
        /// The tags that all members know.
        tags: Tags,
    },
    /// Takes a step of a restore. Needs [`feature_level::RESTORE`].
    Restore {
        /// The step.
        step: RestoreStep,
    },
    /// Changes the roster or the custody of mail. Needs [`feature_level::FLEET`].
    Fleet {
        /// The change.
        change: FleetCommand,
    },
    /// Takes over settings of the fleet's primary. Needs [`feature_level::FLEET`].
    Settings {
        /// The step.
        step: SettingsStep,
    },
    /// Notes refusals of customers' outgoing mail. Needs [`feature_level::SENDING`].
    Refusals {
        /// Each customer's id with its refusals, newest first.
        by_customer: Vec<(String, Vec<Refusal>)>,
    },
    /// Acts on recipients that are quarantined, or rejected and kept. Needs [`feature_level::FILTER`].
    Quarantine {
        /// The recipients. Any others are skipped.
        items: Vec<ItemId>,
        /// Their way out.
        act: QuarantineAct,
    },
    /// Stores a part of a learned model, or erases a model. Needs [`feature_level::PROTECTION`].
    Model {
        /// The step.
        step: ModelStep,
    },
    /// Moves a part of a customer's limits between clusters. Needs [`feature_level::LENDING`].
    Loan {
        /// The parties whose limits these are.
        account: Account,
        /// The steps, each for one limit.
        steps: Vec<LoanStep>,
    },
    /// Lists a former leader's transactions that are past their final dot. Needs [`feature_level::HAND_OFFS`].
    HandOffs {
        /// That node.
        node: u64,
        /// The recipients, by message. They replace the node's last list.
        open: Vec<(MessageId, Vec<u16>)>,
    },
    /// Reports a fork of the history, or acknowledges that. Needs [`feature_level::FORKS`].
    Fork {
        /// The step.
        step: ForkStep,
    },
    /// As `Withdraw`, but leaves another message with that id alone. Needs [`feature_level::FORKS`].
    WithdrawOwn {
        /// The message.
        id: MessageId,
        /// Identifies it; `None` if no `Accept` was proposed.
        origin: Option<Origin>,
    },
}

impl Command {
    /// Returns the lowest feature level that can express the command.
    pub fn required_level(&self) -> u8 {
        let is_delayed = |outcome: &RecipientOutcome| outcome.status == DeliveryStatus::Delayed;
        let is_kept = |outcome: &RecipientOutcome| outcome.status == DeliveryStatus::Kept;
        let own = match self {
            Command::Settle { outcomes, .. } if outcomes.iter().any(is_kept) => feature_level::REJECTIONS,
            Command::Settle { outcomes, .. } if outcomes.iter().any(is_delayed) => feature_level::EXTENSIONS,
            Command::Accept { .. }
            | Command::Piece { .. }
            | Command::Withdraw { .. }
            | Command::Settle { .. }
            | Command::Tick { .. } => feature_level::OLDEST,
            Command::Route { change, only_if: Some(LogIndex(0)), .. } => {
                routes::required_level(change).max(feature_level::RECORDS)
            }
            Command::Route { change, .. } => routes::required_level(change),
            Command::Level { level } => *level,
            Command::Allow { level, .. } => feature_level::TAGS.max(*level),
            Command::Mailboxes { .. } => feature_level::MAILBOXES,
            Command::Greylist { .. } => feature_level::GREYLIST,
            Command::Policy { .. } => feature_level::POLICIES,
            Command::Audit { .. } | Command::Revoke { .. } => feature_level::AUDIT,
            Command::Hold { .. } => feature_level::HOLDS,
            Command::Restore { .. } => feature_level::RESTORE,
            Command::Fleet { change } => change.required_level(),
            Command::Loan { .. } => feature_level::LENDING,
            Command::HandOffs { .. } => feature_level::HAND_OFFS,
            Command::Fork { .. } | Command::WithdrawOwn { .. } => feature_level::FORKS,
            Command::Settings { step } => step.required_level(),
            Command::Refusals { .. } => feature_level::SENDING,
            Command::Quarantine { act: QuarantineAct::Return, .. } => feature_level::REJECTIONS,
            Command::Quarantine { .. } => feature_level::FILTER,
            Command::Model { .. } => feature_level::PROTECTION,
            Command::Configure { change } => {
                let routes = change.routes.values().map(|(_, change)| routes::required_level(change));
                routes.fold(feature_level::CONFIGURE, u8::max)
            }
            Command::Records { change } => {
                let route = change.route.iter().map(|write| routes::required_level(&write.change));
                route.fold(feature_level::RECORDS, u8::max)
            }
        };
        self.envelope().map_or(own, |envelope| own.max(envelope.required_level()))
    }

    /// Returns the tags that the cluster must allow for the command.
    pub fn required_tags(&self) -> Tags {
        let mut tags: Tags = match self {
            Command::Route { change, .. } => change.required_tags(),
            Command::Records { change } => {
                change.route.iter().flat_map(|it| it.change.required_tags()).collect()
            }
            Command::Configure { change } => {
                change.routes.values().flat_map(|(_, it)| it.required_tags()).collect()
            }
            Command::Restore { step } => step.required_tags(),
            Command::Settings { step } => step.required_tags(),
            _ => Tags::new(),
        };
        tags.extend(self.envelope().iter().flat_map(|envelope| envelope.required_tags()));
        tags
    }

    /// True if the command changes a table that a restore replaces.
    pub(super) fn conflicts_with_restore(&self) -> bool {
        use Command::{Configure, Mailboxes, Records, Route};
        matches!(self, Route { .. } | Mailboxes { .. } | Records { .. } | Configure { .. })
    }

    /// Returns the envelope of the message, DSN or notice that the command adds.
    pub fn envelope(&self) -> Option<&Envelope> {
        match self {
            Command::Accept { envelope, .. } | Command::Settle { dsn: Some(Dsn { envelope, .. }), .. } => {
                Some(envelope)
            }
            Command::Records { change } => change.notice.as_ref().map(|(envelope, _)| envelope),
            _ => None,
        }
    }

    /// Returns the id that this command withdraws.
    pub fn withdrawn_id(&self) -> Option<MessageId> {
        match self {
            Command::Withdraw { id } | Command::WithdrawOwn { id, .. } => Some(*id),
            _ => None,
        }
    }

    fn envelope_mut(&mut self) -> Option<&mut Envelope> {
        match self {
            Command::Accept { envelope, .. } | Command::Settle { dsn: Some(Dsn { envelope, .. }), .. } => {
                Some(envelope)
            }
            Command::Records { change } => change.notice.as_mut().map(|(envelope, _)| envelope),
            _ => None,
        }
    }

    /// Encodes the command. From [`feature_level::EXTENSIONS`] on, envelope extensions follow it.
    pub fn encode(&self) -> Vec<u8> {
        let level = self.required_level();
        match self.envelope() {
            _ if level < feature_level::EXTENSIONS => encode(&(level, self)),
            Some(envelope) => encode(&(level, self, &envelope.extensions)),
            None => encode(&(level, self, Extensions::default())),
        }
    }

    /// Returns the feature level and message id of an encoded `Accept` or `Piece`, and decodes no
    /// more than that.
    pub fn peek_new_mail(bytes: &[u8]) -> Option<(u8, MessageId)> {
        let [level, 0 | 1, rest @ ..] = bytes else { return None };
        let (id, _) = bincode::decode_from_slice(rest, bincode::config::standard()).ok()?;
        feature_level::is_known(*level).then_some((*level, id))
    }

    /// True if an encoded command only moves mail or time on, so that nobody waits to see it on a follower.
    pub fn is_routine(bytes: &[u8]) -> bool {
        // Accept, Piece, Settle and Tick; and the fleet's Piece, Copy and Update.
        matches!(bytes, [_, 0 | 1 | 3 | 4, ..] | [_, 17, 7..=9, ..])
    }

    /// Reads a command.
    ///
    /// # Errors
    /// If the bytes are malformed or have an unknown feature level.
    pub fn decode(bytes: &[u8]) -> Result<Command, CodecError> {
        match bytes.split_first() {
            Some((level, rest)) if (feature_level::OLDEST..feature_level::EXTENSIONS).contains(level) => {
                decode("command", rest)
            }
            Some((level, rest)) if feature_level::is_known(*level) => {
                let (mut command, extensions): (Command, Extensions) = decode("command", rest)?;
                if let Some(envelope) = command.envelope_mut() {
                    envelope.extensions = extensions;
                }
                Ok(command)
            }
            _ => Err(CodecError { what: "command", why: "unknown feature level".into() }),
        }
    }
}
