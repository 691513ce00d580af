//! Pure. A mail event as the trace journal keeps it: its line, its layout, and any owners.
//!
//! ```text
//! 1798000000000 000001YG81002000: erased, lag=0.1
//! =Fl30+3
//! ```
//!
//! The layout leads back to the event without a look at the wording. Versions without layouts pass
//! over a line that begins with no time, so a downgraded node still reads every record. Their own
//! records have no layout, and go through `old_lines`. `owners` gives the form of the third line.

use std::str::FromStr;

use holdfast_core::queue::MessageId;
use holdfast_core::queue::tables::routes::Protocol;

use super::event::MailEvent;
use super::layout::{Fields, Key, Kind, MARK};
use super::old_lines;
use super::owners::{self, Owners};
use super::values::{Act, Address, Decider, Delays, FilterResult, Greeting, NoticeKind, Peer, Relay, Status};

/// Length of a queue id.
const ID_BYTES: usize = 16;
/// Most bytes by which [`record_end`] goes on to keep one message's records together.
const RUN_BYTES_MAX: usize = 128 << 10;

/// A stored event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The time, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The line, which begins with a queue id.
    pub line: &'a str,
    /// The line's layout; `None` in a record of an older version.
    pub layout: Option<&'a str>,
    /// The customers whose mail it is about.
    pub owners: Owners<'a>,
}

impl<'a> Record<'a> {
    /// Lists the records of `batch`, each with its text.
    pub fn all(mut batch: &'a str) -> impl Iterator<Item = (Record<'a>, &'a str)> {
        std::iter::from_fn(move || {
            loop {
                let before = batch;
                let first = take_line(&mut batch, None)?;
                let layout = take_line(&mut batch, Some(MARK));
                let owners = Owners(take_line(&mut batch, Some(owners::MARK)).unwrap_or_default());
                if let Some((Ok(unix_ms), line)) =
                    first.split_once(' ').map(|(time, line)| (time.parse(), line))
                {
                    return Some((
                        Record { unix_ms, line, layout, owners },
                        &before[..before.len() - batch.len()],
                    ));
                }
            }
        })
    }

    /// Lists the records of `batch`, last first.
    pub fn last_first(batch: &'a str) -> impl Iterator<Item = Record<'a>> {
        Vec::from_iter(Record::all(batch).map(|(record, _)| record)).into_iter().rev()
    }

    /// Returns the queue id as it is written. Far cheaper than [`Record::event`].
    pub(crate) fn id(&self) -> Option<&'a str> {
        self.line.get(..ID_BYTES)
    }

    /// Returns the variant of the event. Far cheaper than [`Record::event`].
    pub(crate) fn kind(&self) -> Kind {
        match self.layout {
            Some(layout) => Kind::of(layout),
            None => self.text().map_or(Kind::Other, old_lines::kind),
        }
    }

    /// Returns the event, with its text and numbers as the line spells them.
    pub fn event(&self) -> Option<MailEvent<'a>> {
        if let Some(layout) = self.layout.filter(|_| self.kind() == Kind::RefusedRecipient)
            && let Some(refusal) = Fields::cut(self.line, layout).as_ref().and_then(refused_recipient)
        {
            return Some(refusal);
        }
        let id = MessageId::parse(self.id()?)?;
        let text = self.text()?;
        let kind = self.kind();
        let fields = match self.layout {
            Some(layout) => Fields::cut(self.line, layout),
            None => old_lines::fields(kind, text),
        };
        Some(fields.and_then(|fields| event(id, kind, &fields)).unwrap_or(MailEvent::Other { id, text }))
    }

    fn text(&self) -> Option<&'a str> {
        self.line.get(ID_BYTES..)?.strip_prefix(": ")
    }
}

/// Takes the first line off `text`, unless it lacks the `mark` that is asked for.
fn take_line<'a>(text: &mut &'a str, mark: Option<u8>) -> Option<&'a str> {
    text.bytes().next().filter(|first| mark.is_none_or(|mark| mark == *first))?;
    let (line, rest) =
        memchr::memchr(b'\n', text.as_bytes()).map_or((*text, ""), |end| (&text[..end], &text[end + 1..]));
    *text = rest;
    Some(line)
}

