//! Pure. A message in the queue, and the states of its recipients.
//!
//! | state | next | by |
//! | --- | --- | --- |
//! | pending | delivered | the destination's 2yz to end-of-data |
//! | pending | bouncing | a 5yz, or the lifetime in cluster time; its bounce is in the same entry |
//! | bouncing | failed, or expired | a server takes the bounce |
//! | bouncing | pending, and [rejected](super::rejections) | the bounce fails, expires or is removed |
//! | pending | failed, or expired | the same causes, if the leader finds that no bounce need be awaited |
//! | pending, or bouncing | removed | an operator |
//! | pending | discarded | a deletion after its [rejection](super::rejections); no DSN |
//! | quarantined | pending | a recovery |
//! | quarantined | discarded | a deletion, its age, or its customer's removal; no DSN |
//! | any other | none | a recipient settles once; later results for it are ignored |
//!
//! [`RecipientState::is_settled`] decides whether a recipient keeps the message, and
//! [`Envelope::is_deliverable`] whether it is scheduled. Both name every state.
//!
//! A message whose last recipient settles leaves the queue in that entry, and its bodies are
//! erased. A crash at any point leaves a recipient in one of these states.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use serde::{Deserialize, Serialize};

use super::feature_level;
use super::fleet::Custody;
pub use super::message_id::{ClusterTime, MessageId};
use super::origin::Origin;
use super::outgoing::Outgoing;
use super::quarantine::judgement::{Class, Judged, Judgement, QuarantineOwner};
use super::quarantine::options::Days;
use super::rejections::{Bounce, Rejection, RejectionState};
use super::settings::PARTNERS_TAG;
use super::tables::row_codec::{decode_row, encode_row, row_level};
use super::tagged::{Tag, tagged};
use crate::smtp::address::{Mailbox, ReversePath};
use crate::smtp::dsn_options;

/// The delivery state of a recipient.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum RecipientState {
    /// Not yet taken by its destination.
    Pending,
    /// Handed off.
    Delivered,
    /// Rejected permanently.
    Failed,
    /// Older than the queue lifetime.
    Expired,
    /// Removed by an operator, without a DSN.
    Removed,
    /// Kept back by the filter since acceptance.
    Quarantined,
    /// Deleted from the quarantine.
    Discarded,
    /// Failed or expired, and kept until a server has taken its bounce.
    Bouncing,
}

impl RecipientState {
    /// True if the queue owes the recipient nothing more. A message whose recipients are all
    /// settled is erased.
    pub fn is_settled(self) -> bool {
        match self {
            RecipientState::Pending | RecipientState::Quarantined | RecipientState::Bouncing => false,
            RecipientState::Delivered
            | RecipientState::Failed
            | RecipientState::Expired
            | RecipientState::Removed
            | RecipientState::Discarded => true,
        }
    }
}

/// A recipient.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Recipient {
    /// Its address.
    pub address: Mailbox,
    /// Its state.
    pub state: RecipientState,
    /// Number of deferred delivery attempts.
    pub attempts: u32,
    /// The last reply or failure.
    pub last_reply: String,
    /// True if accepted with the right to relay, or as a local DSN. Other recipients are held when
    /// their route is removed, because their domain's MX may be this cluster.
    pub relay_allowed: bool,
}

impl Recipient {
    /// Creates a pending recipient.
    pub fn new(address: Mailbox, relay_allowed: bool) -> Recipient {
        Recipient {
            address,
            state: RecipientState::Pending,
            attempts: 0,
            last_reply: String::new(),
            relay_allowed,
        }
    }
}

/// A message's TLS requirement, from its sender (RFC 8689) or its listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
pub enum TlsRequest {
    /// No requirement.
    #[default]
    None,
    /// `REQUIRETLS`: only to hosts with a verified certificate that offer REQUIRETLS themselves.
    Required,
    /// `TLS-Required: No`: plaintext is allowed, whatever policy the destination publishes.
    Waived,
    /// The listener forbids plaintext delivery. Needs [`feature_level::OUTBOUND_TLS`].
    Encrypted,
    /// Both `Required` and `Encrypted`.
    Strict,
    /// The recipient is a TLS partner of the sender's domain. Only a DSN stores it, with [`PARTNERS_TAG`].
    Partner,
}

impl TlsRequest {
    /// The requests that have a destination of their own. `Strict` shares that of `Required`.
    pub const DISTINCT: [TlsRequest; 5] =
        [Self::None, Self::Required, Self::Waived, Self::Encrypted, Self::Partner];

