//! Pure. Everything that the mail log can say.

use std::net::IpAddr;

use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::Envelope;
use holdfast_core::queue::tables::routes::Protocol;

use super::values::{
    Act, Address, Decider, Delays, FilterResult, Greeting, HostTls, NoticeKind, Peer, RefusalReason,
    RefusedEnvelope, Relay, Service, Status,
};

/// One line of the mail log. `id` is a queue id, and `protocol` that of the next hop.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant's comment explains its fields")]
pub enum MailEvent<'a> {
    /// A client connected.
    Connected { client: Peer<'a> },
    /// A session ended in another way than by QUIT.
    ConnectionLost { client: Peer<'a> },
    /// A session ended.
    Disconnected { client: Peer<'a> },
    /// A client's TLS handshake failed.
    HandshakeFailed { client: Peer<'a>, error: &'a str },
    /// A client's TLS began. `trust` rates its key, and `session` names protocol and cipher.
    ClientTls { client: Peer<'a>, trust: &'a str, session: &'a str },
    /// A client gave a wrong password for `user`.
    LoginFailed { client: Peer<'a>, user: &'a str },
    /// A connection, command or message was refused at `stage`. `command` is the escaped line.
    Refused {
        client: Peer<'a>,
        stage: &'a str,
        reason: RefusalReason<'a>,
        envelope: Option<RefusedEnvelope<'a>>,
        command: Option<&'a str>,
    },

    /// A refusal as it concerns one recipient, for the journal alone. `reason` is its label in the metrics.
    RefusedRecipient {
        client: Peer<'a>,
        sender: Address<'a>,
        recipient: Address<'a>,
        message_id: Option<&'a str>,
        /// The address in From.
        author: Option<&'a str>,
        /// The kind of allowance with which the filter would have taken the message.
        remedy: Option<&'a str>,
        reason: &'a str,
        code: u16,
        text: &'a str,
    },

    /// A client finished sending a message. XFORWARD names the `original_client`.
    Received { id: MessageId, client: Peer<'a>, user: Option<&'a str>, original_client: Option<IpAddr> },
    /// The panel wrote a message.
    CreatedByPanel { id: MessageId },
    /// A message has `value` in its `Message-ID` header; `<>` if it has no such header.
    MessageIdHeader { id: MessageId, value: &'a str },
    /// A message's sender was checked. `author` is the domain in From; empty if there is not just one.
    Checked { id: MessageId, spf: &'a str, dkim: &'a str, dmarc: &'a str, author: &'a str },
    /// The filter judged a message for one recipient.
    Judged { id: MessageId, result: FilterResult<'a> },
    /// A recipient left the quarantine. `act` is `recovered` or `discarded`, and `by` a person or a rule.
    LeftQuarantine { id: MessageId, recipient: Address<'a>, act: &'a str, by: &'a str },
    /// A customer sends a message. `key` is the DNS name of the key that signed it, or `none`.
    Outgoing { id: MessageId, customer: &'a str, credential: &'a str, key: &'a str },
    /// A message got the signature of an operator's domain. `key` is the key's DNS name.
    Signed { id: MessageId, key: &'a str },
    /// A recipient's mail comes from this TLS partner, or goes to it.
    TlsPartner { id: MessageId, domain: &'a str, recipient: Address<'a> },
    /// A message entered the queue, or an attempt took it up.
    Active { id: MessageId, sender: Address<'a>, size_bytes: u64, recipient_count: usize },
    /// A message is synced on `nodes`, at log index `index`. Their labels are joined by `+`.
    /// In a fleet, `copies` names the first keeper that has it, or is `none` or `not-needed`.
    Durable {
        id: MessageId,
        nodes: Vec<u64>,
        power: &'a str,
        network: &'a str,
        index: u64,
        copies: Option<&'a str>,
    },
    /// The client is about to get this reply to its message.
    Acknowledged { id: MessageId, code: u16, text: &'a str },
    /// A message's recipients, for the journal alone. The panel's mail has no `greeting`.
    Envelope { id: MessageId, greeting: Option<Greeting<'a>>, recipients: Vec<Address<'a>> },

    /// This keeper has synced a copy of a message of the cluster `from` on `nodes`.
    CopyKept { id: MessageId, from: &'a str, nodes: Vec<u64> },
    /// The keeper `to` has confirmed a copy that no client waited for.
    Copied { id: MessageId, to: &'a str },
    /// This keeper let go of its copy, on the word of the cluster `by`.
    CopyDropped { id: MessageId, by: &'a str },
    /// This cluster became the home of a message of the cluster `from`.
    Adopted { id: MessageId, from: &'a str },
    /// The cluster `to` became the home of a message of this cluster, which keeps a copy.
    Ceded { id: MessageId, to: &'a str },
    /// Sender and size of another cluster's message, for the journal alone.
    Summary { id: MessageId, sender: Address<'a>, size_bytes: u64 },

    /// A connection went to a later host than `host`.
    HostSkipped { protocol: Protocol, host: &'a str, reason: &'a str },
    /// A connection is ready for mail. `wanted` is the TLS that it had to have, on these `grounds`.
    HostConnected {
        protocol: Protocol,
        relay: Relay<'a>,
        tls: HostTls<'a>,
        wanted: &'a str,
        grounds: &'a str,
    },
    /// Trust, protocol and cipher of the attempts that follow, for the journal alone.
    Connection { id: MessageId, tls: Option<&'a str> },
    /// A recipient has a result. `relay` is `None` without a transaction; `dsn` is the status code.
    Attempt {
        id: MessageId,
        protocol: Protocol,
        recipient: Address<'a>,
        relay: Option<Relay<'a>>,
        delays: Delays,
        dsn: &'a str,
        status: Status,
        decider: Decider<'a>,
        reply: &'a str,
    },
    /// The refusal of this message paused its destination.
    Paused { id: MessageId, protocol: Protocol, description: &'a str },

    /// An operator changed a recipient of a message that arrived `age_s` ago.
    OperatorAct { id: MessageId, recipient: Address<'a>, age_s: u64, act: Act, operator: &'a str },
    /// A removal was logged, but may not have been committed.
    RemovalUnconfirmed { id: MessageId, operator: &'a str, error: &'a str },
    /// A message outlived its lifetime.
    Expired { id: MessageId, sender: Address<'a> },
    /// The cluster wrote the DSN `notice` about a message.
    Notice { id: MessageId, kind: NoticeKind, notice: MessageId },
    /// A message with the null sender failed, so nobody is told.
    NoticeDiscarded { id: MessageId },
    /// The backscatter limit withheld a DSN.
    NoticeWithheld { id: MessageId },
    /// A message left the queue.
    Removed { id: MessageId },
    /// This node overwrote its copy, `lag_s` after it learned of the settlement.
    Erased { id: MessageId, lag_s: f64 },
    /// The output did not take `count` lines that belong here.
    LinesDropped { count: u64 },
    /// A record of the journal that this version has no variant for. `text` follows the id.
    Other { id: MessageId, text: &'a str },
}

impl<'a> MailEvent<'a> {
    /// Returns the events by which a trace finds a message after its home's journal is lost.
    pub fn describing(id: MessageId, envelope: &'a Envelope, size_bytes: u64) -> [MailEvent<'a>; 2] {
        let recipients = envelope.recipients.iter().map(|to| (&to.address).into()).collect();
        [
            MailEvent::Summary { id, sender: (&envelope.sender).into(), size_bytes },
            MailEvent::Envelope { id, greeting: None, recipients },
        ]
    }

    /// Returns the service under which the event is logged.
    pub fn service(&self) -> Service {
        match self {
            Self::Connected { .. }
            | Self::ConnectionLost { .. }
            | Self::Disconnected { .. }
            | Self::HandshakeFailed { .. }
            | Self::ClientTls { .. }
            | Self::LoginFailed { .. }
            | Self::Refused { .. }
            | Self::Received { .. }
            | Self::Acknowledged { .. } => Service::Smtpd,
            Self::CreatedByPanel { .. }
            | Self::MessageIdHeader { .. }
            | Self::Checked { .. }
            | Self::Judged { .. }
            | Self::Signed { .. }
            | Self::TlsPartner { .. }
            | Self::Outgoing { .. } => Service::Cleanup,
            Self::Active { .. }
            | Self::OperatorAct { .. }
            | Self::LeftQuarantine { .. }
            | Self::RemovalUnconfirmed { .. }
            | Self::Expired { .. }
            | Self::Removed { .. } => Service::Qmgr,
            Self::HostSkipped { protocol, .. }
            | Self::HostConnected { protocol, .. }
            | Self::Attempt { protocol, .. }
            | Self::Paused { protocol, .. } => match protocol {
                Protocol::Smtp => Service::Smtp,
                Protocol::Lmtp => Service::Lmtp,
            },
            Self::Notice { .. } | Self::NoticeDiscarded { .. } | Self::NoticeWithheld { .. } => {
                Service::Bounce
            }
            Self::Durable { .. }
            | Self::CopyKept { .. }
            | Self::Copied { .. }
            | Self::CopyDropped { .. }
            | Self::Adopted { .. }
            | Self::Ceded { .. }
            | Self::LinesDropped { .. } => Service::Cluster,
            Self::Erased { .. } => Service::Erase,
            Self::Envelope { .. }
            | Self::Summary { .. }
            | Self::Connection { .. }
            | Self::RefusedRecipient { .. }
            | Self::Other { .. } => Service::Trace,
        }
    }

    /// True if the journal keeps the event among the refusals, where no flood displaces a message.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::RefusedRecipient { .. }
                | Self::Judged { result: FilterResult { action: "refuse", .. }, .. }
        )
    }

    /// Lists the recipients that a journaled event names.
    pub fn recipients(&self) -> &[Address<'a>] {
        match self {
            Self::Envelope { recipients, .. } => recipients,
            Self::Judged { result: FilterResult { recipient, .. }, .. }
            | Self::RefusedRecipient { recipient, .. }
            | Self::LeftQuarantine { recipient, .. }
            | Self::TlsPartner { recipient, .. }
            | Self::Attempt { recipient, .. }
            | Self::OperatorAct { recipient, .. } => std::slice::from_ref(recipient),
            _ => &[],
        }
    }

    /// Returns the sender that a journaled event names.
    pub fn sender(&self) -> Option<Address<'a>> {
        match *self {
            Self::Active { sender, .. }
            | Self::Summary { sender, .. }
            | Self::RefusedRecipient { sender, .. }
            | Self::Judged { result: FilterResult { sender, .. }, .. } => Some(sender),
            _ => None,
        }
    }

    /// Returns the address in From that the event names.
    pub fn author(&self) -> Option<&'a str> {
        match *self {
            Self::Envelope { greeting, .. } => greeting?.author,
            Self::RefusedRecipient { author, .. } => author,
            _ => None,
        }
    }

    /// Returns the `Message-ID` header that the event names.
    pub fn message_id(&self) -> Option<&'a str> {
        match *self {
            Self::MessageIdHeader { value, .. } => Some(value),
            Self::Judged { result, .. } => Some(result.message_id),
            Self::RefusedRecipient { message_id, .. } => message_id,
            _ => None,
        }
    }

    /// Returns the message on whose way the event is a step. The journal keeps these events.
    pub fn message(&self) -> Option<MessageId> {
        match self {
            Self::Connected { .. }
            | Self::ConnectionLost { .. }
            | Self::Disconnected { .. }
            | Self::HandshakeFailed { .. }
            | Self::ClientTls { .. }
            | Self::LoginFailed { .. }
            | Self::Refused { .. }
            | Self::RefusedRecipient { .. }
            | Self::HostSkipped { .. }
            | Self::HostConnected { .. }
            | Self::LinesDropped { .. }
            | Self::RemovalUnconfirmed { .. } => None,
            Self::Received { id, .. }
            | Self::CreatedByPanel { id }
            | Self::MessageIdHeader { id, .. }
            | Self::Checked { id, .. }
            | Self::Judged { id, .. }
            | Self::LeftQuarantine { id, .. }
            | Self::Outgoing { id, .. }
            | Self::Signed { id, .. }
            | Self::TlsPartner { id, .. }
            | Self::Active { id, .. }
            | Self::Durable { id, .. }
            | Self::Acknowledged { id, .. }
            | Self::Envelope { id, .. }
            | Self::CopyKept { id, .. }
            | Self::Copied { id, .. }
            | Self::CopyDropped { id, .. }
            | Self::Adopted { id, .. }
            | Self::Ceded { id, .. }
            | Self::Summary { id, .. }
            | Self::Connection { id, .. }
            | Self::Attempt { id, .. }
            | Self::Paused { id, .. }
            | Self::OperatorAct { id, .. }
            | Self::Expired { id, .. }
            | Self::Notice { id, .. }
            | Self::NoticeDiscarded { id }
            | Self::NoticeWithheld { id }
            | Self::Removed { id }
            | Self::Erased { id, .. }
            | Self::Other { id, .. } => Some(*id),
        }
    }
}
