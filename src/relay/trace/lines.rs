//! Pure. Reads the mail log's lines about a message into an [`Account`].
//!
//! Two kinds of line go only to the journal:
//!
//! | line | position |
//! | --- | --- |
//! | `ID: envelope, helo=<NAME>, tls=TLS, to=<ADDRESS>, to=<ADDRESS>` | after `acknowledged` |
//! | `ID: connection, tls=TLS` | before the results of a transaction |
//!
//! Logged addresses contain no space, and a host's reply comes last, so neither imitates a field.

use super::statement::{Account, Event, Step, Time};

/// Length of a queue id.
const ID_BYTES: usize = 16;

/// Splits a line into its queue id and its text.
pub(super) fn split_id(line: &str) -> Option<(&str, &str)> {
    let (id, rest) = line.split_at_checked(ID_BYTES)?;
    let text = rest.strip_prefix(": ")?;
    id.bytes().all(|b| b.is_ascii_alphanumeric()).then_some((id, text))
}

/// Returns the kind and queue id of the DSN that `text` announces.
pub(super) fn notice(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix("sender ")?.split_once(" notification: ")
}

/// Lists the recipients or the Message-ID that `text` names.
pub(super) fn names(text: &str) -> impl Iterator<Item = &str> {
    let fields = Fields::of(text);
    let has_recipients = matches!(fields.kind(), "to" | "envelope");
    fields.all("to").filter(move |_| has_recipients).chain(text.strip_prefix("message-id=").map(unbracket))
}

/// Returns true for the lines that every deferred attempt repeats.
pub(super) fn is_repeated(text: &str) -> bool {
    let fields = Fields::of(text);
    fields.kind() == "connection"
        || fields.words == "queue active"
        || fields.get("status") == Some("deferred")
}

/// Removes the angle brackets around `text`, if it has any.
pub(super) fn unbracket(text: &str) -> &str {
    text.strip_prefix('<').and_then(|inner| inner.strip_suffix('>')).unwrap_or(text)
}

/// A text of the form `KEY=VALUE, KEY=VALUE (WORDS)`.
#[derive(Clone, Copy)]
struct Fields<'a> {
    pairs: &'a str,
    words: &'a str,
}

impl<'a> Fields<'a> {
    fn of(text: &'a str) -> Fields<'a> {
        let (pairs, words) =
            text.strip_suffix(')').and_then(|open| open.split_once(" (")).unwrap_or((text, ""));
        Fields { pairs, words }
    }

    fn kind(self) -> &'a str {
        self.pairs.split([',', '=']).next().unwrap_or_default()
    }

    fn all(self, key: &'static str) -> impl Iterator<Item = &'a str> {
        self.pairs
            .split(", ")
            .filter_map(move |pair| pair.strip_prefix(key)?.strip_prefix('=').map(unbracket))
    }

    fn get(self, key: &'static str) -> Option<&'a str> {
        self.all(key).next()
    }

    fn owned(self, key: &'static str) -> Option<String> {
        self.get(key).map(String::from)
    }
}

/// Builds the account of message `id` from its lines, oldest first.
pub fn account(id: &str, lines: &[(Time, String)]) -> Account {
    let mut account = Account { id: id.into(), ..Account::default() };
    // The lines of one transaction share their time.
    let mut connection = None;
    for (time, line) in lines {
        let Some((subject, text)) = split_id(line) else { continue };
        let (time, fields) = (*time, Fields::of(text));
        match fields.kind() {
            _ if subject != id => {
                account.events.push(Event { time, step: Step::Created { about: subject.into() } })
            }
            "message-id" => {
                account.message_id =
                    text.strip_prefix("message-id=").filter(|id| *id != "<>").map(String::from);
            }
            "from" if fields.words == "queue active" => {
                account.sender = fields.owned("from");
                account.size = fields.get("size").and_then(|size| size.parse().ok());
                connection = None;
            }
            "envelope" => {
                account.recipients = fields.all("to").map(String::from).collect();
                for event in &mut account.events {
                    if let Step::Received { helo, tls, .. } = &mut event.step {
                        (*helo, *tls) = (fields.owned("helo"), fields.owned("tls"));
                    }
                }
            }
            "connection" => connection = fields.get("tls").map(|tls| (time, tls)),
            _ => {
                let tls = connection.filter(|(at, _)| *at == time).map(|(_, tls)| tls);
                let step = step(text, tls).unwrap_or_else(|| Step::Note { text: text.into() });
                account.events.push(Event { time, step });
            }
        }
    }
    account
}

fn step(text: &str, tls: Option<&str>) -> Option<Step> {
    if let Some((kind, id)) = notice(text) {
        return Some(Step::Notice { kind: kind.into(), id: id.into() });
    }
    let fields = Fields::of(text);
    let relay = fields.owned("relay").filter(|relay| relay != "none");
    Some(match fields.kind() {
        "client" => Step::Received {
            client: fields.owned("client")?,
            user: fields.owned("sasl_username"),
            original_client: fields.owned("orig_client"),
            helo: None,
            tls: None,
        },
        "durable" => Step::Durable {
            nodes: fields.get("nodes")?.split('+').filter_map(|node| node.parse().ok()).collect(),
            // Labels may contain commas.
            power: text.split_once(", power=")?.1.split_once(", network=")?.0.into(),
            network: text.split_once(", network=")?.1.rsplit_once(", index=")?.0.into(),
            index: text.rsplit_once(", index=")?.1.parse().ok()?,
        },
        "created by the panel" => Step::Created { about: String::new() },
        "acknowledged" => Step::Acknowledged { reply: fields.words.into() },
        "erased" => {
            Step::Erased { lag_ms: (fields.get("lag")?.parse::<f64>().ok()? * 1000.0).round() as u64 }
        }
        _ if relay.is_none() && fields.words.starts_with("by ") => Step::Operator {
            action: fields.owned("status")?,
            by: fields.words.strip_prefix("by ")?.split(": ").next()?.into(),
            reason: fields.words.split_once(": ").map(|(_, reason)| reason.into()),
            recipient: fields.owned("to")?,
        },
        "removed" => Step::Settled,
        "to" => Step::Attempt {
            recipient: fields.owned("to")?,
            status: fields.owned("status")?,
            dsn: fields.owned("dsn")?,
            relay,
            tls: tls.map(String::from),
            reply: fields.words.into(),
        },
        _ => return None,
    })
}