    /// True if the message never goes in the clear, whatever its sender has asked for.
    pub fn forbids_plaintext(self) -> bool {
        matches!(self, TlsRequest::Encrypted | TlsRequest::Strict | TlsRequest::Partner)
    }

    /// True if the sender used `REQUIRETLS`.
    pub fn is_required(self) -> bool {
        matches!(self, TlsRequest::Required | TlsRequest::Strict)
    }
}

/// The client that submitted a message. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Submitter {
    /// The client's address, as a trusted proxy named it if there was one.
    pub address: IpAddr,
    /// The user, if the client had logged in.
    pub user: Option<String>,
}

/// An operator's hold on a message. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Hold {
    /// Recipients that are not tried and do not expire.
    pub recipients: BTreeSet<u16>,
    /// Time of the last release.
    pub released_at: Option<ClusterTime>,
}

/// Envelope data from SMTP extensions and later feature levels. Encoded after the envelope, and
/// only from [`feature_level::EXTENSIONS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Extensions {
    /// True for a non-ASCII header under SMTPUTF8 (RFC 6532).
    pub utf8_header: bool,
    /// DSN options of MAIL (RFC 3461).
    pub dsn: dsn_options::DsnOptions,
    /// DSN options of RCPT by recipient index, for recipients that have any.
    pub recipients: BTreeMap<u16, dsn_options::DsnRecipientOptions>,
    /// The TLS requirement.
    pub tls: TlsRequest,
    /// Recipients already reported in a delay DSN.
    pub delay_reported: BTreeSet<u16>,
    /// True if a customer may have chosen the recipient, so its MX hosts must pass the guard.
    /// Needs [`feature_level::GUARDED_ROUTES`].
    pub guarded: bool,
    /// The client; `None` for DSNs and the panel's mail. Needs [`feature_level::SUBMITTER`].
    pub submitter: Option<Submitter>,
    /// Set once an operator has held the message. Needs [`feature_level::HOLDS`].
    pub hold: Option<Box<Hold>>,
    /// All further fields.
    pub tagged: TaggedExtensions,
}

tagged! {
    /// The fields of an envelope that need a tag and no feature level. A new field goes here.
    pub struct TaggedExtensions {
        /// Header fields that go before the stored bytes: ASCII lines that end in CRLF. They can
        /// state what is known only after the pieces were stored.
        1001 prefix: Vec<u8>,
        /// The home and epoch of a message that is shared with a fleet. Only the state machine sets it.
        1002 custody: Option<Box<Custody>>,
        /// The message that a DSN reports on. Only the state machine sets it.
        1003 notice_of: Option<MessageId>,
        /// Set for mail that a customer sends through us.
        1004 outgoing: Option<Box<Outgoing>>,
        /// Set for incoming mail that the filter has judged.
        1005 judgement: Option<Box<Judgement>>,
        /// The customer who owned each recipient's domain at acceptance, by domain.
        1006 owners: BTreeMap<String, String>,
        /// The quarantine owner of each recipient's domain, where that is not the judgement's.
        1007 quarantine_owners: BTreeMap<String, QuarantineOwner>,
        /// True if the author has submitted it, so that a recipient without NOTIFY gets a delay DSN.
        1008 is_submitted: bool,
        /// The recipients that their server has rejected, by index. Only the state machine sets it.
        1009 rejections: BTreeMap<u16, Rejection>,
        /// True if SPF or DKIM vouches for the sender, so that a notice to it is no backscatter.
        1010 is_sender_verified: bool,
        /// The days of quarantine that each recipient's domain had at acceptance.
        1011 quarantine_days: BTreeMap<String, u16>,
        /// The CRC-32 of each body at acceptance. It binds the [content](super::content) to the envelope.
        1012 digests: Vec<u32>,
        /// Set for mail that was saved from a history that gave way.
        1013 origin: Option<Box<Origin>>,
        /// The bounces that recipients await, or that have failed. Only the state machine sets it.
        1014 bounces: BTreeMap<u16, Bounce>,
        /// The message's age at each recipient's last rejection or retry. Only the state machine sets it.
        1015 rejected_after_ms: BTreeMap<u16, u64>,
        /// True for a bounce that the failed recipients await.
        1016 is_awaited: bool,
        /// True for the mail of a client that may relay, and for the DSNs about it.
        1017 is_of_client: bool,
        /// The domains, beside the sender's, in whose name a client has sent it.
        1018 sent_as: BTreeSet<String>,
    }
}