/// Returns the end of the record that holds byte `at` of `records`, and of those of its message that follow it.
pub(crate) fn record_end(records: &str, at: usize) -> usize {
    if records.len() <= at {
        return records.len();
    }
    let mut end = 0;
    let mut last = None;
    for (record, text) in Record::all(records) {
        let goes_on = record.kind() != Kind::RefusedRecipient
            && last.is_some()
            && record.id() == last
            && end <= at + RUN_BYTES_MAX;
        if end > at && !goes_on {
            return end;
        }
        end = text.as_ptr().addr() - records.as_ptr().addr() + text.len();
        last = record.id();
    }
    records.len()
}

fn refused_recipient<'a>(fields: &Fields<'a>) -> Option<MailEvent<'a>> {
    Some(MailEvent::RefusedRecipient {
        client: Peer::parse(fields.get(Key::Client)?)?,
        sender: fields.get(Key::From)?.into(),
        recipient: fields.get(Key::To)?.into(),
        author: fields.get(Key::Author),
        remedy: fields.get(Key::Remedy),
        message_id: fields.get(Key::MessageIdHeader),
        reason: fields.get(Key::Class)?,
        code: number(fields, Key::Code)?,
        text: fields.get(Key::Reply)?,
    })
}

/// Builds the event of `kind`. Returns `None` if a field is missing or malformed.
fn event<'a>(id: MessageId, kind: Kind, fields: &Fields<'a>) -> Option<MailEvent<'a>> {
    let address = |key| fields.get(key).map(Address::from);
    let unless_none = |key| fields.get(key).filter(|value| *value != "none");
    let protocol = if fields.get(Key::Lmtp).is_some() { Protocol::Lmtp } else { Protocol::Smtp };
    Some(match kind {
        Kind::Received => MailEvent::Received {
            id,
            client: Peer::parse(fields.get(Key::Client)?)?,
            user: fields.get(Key::User),
            original_client: fields.get(Key::OriginalClient).and_then(Peer::parse).map(|peer| peer.address),
        },
        Kind::CreatedByPanel => MailEvent::CreatedByPanel { id },
        Kind::MessageIdHeader => MailEvent::MessageIdHeader { id, value: fields.get(Key::MessageIdHeader)? },
        Kind::Outgoing => MailEvent::Outgoing {
            id,
            customer: fields.get(Key::Customer)?,
            credential: fields.get(Key::Credential)?,
            key: fields.get(Key::Signed)?,
        },
        Kind::Signed => MailEvent::Signed { id, key: fields.get(Key::Signed)? },
        Kind::TlsPartner => {
            MailEvent::TlsPartner { id, domain: fields.get(Key::Partner)?, recipient: address(Key::To)? }
        }
        Kind::Checked => MailEvent::Checked {
            id,
            spf: fields.get(Key::Spf)?,
            dkim: fields.get(Key::Dkim)?,
            dmarc: fields.get(Key::Dmarc)?,
            author: fields.get(Key::Author)?,
        },
        Kind::Judged => MailEvent::Judged { id, result: filter_result(fields)? },
        Kind::LeftQuarantine => MailEvent::LeftQuarantine {
            id,
            recipient: address(Key::To)?,
            act: fields.get(Key::Action)?,
            by: fields.get(Key::By)?,
        },
        Kind::Active => MailEvent::Active {
            id,
            sender: address(Key::From)?,
            size_bytes: number(fields, Key::Size)?,
            recipient_count: number(fields, Key::RecipientCount)?,
        },
        Kind::Durable => MailEvent::Durable {
            id,
            nodes: nodes(fields)?,
            power: fields.get(Key::Power)?,
            network: fields.get(Key::Network)?,
            index: number(fields, Key::Index)?,
            copies: fields.get(Key::Copies),
        },
        Kind::CopyKept => {
            MailEvent::CopyKept { id, from: fields.get(Key::Datacenter)?, nodes: nodes(fields)? }
        }
        Kind::Copied => MailEvent::Copied { id, to: fields.get(Key::Datacenter)? },
        Kind::CopyDropped => MailEvent::CopyDropped { id, by: fields.get(Key::Datacenter)? },
        Kind::Adopted => MailEvent::Adopted { id, from: fields.get(Key::Datacenter)? },
        Kind::Ceded => MailEvent::Ceded { id, to: fields.get(Key::Datacenter)? },
        Kind::Summary => {
            MailEvent::Summary { id, sender: address(Key::From)?, size_bytes: number(fields, Key::Size)? }
        }
        Kind::Acknowledged => {
            MailEvent::Acknowledged { id, code: number(fields, Key::Code)?, text: fields.get(Key::Reply)? }
        }
        Kind::Envelope => MailEvent::Envelope {
            id,
            greeting: fields.get(Key::Helo).map(|helo| Greeting {
                helo,
                tls: unless_none(Key::Tls),
                author: fields.get(Key::Author),
            }),
            recipients: fields.all(Key::To).map(Address::from).collect(),
        },
        Kind::Connection => MailEvent::Connection { id, tls: unless_none(Key::Tls) },
        Kind::Attempt => MailEvent::Attempt {
            id,
            protocol,
            recipient: address(Key::To)?,
            relay: match unless_none(Key::Relay) {
                Some(relay) => Some(Relay::parse(relay)?),
                None => None,
            },
            delays: delays(fields).unwrap_or_default(),
            dsn: fields.get(Key::Dsn)?,
            status: Status::from_word(fields.get(Key::Status)?)?,
            decider: match (fields.get(Key::Operator), fields.get(Key::Expiry)) {
                (Some(name), _) => Decider::Operator(name),
                (None, Some(_)) => Decider::Lifetime,
                (None, None) => Decider::Delivery,
            },
            reply: fields.get(Key::Reply)?,
        },
        Kind::Paused => MailEvent::Paused { id, protocol, description: fields.get(Key::Reply)? },
        Kind::OperatorAct => MailEvent::OperatorAct {
            id,
            recipient: address(Key::To)?,
            age_s: number(fields, Key::Delay)?,
            act: Act::from_word(fields.get(Key::Status)?)?,
            operator: fields.get(Key::Operator)?,
        },
        Kind::Expired => MailEvent::Expired { id, sender: address(Key::From)? },
        Kind::Notice => MailEvent::Notice {
            id,
            kind: NoticeKind::from_word(fields.get(Key::NoticeKind)?)?,
            notice: MessageId::parse(fields.get(Key::Notice)?)?,
        },
        Kind::NoticeDiscarded => MailEvent::NoticeDiscarded { id },
        Kind::NoticeWithheld => MailEvent::NoticeWithheld { id },
        Kind::Removed => MailEvent::Removed { id },
        Kind::Erased => MailEvent::Erased { id, lag_s: number(fields, Key::Lag)? },
        Kind::RefusedRecipient | Kind::Other => return None,
    })
}

