//! Pure. The conditions by which operators select messages, as typed and as they are tested.
//!
//! Every condition but ids reads the whole queue. Only a list can select by recipient. Mail that
//! was accepted below feature level 11 records neither its client nor its login.

use holdfast_base::config::network::Network;
use holdfast_core::queue::{Message, MessageId, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::deliver::host::next_hop::is_held;
use holdfast_tenancy::import::address;
use serde::{Deserialize, Serialize};

use super::error::OperationError;

/// The conditions that select messages. All given conditions must hold.
///
/// Fields that older nodes refuse are left out while they are unset.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct Selector {
    /// The message has this id.
    pub id: Option<String>,
    /// The message has one of these ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    /// A recipient in this domain is still pending.
    pub to_domain: Option<String>,
    /// This recipient, in any case, is still pending. For lists only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The sender is this address, in any case, or is at `@domain`.
    pub from: Option<String>,
    /// The client has this address, or is in this network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The client had logged in under this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The message is older than this.
    pub older_than_ms: Option<u64>,
    /// The message is younger than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_than_ms: Option<u64>,
    /// The message has more bytes than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub larger_than: Option<u64>,
    /// The message has fewer bytes than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smaller_than: Option<u64>,
    /// The message is in the [`MessageState`] of this name.
    pub state: Option<String>,
    /// Allows a change without any other condition.
    pub all: bool,
    /// Takes only this many messages, the oldest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Leaves out the messages after this id, which came after the operator saw the count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_to: Option<String>,
    /// Selects among a keeper's copies instead: the stranded ones, and those of these clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies_of: Option<Vec<String>>,
}

impl Selector {
    /// Rewrites each condition as the queue spells it.
    ///
    /// # Errors
    /// If a condition is malformed, and so could match nothing.
    pub fn normalized(&self) -> Result<Selector, OperationError> {
        let each = |typed: &Option<String>, parse: fn(&str) -> Result<String, String>| {
            typed.as_deref().map(parse).transpose().map_err(OperationError::Invalid)
        };
        let ids = self.ids.as_ref().map(|ids| ids.iter().map(|id| parse_id(id)).collect());
        Ok(Selector {
            id: each(&self.id, parse_id)?,
            ids: ids.transpose().map_err(OperationError::Invalid)?,
            to_domain: each(&self.to_domain, parse_domain)?,
            to: each(&self.to, parse_recipient)?,
            from: each(&self.from, parse_sender)?,
            client: each(&self.client, parse_client)?,
            user: each(&self.user, |name| Ok(address::trim(name).into()))?,
            state: each(&self.state, parse_state)?,
            up_to: each(&self.up_to, parse_id)?,
            copies_of: self.copies_of.clone(),
            ..*self
        })
    }

    /// True if no condition is given. A limit is none.
    pub(super) fn is_empty(&self) -> bool {
        *self == Selector { limit: self.limit, up_to: self.up_to.clone(), ..Selector::default() }
    }

    /// Returns the named messages in rising order; `None` if the whole queue must be scanned.
    pub(super) fn named(&self) -> Option<Vec<MessageId>> {
        let typed = self.id.as_ref().map(std::slice::from_ref).or(self.ids.as_deref())?;
        let mut ids: Vec<MessageId> = typed.iter().filter_map(|id| MessageId::parse(id)).collect();
        ids.sort_unstable();
        ids.dedup();
        Some(ids)
    }

    /// Returns a domain that each match of a normalized selector has in its sender or a recipient.
    pub(super) fn domain(&self) -> Option<&str> {
        let of_recipient = || Some(self.to.as_deref()?.rsplit_once('@')?.1);
        self.to_domain.as_deref().or_else(of_recipient).or_else(|| self.from.as_deref()?.strip_prefix('@'))
    }

    /// Tests the conditions of a normalized selector, except for its ids and its limit.
    pub(super) fn matches(&self, queue: &Queue, message: &Message) -> bool {
        let age_ms = age_ms(queue, message);
        let submitter = message.envelope.extensions.submitter.as_ref();
        let is_in = |network: &String| Some(Network::parse(network)?.contains(submitter?.address));
        let is_user = |user: &String| Some(submitter?.user.as_ref()?.eq_ignore_ascii_case(user));
        // Recipients that are already settled do not count.
        message.pending_at(self.to_domain.as_deref()).next().is_some()
            && self.copies_of.as_ref().is_none_or(|homes| {
                queue.is_stranded(message)
                    || home_of(queue, message).is_some_and(|home| homes.contains(&home))
            })
            && self.to.as_ref().is_none_or(|to| message.pending().any(|number| is_to(message, number, to)))
            && self.from.as_ref().is_none_or(|from| is_from(message, from))
            && self.client.as_ref().is_none_or(|network| is_in(network) == Some(true))
            && self.user.as_ref().is_none_or(|user| is_user(user) == Some(true))
            && self.older_than_ms.is_none_or(|ms| age_ms > ms)
            && self.newer_than_ms.is_none_or(|ms| age_ms < ms)
            && self.larger_than.is_none_or(|bytes| message.size > bytes)
            && self.smaller_than.is_none_or(|bytes| message.size < bytes)
            && self.up_to.as_ref().is_none_or(|last| Some(message.id) <= MessageId::parse(last))
            && self.state.as_ref().is_none_or(|state| MessageState::of(queue, message).word() == state)
    }
}