/// The tag of an envelope's `quarantine_owners`. Members that know it also take bounces at SRS addresses.
pub const HOLDERS_TAG: Tag = Tag(1007);
/// The tag of an envelope's `digests`.
pub const DIGESTS_TAG: Tag = Tag(1012);
/// The tag of an envelope's `prefix`.
pub const PREFIX_TAG: Tag = Tag(1001);
/// The tag of an envelope's `sent_as`.
pub const SENT_AS_TAG: Tag = Tag(1018);

/// The tag of an envelope's `is_submitted`.
pub const SUBMITTED_TAG: Tag = Tag(1008);

/// Bits of the first byte of encoded [`Extensions`].
const UTF8_HEADER_FLAG: u8 = 1;
const GUARDED_FLAG: u8 = 2;
/// The submitter and the hold follow the other fields.
const LEVEL_11_FLAG: u8 = 4;
/// The tagged fields come last.
const TAGGED_FLAG: u8 = 8;

/// The order of fields is part of the format.
impl Encode for Extensions {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Extensions {
            utf8_header,
            dsn,
            recipients,
            tls,
            delay_reported,
            guarded,
            submitter,
            hold,
            tagged,
        } = self;
        let has_tags = tagged.tags().next().is_some();
        let has_more = submitter.is_some() || hold.is_some();
        let flags = u8::from(*utf8_header) * UTF8_HEADER_FLAG
            + u8::from(*guarded) * GUARDED_FLAG
            + u8::from(has_more) * LEVEL_11_FLAG
            + u8::from(has_tags) * TAGGED_FLAG;
        (flags, dsn, recipients, tls, delay_reported).encode(encoder)?;
        if has_more {
            (submitter, hold).encode(encoder)?;
        }
        if has_tags { tagged.encode(encoder) } else { Ok(()) }
    }
}

impl<Context> Decode<Context> for Extensions {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Extensions, DecodeError> {
        let flags = u8::decode(decoder)?;
        if flags & !(UTF8_HEADER_FLAG | GUARDED_FLAG | LEVEL_11_FLAG | TAGGED_FLAG) != 0 {
            return Err(DecodeError::Other("unknown flag of an envelope"));
        }
        let (dsn, recipients, tls, delay_reported) = Decode::decode(decoder)?;
        let utf8_header = flags & UTF8_HEADER_FLAG != 0;
        let guarded = flags & GUARDED_FLAG != 0;
        let (submitter, hold) =
            if flags & LEVEL_11_FLAG == 0 { (None, None) } else { Decode::decode(decoder)? };
        let tagged =
            if flags & TAGGED_FLAG == 0 { TaggedExtensions::default() } else { Decode::decode(decoder)? };
        Ok(Extensions { utf8_header, dsn, recipients, tls, delay_reported, guarded, submitter, hold, tagged })
    }
}

bincode::impl_borrow_decode!(Extensions);

/// A message's envelope.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// The reverse-path.
    pub sender: ReversePath,
    /// The recipients with their states.
    pub recipients: Vec<Recipient>,
    /// True if the content has non-ASCII bytes, whatever the client declared.
    pub eight_bit: bool,
    /// Wall-clock time of acceptance in seconds since 1970; for display only.
    pub arrival_unix_s: u64,
    /// True if DSNs must not return the content.
    pub confidential: bool,
    /// Data from SMTP extensions.
    pub extensions: Extensions,
}

/// Encodes the fields common to all feature levels. Their order is part of the format.
impl Encode for Envelope {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Envelope { sender, recipients, eight_bit, arrival_unix_s, confidential, extensions: _ } = self;
        (sender, recipients, eight_bit, arrival_unix_s, confidential).encode(encoder)
    }
}

impl<Context> Decode<Context> for Envelope {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Envelope, DecodeError> {
        let (sender, recipients, eight_bit, arrival_unix_s, confidential) = Decode::decode(decoder)?;
        let extensions = Extensions::default();
        Ok(Envelope { sender, recipients, eight_bit, arrival_unix_s, confidential, extensions })
    }
}

bincode::impl_borrow_decode!(Envelope);

