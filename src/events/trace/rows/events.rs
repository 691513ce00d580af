//! Reads one customer's mail events from a node's journal, forwards from a cursor.

use std::io;
use std::time::Instant;

use holdfast_base::clock;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::tail::{Cursor, Frame, NodeGap};
use crate::mail_event::{Kind, Lines, MailEvent, Record};
use crate::trace::journal::Journal;
use crate::trace::query::contains;
use crate::trace::scope::Sight;
use crate::trace::statement::Time;

/// The number of events at which a node's answer ends, after the frame that reaches it.
const EVENTS_MAX: usize = 500;

/// One node's part of a customer's feed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeEvents {
    /// The events, in the order of the journal. Each has `time`, `event` and a `place` that no other of this node has.
    pub events: Vec<Map<String, Value>>,
    /// The spans whose events are lost.
    pub gaps: Vec<NodeGap>,
    /// The positions after them.
    pub cursors: [Cursor; 2],
    /// True if more events may be there already.
    pub has_more: bool,
}

/// Returns the name of an event in the feed; `None` for a kind that says nothing of one customer's mail.
fn name_of(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::Received => "connected",
        Kind::MessageIdHeader => "message_id",
        Kind::Checked => "sender_checked",
        Kind::Envelope => "accepted",
        Kind::Judged => "filtered",
        Kind::Attempt => "delivery_attempt",
        Kind::LeftQuarantine => "left_quarantine",
        Kind::OperatorAct => "operator_action",
        Kind::RefusedRecipient => "refused",
        _ => return None,
    })
}

/// Lists the events of a frame that are within `sight`, from `since` on.
fn events_of(frame: &Frame, sight: Sight<'_>, since: Time) -> Vec<Map<String, Value>> {
    let records = Vec::from_iter(Record::all(&frame.records).map(|(record, _)| record).enumerate());
    let is_own =
        |it: &Record<'_>| it.event().is_some_and(|event| !sight.recipients(&event, it.owners).is_empty());
    let mut events = Vec::new();
    // The records of one message that were written together.
    let runs = records.chunk_by(|(_, a), (_, b)| a.id() == b.id() && a.kind() != Kind::RefusedRecipient);
    for run in runs.filter(|run| run.iter().any(|(_, it)| is_own(it))) {
        let sender = run.iter().find_map(|(_, it)| Some(it.event()?.sender()?.to_string()));
        for (number, record) in run.iter().filter(|(_, it)| it.unix_ms >= since.0) {
            let event = record.event().and_then(|event| match event {
                MailEvent::RefusedRecipient { .. } => is_own(record).then_some(event),
                _ => sight.narrow(event, record.owners),
            });
            let (Some(event), Some(name)) = (event, name_of(record.kind())) else { continue };
            let mut lines = Lines::default();
            lines.push(&event);
            let Some(mut fields) = lines.iter().next().map(|line| line.json()) else { continue };
            let Cursor { file: (_, begun), frames: (frames, _), .. } = frame.cursor;
            let place = format!("{}{begun}-{frames}-{number}", if frame.of_refusals { 'r' } else { 'm' });
            let recipients = Vec::from_iter(event.recipients().iter().map(ToString::to_string));
            fields.extend(
                [("time", Time(record.unix_ms).into()), ("event", name.into()), ("place", place)]
                    .map(|(name, value): (&str, String)| (name.to_owned(), value.into())),
            );
            fields.extend((!recipients.is_empty()).then(|| ("recipients".into(), recipients.into())));
            fields.extend(sender.clone().map(|it| ("from".into(), it.into())));
            events.push(fields);
        }
    }
    events
}

impl Journal {
    /// Returns the events within `sight` after `cursors`, or without any those from `since` on. Blocks.
    ///
    /// # Errors
    /// If the journal is off or unreadable.
    pub fn events(
        &self,
        node: u64,
        sight: Sight<'_>,
        (since, cursors): (Time, Option<[Cursor; 2]>),
        deadline: Instant,
    ) -> io::Result<NodeEvents> {
        let mut it =
            NodeEvents { cursors: cursors.unwrap_or([Cursor::before(since); 2]), ..NodeEvents::default() };
        loop {
            let (frames, has_more) = self.tail(node, it.cursors)?;
            for frame in frames {
                let before = it.cursors[usize::from(frame.of_refusals)];
                let (number, begun) = frame.cursor.file;
                if before.file.0 == 0 && number > 1 && begun > since.0 {
                    let cause = "its journal does not reach back so far".into();
                    it.gaps.push(NodeGap { from: since, to: Time(begun), node, cause });
                }
                it.gaps.extend(frame.gap.clone().filter(|gap| gap.to >= since));
                if contains(&frame.records, &sight.scope.customer) {
                    it.events.extend(events_of(&frame, sight, since));
                }
                it.cursors[usize::from(frame.of_refusals)] = frame.cursor;
                if it.events.len() >= EVENTS_MAX {
                    return Ok(NodeEvents { has_more: true, ..it });
                }
            }
            it.has_more = has_more.contains(&true);
            if !it.has_more || clock::now() > deadline {
                return Ok(it);
            }
        }
    }
}