fn number<T: FromStr>(fields: &Fields<'_>, key: Key) -> Option<T> {
    fields.get(key)?.parse().ok()
}

fn nodes(fields: &Fields<'_>) -> Option<Vec<u64>> {
    Some(fields.get(Key::Nodes)?.split('+').filter_map(|node| node.parse().ok()).collect())
}

fn delays(fields: &Fields<'_>) -> Option<Delays> {
    let mut parts = fields.get(Key::Delays)?.split('/');
    Some(Delays {
        total_s: number(fields, Key::Delay)?,
        queued_s: parts.next()?.parse().ok()?,
        // The second part is always 0.
        connect_s: parts.nth(1)?.parse().ok()?,
        transaction_s: parts.next()?.parse().ok()?,
    })
}

fn filter_result<'a>(fields: &Fields<'a>) -> Option<FilterResult<'a>> {
    Some(FilterResult {
        class: fields.get(Key::Class)?,
        score: fields.get(Key::Score)?,
        rules: fields.get(Key::Rules)?,
        action: fields.get(Key::Action)?,
        took_s: number(fields, Key::Took)?,
        sender: fields.get(Key::From)?.into(),
        recipient: fields.get(Key::To)?.into(),
        message_id: fields.get(Key::MessageIdHeader)?,
        size_bytes: number(fields, Key::Size)?,
        unchecked: fields.get(Key::Unchecked),
    })
}
