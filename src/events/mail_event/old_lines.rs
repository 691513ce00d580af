//! Pure. Finds kind and fields in a journal's line that has no layout, by its wording.
//!
//! Only older versions write such lines, so a new event or field needs nothing here. Logged
//! addresses contain no space, and a host's reply comes last, so neither imitates a field.

use super::layout::{Fields, Key, Kind};
use super::values::{EXPIRY_PREFIX, unbracket};

/// Returns the kind of the line that has `text` after its queue id.
pub(super) fn kind(text: &str) -> Kind {
    let first_word = text.bytes().take_while(|byte| !matches!(byte, b',' | b'=')).count();
    match &text[..first_word] {
        "client" => Kind::Received,
        "created by the panel" => Kind::CreatedByPanel,
        "message-id" => Kind::MessageIdHeader,
        "from" if text.ends_with(" (queue active)") => Kind::Active,
        "from" if text.ends_with(", status=expired, returned to sender") => Kind::Expired,
        "durable" => Kind::Durable,
        "acknowledged" => Kind::Acknowledged,
        "envelope" => Kind::Envelope,
        "connection" => Kind::Connection,
        "to" if split_parenthesis(text).0.contains(", dsn=") => Kind::Attempt,
        "to" => Kind::OperatorAct,
        "undeliverable notice discarded" => Kind::NoticeDiscarded,
        "sender not notified: too many notices wait already" => Kind::NoticeWithheld,
        "removed" => Kind::Removed,
        "erased" => Kind::Erased,
        _ if text.starts_with("sender ") => Kind::Notice,
        _ if text.contains(" is paused for ") => Kind::Paused,
        _ => Kind::Other,
    }
}

/// Returns the fields in `text`, or `None` if it is not worded as its `kind` is.
pub(super) fn fields(kind: Kind, text: &str) -> Option<Fields<'_>> {
    let mut fields = Fields::default();
    let (pairs, words) = split_parenthesis(text);
    match kind {
        Kind::MessageIdHeader => fields.add(Key::MessageIdHeader, text.strip_prefix("message-id=")?),
        Kind::Paused => fields.add(Key::Reply, text),
        Kind::Notice => {
            let (kind, notice) = text.strip_prefix("sender ")?.split_once(" notification: ")?;
            fields.add(Key::NoticeKind, kind);
            fields.add(Key::Notice, notice);
        }
        // Labels may contain commas.
        Kind::Durable => {
            let (nodes, rest) = text.strip_prefix("durable, nodes=")?.split_once(", power=")?;
            let (power, rest) = rest.split_once(", network=")?;
            let (network, index) = rest.rsplit_once(", index=")?;
            fields.add(Key::Nodes, nodes);
            fields.add(Key::Power, power);
            fields.add(Key::Network, network);
            fields.add(Key::Index, index);
        }
        Kind::Acknowledged => {
            add_pairs(&mut fields, pairs);
            fields.add(Key::Reply, words.split_once(' ')?.1);
        }
        Kind::OperatorAct => {
            add_pairs(&mut fields, pairs);
            fields.add(Key::Operator, words.strip_prefix("by ")?);
        }
        Kind::Attempt => {
            add_pairs(&mut fields, pairs);
            add_decision(&mut fields, words);
        }
        _ => add_pairs(&mut fields, pairs),
    }
    Some(fields)
}

/// Splits `PAIRS (WORDS)`.
fn split_parenthesis(text: &str) -> (&str, &str) {
    text.strip_suffix(')').and_then(|open| open.split_once(" (")).unwrap_or((text, ""))
}

/// Adds the fields of `KEY=VALUE, KEY=VALUE`.
fn add_pairs<'a>(fields: &mut Fields<'a>, pairs: &'a str) {
    for (name, value) in pairs.split(", ").filter_map(|pair| pair.split_once('=')) {
        let key = match name {
            "client" => Key::Client,
            "delay" => Key::Delay,
            "delays" => Key::Delays,
            "dsn" => Key::Dsn,
            "from" => Key::From,
            "helo" => Key::Helo,
            "lag" => Key::Lag,
            "nrcpt" => Key::RecipientCount,
            "orig_client" => Key::OriginalClient,
            "relay" => Key::Relay,
            "reply" => Key::Code,
            "sasl_username" => Key::User,
            "size" => Key::Size,
            "status" => Key::Status,
            "tls" => Key::Tls,
            "to" => Key::To,
            _ => continue,
        };
        fields.add(key, unbracket(value));
    }
}

/// Adds an attempt's reply, and the operator or expiry that `words` begin with.
fn add_decision<'a>(fields: &mut Fields<'a>, words: &'a str) {
    let by_operator = words.strip_prefix("by ").filter(|_| fields.get(Key::Relay) == Some("none"));
    if let Some((name, reason)) = by_operator.and_then(|words| words.split_once(": ")) {
        fields.add(Key::Operator, name);
        fields.add(Key::Reply, reason);
    } else if let Some(last) = words.strip_prefix(EXPIRY_PREFIX) {
        fields.add(Key::Expiry, EXPIRY_PREFIX);
        fields.add(Key::Reply, last);
    } else {
        fields.add(Key::Reply, words);
    }
}