impl Envelope {
    /// Returns the lowest feature level that can express the envelope.
    pub fn required_level(&self) -> u8 {
        if let Some(judgement) = self.judgement() {
            let is_newer =
                judgement.recipients.iter().any(|it| matches!(it.class, Class::Impersonation | Class::Bulk));
            return if is_newer { feature_level::PROTECTION } else { feature_level::FILTER };
        }
        if self.outgoing().is_some() {
            return feature_level::SENDING;
        }
        if self.extensions.tagged.tags().next().is_some() {
            return feature_level::TAGS;
        }
        if self.extensions.submitter.is_some() || self.extensions.hold.is_some() {
            return feature_level::SUBMITTER.max(feature_level::HOLDS);
        }
        let is_ascii = self.sender.is_ascii() && self.recipients.iter().all(|r| r.address.is_ascii());
        match is_ascii && self.extensions == Extensions::default() {
            true => feature_level::OLDEST,
            false if self.extensions.guarded => feature_level::GUARDED_ROUTES,
            false if self.extensions.tls.forbids_plaintext() => feature_level::OUTBOUND_TLS,
            false => feature_level::EXTENSIONS,
        }
    }

    /// Lists the tags that every member must know.
    pub fn required_tags(&self) -> impl Iterator<Item = Tag> {
        let of_partner = (self.extensions.tls == TlsRequest::Partner).then_some(PARTNERS_TAG);
        self.extensions.tagged.tags().chain(of_partner)
    }

    /// Returns the mark of mail that a customer sends through us.
    pub fn outgoing(&self) -> Option<&Outgoing> {
        self.extensions.tagged.outgoing.as_deref()
    }

    /// Returns the filter's judgement.
    pub fn judgement(&self) -> Option<&Judgement> {
        self.extensions.tagged.judgement.as_deref()
    }

    /// Returns the filter's judgement for one recipient.
    pub fn judged(&self, recipient: u16) -> Option<&Judged> {
        self.judgement()?.recipients.get(usize::from(recipient))
    }

    /// Returns the party whose settings have judged a recipient, and whose quarantine has it.
    pub fn quarantine_owner(&self, recipient: u16) -> Option<&QuarantineOwner> {
        let domain = self.recipients.get(usize::from(recipient))?.address.domain();
        Some(self.extensions.tagged.quarantine_owners.get(domain).unwrap_or(&self.judgement()?.owner))
    }

    /// True if there is such a recipient, and it is quarantined.
    pub fn is_quarantined(&self, recipient: u16) -> bool {
        self.recipients.get(usize::from(recipient)).is_some_and(|it| it.state == RecipientState::Quarantined)
    }

    /// True if there is such a recipient, and it is pending.
    pub fn is_pending(&self, recipient: u16) -> bool {
        self.recipients.get(usize::from(recipient)).is_some_and(|it| it.state == RecipientState::Pending)
    }

    fn rejection_state(&self, recipient: u16) -> Option<RejectionState> {
        let rejection = self.extensions.tagged.rejections.get(&recipient)?;
        self.is_pending(recipient).then_some(rejection.state)
    }

    /// True if a pending recipient is not tried, because its server has rejected it.
    pub fn is_rejected(&self, recipient: u16) -> bool {
        self.rejection_state(recipient).is_some_and(|it| it != RejectionState::Retried)
    }

    /// True if a rejected recipient waits for somebody to decide.
    pub fn is_kept(&self, recipient: u16) -> bool {
        self.rejection_state(recipient) == Some(RejectionState::Kept)
    }

    /// True if a rejected recipient is to be bounced.
    pub fn is_returning(&self, recipient: u16) -> bool {
        self.rejection_state(recipient) == Some(RejectionState::Returning)
    }

    /// Counts how often a recipient was rejected and kept.
    pub fn rejection_count(&self, recipient: u16) -> u32 {
        self.extensions.tagged.rejections.get(&recipient).map_or(0, |it| it.count)
    }

    /// True if there is such a recipient, and it awaits its bounce.
    pub fn is_bouncing(&self, recipient: u16) -> bool {
        self.recipients.get(usize::from(recipient)).is_some_and(|it| it.state == RecipientState::Bouncing)
    }

    /// True if a rejected recipient's bounce has failed.
    pub fn has_failed_bounce(&self, recipient: u16) -> bool {
        self.extensions.tagged.bounces.get(&recipient) == Some(&Bounce::Failed)
    }

    /// True if there is a sender, and it wants to hear of this recipient's failure.
    pub fn wants_bounce(&self, recipient: u16) -> bool {
        self.sender.0.is_some() && self.dsn(recipient).wants_failure()
    }

