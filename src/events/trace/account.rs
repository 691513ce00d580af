//! Pure. Builds a message's [`Account`] from its mail events.

use holdfast_core::queue::MessageId;

use super::statement::{Account, Custody, Event, GapCause, Statement, Step, Time};
use super::wording::phrase;
use crate::mail_event::{Address, Decider, EXPIRY_PREFIX, Lines, MailEvent, Peer, Status};

/// True for the events that every deferred attempt repeats.
pub(super) fn is_repeated(event: &MailEvent<'_>) -> bool {
    matches!(
        event,
        MailEvent::Active { .. }
            | MailEvent::Connection { .. }
            | MailEvent::Attempt { status: Status::Deferred, .. }
    )
}

/// Builds the account of message `id` from its events, oldest first.
pub fn account<'a>(id: MessageId, events: impl IntoIterator<Item = (Time, MailEvent<'a>)>) -> Account {
    let mut account = Account { id: id.to_string(), ..Account::default() };
    // The events of one transaction share their time.
    let mut connection = None;
    for (time, event) in events {
        match event {
            MailEvent::Notice { id: about, .. } if about != id => {
                account.events.push(Event { time, step: Step::Created { about: about.to_string() } });
            }
            MailEvent::MessageIdHeader { value, .. } => {
                account.message_id = (value != "<>").then(|| value.into())
            }
            MailEvent::Active { sender, size_bytes, .. } => {
                account.sender = Some(sender.to_string());
                account.size = Some(size_bytes);
                connection = None;
            }
            MailEvent::Summary { sender, size_bytes, .. } => {
                account.sender = Some(sender.to_string());
                account.size = Some(size_bytes);
            }
            MailEvent::Envelope { greeting, recipients, .. } => {
                account.author = greeting.and_then(|it| it.author).map(String::from).or(account.author);
                account.recipients = recipients.iter().map(Address::to_string).collect();
                for event in account.events.iter_mut().filter(|_| greeting.is_some()) {
                    if let Step::Received { helo, tls, .. } = &mut event.step {
                        *helo = greeting.map(|greeting| greeting.helo.into());
                        *tls = greeting.map(|greeting| greeting.tls.unwrap_or("none").into());
                    }
                }
            }
            // A refused message has no other record.
            MailEvent::Judged { result, .. } => {
                account.sender = Some(result.sender.to_string());
                account.size = Some(result.size_bytes);
                account.message_id = (result.message_id != "<>").then(|| result.message_id.into());
                // A note, because older command lines would drop a new field from what is signed.
                let note =
                    result.unchecked.map(|why| Step::Note { text: format!("not wholly scanned: {why}") });
                let note = note.filter(|note| account.events.iter().all(|known| known.step != *note));
                account
                    .events
                    .extend(note.into_iter().chain([step(&event, None)]).map(|step| Event { time, step }));
            }
            MailEvent::Connection { tls, .. } => connection = Some((time, tls.unwrap_or("none"))),
            _ => {
                let tls = connection.filter(|(at, _)| *at == time).map(|(_, tls)| tls);
                account.events.push(Event { time, step: step(&event, tls) });
            }
        }
    }
    account
}

/// Rewrites a statement in the terms of a command line that knows no fleets.
pub fn without_fleet(statement: &mut Statement) {
    statement.fleet = None;
    statement.coverage.gaps.retain(|gap| !matches!(gap.cause, GapCause::ClusterLeft(_)));
    for account in &mut statement.messages {
        account.custody = match account.custody {
            Custody::Kept => Custody::Queued,
            Custody::KeptStale => Custody::QueuedStale,
            other => other,
        };
        for Event { step, .. } in &mut account.events {
            if let Step::Durable { copies, .. } = step {
                *copies = None;
            } else if step.other_cluster().is_some() {
                let words = phrase(step);
                *step = Step::Note { text: format!("{} {}", words.title, words.lines.join(", ")) };
            }
        }
    }
}

/// Returns the step that `event` is. `tls` is that of its transaction.
fn step(event: &MailEvent<'_>, tls: Option<&str>) -> Step {
    match *event {
        MailEvent::Received { client, user, original_client, .. } => Step::Received {
            client: client.to_string(),
            user: user.map(String::from),
            original_client: original_client.map(|address| Peer::new(None, address).to_string()),
            helo: None,
            tls: None,
        },
        MailEvent::CreatedByPanel { .. } => Step::Created { about: String::new() },
        MailEvent::Durable { ref nodes, power, network, index, copies, .. } => {
            let nodes = nodes.clone();
            let copies = copies.map(String::from);
            Step::Durable { nodes, power: power.into(), network: network.into(), index, copies }
        }
        MailEvent::CopyKept { from, ref nodes, .. } => {
            Step::CopyKept { from: from.into(), nodes: nodes.clone() }
        }
        MailEvent::Copied { to, .. } => Step::Copied { to: to.into() },
        MailEvent::CopyDropped { by, .. } => Step::CopyDropped { by: by.into() },
        MailEvent::Adopted { from, .. } => Step::Adopted { from: from.into() },
        MailEvent::Ceded { to, .. } => Step::Ceded { to: to.into() },
        MailEvent::Acknowledged { code, text, .. } => Step::Acknowledged { reply: format!("{code} {text}") },
        MailEvent::Attempt { recipient, status, decider: Decider::Operator(by), reply, .. } => {
            Step::Operator {
                action: status.word().into(),
                by: by.into(),
                recipient: recipient.to_string(),
                reason: Some(reply.into()),
            }
        }
        MailEvent::Attempt { recipient, relay, dsn, status, decider, reply, .. } => Step::Attempt {
            recipient: recipient.to_string(),
            status: status.word().into(),
            dsn: dsn.into(),
            relay: relay.map(|relay| relay.to_string()),
            tls: tls.map(String::from),
            reply: [if decider == Decider::Lifetime { EXPIRY_PREFIX } else { "" }, reply].concat(),
        },
        MailEvent::OperatorAct { recipient, act, operator, .. } => Step::Operator {
            action: act.word().into(),
            by: operator.into(),
            recipient: recipient.to_string(),
            reason: None,
        },
        MailEvent::Notice { kind, notice, .. } => {
            Step::Notice { kind: kind.word().into(), id: notice.to_string() }
        }
        MailEvent::Judged { result, .. } => Step::Judged {
            recipient: result.recipient.to_string(),
            class: result.class.into(),
            score: result.score.into(),
            rules: result.rules.into(),
            action: result.action.into(),
        },
        MailEvent::LeftQuarantine { recipient, act, by, .. } => {
            Step::LeftQuarantine { recipient: recipient.to_string(), action: act.into(), by: by.into() }
        }
        MailEvent::Removed { .. } => Step::Settled,
        MailEvent::Erased { lag_s, .. } => Step::Erased { lag_ms: (lag_s * 1000.0).round() as u64 },
        // Older command lines know no other step, so any other event travels as its wording.
        _ => {
            let mut lines = Lines::default();
            lines.push(event);
            Step::Note { text: lines.iter().map(|line| line.text_after_id()).collect() }
        }
    }
}