fn is_to(message: &Message, number: u16, to: &str) -> bool {
    message.envelope.recipients[usize::from(number)].address.to_string().to_lowercase() == to.to_lowercase()
}

fn is_from(message: &Message, from: &str) -> bool {
    let sender = &message.envelope.sender;
    match from.strip_prefix('@') {
        Some(domain) => sender.0.as_ref().is_some_and(|sender| sender.domain() == domain),
        None => sender.to_string().to_lowercase() == from.to_lowercase(),
    }
}

/// Returns the cluster time since `message` arrived.
pub(super) fn age_ms(queue: &Queue, message: &Message) -> u64 {
    queue.now().0.saturating_sub(message.born().0)
}

/// Returns the name of the cluster that may deliver `message`; `None` outside a fleet.
pub(super) fn home_of(queue: &Queue, message: &Message) -> Option<String> {
    let fleet = queue.fleet()?;
    Some(fleet.roster.name_of(message.custody().map_or(fleet.own, |custody| custody.home)).into())
}

fn parse_domain(text: &str) -> Result<String, String> {
    address::domain(text).map_err(|why| why.to_string())
}

fn parse_client(text: &str) -> Result<String, String> {
    // The mail log has `name[address]`.
    let trimmed = address::trim(text);
    let bare =
        trimmed.strip_suffix(']').and_then(|rest| rest.split_once('[')).map_or(trimmed, |(_, inner)| inner);
    let client = Network::parse(bare).map(|_| bare.into());
    client
        .ok_or_else(|| format!("`{text}` is no address or network; write it like 192.0.2.7 or 192.0.2.0/24"))
}

/// Parses a queue id, also with the colon that follows it in the mail log.
fn parse_id(text: &str) -> Result<String, String> {
    let id = MessageId::parse(address::trim(text).trim_end_matches(':')).map(|id| id.to_string());
    let remedy = if text.contains('.') {
        "to choose by domain, write --to-domain before it"
    } else {
        "an id has 16 letters and digits, as in `queue list`"
    };
    id.ok_or_else(|| format!("{text}: no such message; {remedy}"))
}

fn parse_recipient(text: &str) -> Result<String, String> {
    let recipient = Mailbox::parse_international(address::bare(text)).map(|to| to.to_string());
    recipient
        .map_err(|_| format!("`{text}` is no recipient; write it like name@example.org, or use --to-domain"))
}

fn parse_sender(text: &str) -> Result<String, String> {
    if text.is_empty() || address::trim(text) == "<>" {
        return Ok(String::new());
    }
    let bare = address::bare(text);
    if let Some(domain) = bare.strip_prefix("*@").or(bare.strip_prefix('@')) {
        return Ok(format!("@{}", parse_domain(domain)?));
    }
    let sender = Mailbox::parse_international(bare).map(|sender| sender.to_string());
    sender.map_err(|_| {
        format!("`{text}` is no sender; write it like name@example.org or @example.org, or '<>' for bounces")
    })
}

fn parse_state(text: &str) -> Result<String, String> {
    let words = [
        MessageState::Active,
        MessageState::Deferred,
        MessageState::Held,
        MessageState::Rejected,
        MessageState::Stranded,
    ]
    .map(MessageState::word);
    let word = words.into_iter().find(|word| word.eq_ignore_ascii_case(address::trim(text)));
    word.map(String::from).ok_or_else(|| {
        format!("`{text}` is no state; say active, deferred, held or rejected, or in a fleet stranded")
    })
}

/// The state of a whole message, as operators see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// The message is neither deferred nor held.
    Active,
    /// A delivery attempt was deferred.
    Deferred,
    /// A pending recipient is on hold, is paused, has no route, or waits for the fleet's lease.
    Held,
    /// A recipient was rejected by its server, and is kept.
    Rejected,
    /// Its home's epoch is closed, and the heir has not adopted it yet.
    Stranded,
}

impl MessageState {
    pub(super) fn of(queue: &Queue, message: &Message) -> MessageState {
        match message.is_deferred() {
            _ if queue.is_stranded(message) => MessageState::Stranded,
            _ if is_held(queue, message) => MessageState::Held,
            _ if message.rejected().next().is_some() => MessageState::Rejected,
            true => MessageState::Deferred,
            false => MessageState::Active,
        }
    }

    /// Returns the name used in listings and in [`Selector::state`].
    pub fn word(self) -> &'static str {
        match self {
            MessageState::Active => "active",
            MessageState::Deferred => "deferred",
            MessageState::Held => "held",
            MessageState::Rejected => "rejected",
            MessageState::Stranded => "stranded",
        }
    }
}