    /// True if the sender gets a delay DSN when this recipient is rejected and kept.
    pub fn reports_rejection(&self, recipient: u16) -> bool {
        let Extensions { tagged, submitter, delay_reported, .. } = &self.extensions;
        let has_login = submitter.as_ref().is_some_and(|it| it.user.is_some());
        self.sender.0.is_some()
            && (tagged.is_sender_verified || tagged.is_submitted || tagged.is_of_client || has_login)
            && self.dsn(recipient).notify.is_none_or(|it| it.delay)
            && !delay_reported.contains(&recipient)
    }

    /// Returns the class under which the quarantine's lists show a recipient, if they do.
    pub fn listed_class(&self, recipient: u16) -> Option<Class> {
        let judged = self.judged(recipient)?;
        if self.is_quarantined(recipient) {
            return Some(judged.class);
        }
        self.is_kept(recipient).then_some(Class::Rejected)
    }

    /// Returns the days for which a quarantined recipient stays at least, whatever its domain sets later.
    pub fn quarantine_days_min(&self, recipient: u16) -> Days {
        let domain = self.recipients[usize::from(recipient)].address.domain();
        Days(self.extensions.tagged.quarantine_days.get(domain).copied().unwrap_or(0))
    }

    /// True for mail that the panel has written, such as a login link or a digest.
    pub fn is_from_panel(&self) -> bool {
        self.extensions.guarded && self.sender.0.is_some() && self.outgoing().is_none()
    }

    /// Returns the time that a recovered recipient has spent in quarantine.
    pub fn recovered_after_ms(&self, recipient: u16) -> Option<u64> {
        self.judged(recipient)?.recovered_after_ms
    }

    /// Returns the wall-clock time from which a recipient has waited for delivery; for display only.
    pub fn waiting_since_unix_s(&self, recipient: u16) -> u64 {
        self.arrival_unix_s.saturating_add(self.recovered_after_ms(recipient).unwrap_or(0) / 1000)
    }

    /// True if an operator holds this recipient by `queue hold`.
    pub fn is_on_hold(&self, recipient: u16) -> bool {
        self.extensions.hold.as_ref().is_some_and(|hold| hold.recipients.contains(&recipient))
    }

    /// True if this recipient may be scheduled and may expire. Its route can still make it wait.
    pub fn is_deliverable(&self, recipient: u16) -> bool {
        match self.recipients[usize::from(recipient)].state {
            RecipientState::Pending => !self.is_on_hold(recipient),
            RecipientState::Delivered
            | RecipientState::Failed
            | RecipientState::Expired
            | RecipientState::Removed
            | RecipientState::Quarantined
            | RecipientState::Discarded
            | RecipientState::Bouncing => false,
        }
    }

    /// True if this recipient keeps the message in the queue, and must not be delivered to.
    pub fn is_withheld(&self, recipient: u16) -> bool {
        !self.recipients[usize::from(recipient)].state.is_settled() && !self.is_deliverable(recipient)
    }

    /// Returns a recipient's DSN options.
    pub fn dsn(&self, recipient: u16) -> dsn_options::DsnRecipientOptions {
        self.extensions.recipients.get(&recipient).cloned().unwrap_or_default()
    }

    /// True for a null sender with `NOTIFY=NEVER`, as local DSNs have.
    pub fn is_dsn(&self, recipient: u16) -> bool {
        let asked = self.extensions.recipients.get(&recipient).and_then(|asked| asked.notify);
        self.sender.0.is_none() && asked == Some(dsn_options::Notify::default())
    }

    /// True for a DSN that this service has written. Those of others have a submitter.
    pub fn is_own_dsn(&self) -> bool {
        self.is_dsn(0) && self.recipients[0].relay_allowed && self.extensions.submitter.is_none()
    }

    /// True for such a DSN to a client that may relay, which is no backscatter.
    pub fn is_dsn_for_client(&self) -> bool {
        self.extensions.tagged.is_of_client && self.is_own_dsn()
    }

    /// Returns the effective TLS requirement. A DSN does not insist on REQUIRETLS (RFC 8689 §5).
    pub fn tls_request(&self) -> TlsRequest {
        match self.extensions.tls {
            TlsRequest::Required if self.sender.0.is_none() => TlsRequest::None,
            TlsRequest::Strict if self.sender.0.is_none() => TlsRequest::Encrypted,
            TlsRequest::Strict => TlsRequest::Required,
            wish => wish,
        }
    }
}

/// A message in the queue.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Message {
    /// Its id.
    pub id: MessageId,
    /// Its envelope.
    pub envelope: Envelope,
    /// Stored bytes, trace header included. `Content::size` is the size that leaves.
    pub size: u64,
    /// Term and index of the accepting entry.
    pub accepted: (u64, LogIndex),
    /// Entries whose bodies form the content, in order.
    pub bodies: Vec<LogIndex>,
}

impl Message {
    /// Returns its custody; `None` unless it is shared with a fleet.
    pub fn custody(&self) -> Option<&Custody> {
        self.envelope.extensions.tagged.custody.as_deref()
    }

    /// Returns the time of its acceptance. Another cluster's id has that cluster's time.
    pub fn born(&self) -> ClusterTime {
        self.custody().map_or(self.id.created_at(), |custody| ClusterTime(custody.born_ms))
    }

    /// Returns the time from which a recipient has waited for delivery: its acceptance or its recovery.
    pub fn waiting_since(&self, recipient: u16) -> ClusterTime {
        ClusterTime(self.born().0.saturating_add(self.envelope.recovered_after_ms(recipient).unwrap_or(0)))
    }

    /// Returns the time of a recipient's last rejection or retry, or else of the acceptance.
    pub fn rejected_at(&self, recipient: u16) -> ClusterTime {
        let after_ms = self.envelope.extensions.tagged.rejected_after_ms.get(&recipient);
        ClusterTime(self.born().0.saturating_add(after_ms.copied().unwrap_or(0)))
    }

    /// Counts a change that keepers must hear of.
    pub(super) fn count_change(&mut self) {
        if let Some(custody) = &mut self.envelope.extensions.tagged.custody {
            custody.changes = custody.changes.saturating_add(1);
        }
    }

    /// Numbers of the recipients for which the message is kept: pending, quarantined or bouncing.
    pub fn unsettled(&self) -> impl Iterator<Item = u16> + '_ {
        let numbered = self.envelope.recipients.iter().enumerate();
        numbered.filter(|(_, r)| !r.state.is_settled()).map(|(n, _)| n as u16)
    }

    /// Numbers of the recipients that wait for delivery, held or not.
    pub fn pending(&self) -> impl Iterator<Item = u16> + '_ {
        self.unsettled().filter(|n| self.envelope.is_pending(*n))
    }

    /// Numbers of the recipients in quarantine.
    pub fn quarantined(&self) -> impl Iterator<Item = u16> + '_ {
        self.unsettled().filter(|n| self.envelope.is_quarantined(*n))
    }

    /// Numbers of the pending recipients that are not tried, because their server has rejected them.
    pub fn rejected(&self) -> impl Iterator<Item = u16> + '_ {
        self.envelope.extensions.tagged.rejections.keys().copied().filter(|n| self.envelope.is_rejected(*n))
    }

    /// Numbers of the recipients that await their bounce.
    pub fn bouncing(&self) -> impl Iterator<Item = u16> + '_ {
        self.envelope.extensions.tagged.bounces.keys().copied().filter(|n| self.envelope.is_bouncing(*n))
    }

    /// Numbers of the recipients that the quarantine's lists show.
    pub fn listed(&self) -> impl Iterator<Item = u16> + '_ {
        let judged = self.envelope.judgement().map_or(0, |it| it.recipients.len());
        (0..judged as u16).filter(|n| self.envelope.listed_class(*n).is_some())
    }

    /// True if any recipient is in quarantine.
    pub fn has_quarantined(&self) -> bool {
        self.envelope.judgement().is_some() && self.quarantined().next().is_some()
    }

    /// True if nothing but the quarantine or a bounce keeps the message.
    pub fn is_set_aside(&self) -> bool {
        (self.has_quarantined() || self.bouncing().next().is_some()) && self.pending().next().is_none()
    }

    /// True if any recipient has been settled, recovered or rejected.
    pub(super) fn is_begun(&self) -> bool {
        let mut recipients = self.envelope.recipients.iter().zip(0..);
        recipients.any(|(it, n)| it.state.is_settled() || self.envelope.recovered_after_ms(n).is_some())
            || !self.envelope.extensions.tagged.rejections.is_empty()
    }

    /// Numbers of the recipients that may be scheduled.
    pub fn deliverable(&self) -> impl Iterator<Item = u16> + '_ {
        self.pending().filter(|n| self.envelope.is_deliverable(*n))
    }

    /// Numbers of the pending recipients at `domain`, or of all if it is `None`.
    pub fn pending_at<'a>(&'a self, domain: Option<&'a str>) -> impl Iterator<Item = u16> + 'a {
        let domain_of = |n: &u16| self.envelope.recipients[*n as usize].address.domain();
        self.pending().filter(move |n| domain.is_none_or(|domain| domain_of(n) == domain))
    }

    /// Indexes of pending recipients for which a delay DSN is wanted and not yet sent.
    pub fn awaiting_delay_dsn(&self) -> impl Iterator<Item = u16> + '_ {
        let extensions = &self.envelope.extensions;
        let has_sender = self.envelope.sender.0.is_some();
        // Without NOTIFY the choice is ours (RFC 3461 §4.1).
        let wants = move |n: &u16| {
            let asked = extensions.recipients.get(n).and_then(|options| options.notify);
            has_sender && asked.map_or(extensions.tagged.is_submitted, |notify| notify.delay)
        };
        self.pending().filter(move |n| wants(n) && !extensions.delay_reported.contains(n))
    }

    /// True if a pending recipient has been tried, as in Postfix's deferred queue.
    pub fn is_deferred(&self) -> bool {
        self.pending().any(|n| self.envelope.recipients[n as usize].attempts > 0)
    }

    /// Encodes the message as a checkpoint row. From [`feature_level::EXTENSIONS`] on, the
    /// envelope's extensions follow it.
    pub fn row(&self) -> Vec<u8> {
        match self.envelope.required_level() {
            level if level < feature_level::EXTENSIONS => encode_row(level, self),
            level => encode_row(level, &(self, &self.envelope.extensions)),
        }
    }

    /// Decodes a checkpoint row.
    pub fn from_row(bytes: &[u8]) -> Result<Message, String> {
        if row_level("queue row", bytes)? < feature_level::EXTENSIONS {
            return decode_row("queue row", bytes);
        }
        let (mut message, extensions): (Message, Extensions) = decode_row("queue row", bytes)?;
        message.envelope.extensions = extensions;
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_recipient_keeps_the_message_and_is_not_scheduled() {
        use RecipientState::*;
        let recipient =
            |state| Recipient { state, ..Recipient::new(Mailbox::parse("a@b.example").unwrap(), false) };
        let hold = Hold { recipients: [1, 2].into(), released_at: None };
        let envelope = Envelope {
            sender: ReversePath(None),
            recipients: [Pending, Pending, Delivered, Failed, Expired, Removed].map(recipient).into(),
            eight_bit: false,
            arrival_unix_s: 0,
            confidential: false,
            extensions: Extensions { hold: Some(hold.into()), ..Extensions::default() },
        };
        let message =
            Message { id: MessageId(1), envelope, size: 0, accepted: (1, LogIndex(1)), bodies: vec![] };
        assert_eq!(Vec::from_iter(message.unsettled()), [0, 1]);
        assert_eq!(Vec::from_iter(message.deliverable()), [0]);
        assert_eq!(Vec::from_iter((0..6).filter(|n| message.envelope.is_withheld(*n))), [1]);
    }

    /// RFC 8689 §5: a DSN drops REQUIRETLS, but keeps the listener's ban on plaintext.
    #[test]
    fn what_a_notice_wishes() {
        let wish = |sender: Option<&str>, tls| {
            let sender = ReversePath(sender.map(|text| Mailbox::parse(text).unwrap()));
            let extensions = Extensions { tls, ..Extensions::default() };
            let recipients = vec![];
            let eight_bit = false;
            let arrival_unix_s = 0;
            let confidential = false;
            Envelope { sender, recipients, eight_bit, arrival_unix_s, confidential, extensions }.tls_request()
        };
        for (tls, of_mail, of_notice) in [
            (TlsRequest::Required, TlsRequest::Required, TlsRequest::None),
            (TlsRequest::Strict, TlsRequest::Required, TlsRequest::Encrypted),
            (TlsRequest::Encrypted, TlsRequest::Encrypted, TlsRequest::Encrypted),
            (TlsRequest::Waived, TlsRequest::Waived, TlsRequest::Waived),
        ] {
            assert_eq!((wish(Some("a@b.example"), tls), wish(None, tls)), (of_mail, of_notice), "{tls:?}");
        }
    }
}
