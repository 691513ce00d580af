//! Pure. Puts a story into words, for the terminal and for the receipt page.
//!
//! Receipt pages are verified by rendering them again, so their wording must not change. The API
//! has the titles of steps, and scripts read `handed off`. [`Phrase::plain`] has the manual's terms
//! for the rest.

use std::collections::BTreeMap;

use holdfast_core::text::counted;

use super::receipt::Inquiry;
use super::statement::Step;
use super::story::{CopyState, Datacenter, NodeCopy, NodeEvent, Outcome, RecipientStory, Story};
use crate::mail_event::{COPIES_NOT_NEEDED, NO_COPIES};

/// Most identical deferrals in a row that are shown one by one.
const REPEATS_SHOWN_MAX: usize = 3;

/// A step in words.
pub struct Phrase<'a> {
    /// The kind of step, in a word or two.
    pub title: &'a str,
    /// The particulars. The first line continues the title.
    pub lines: Vec<String>,
    /// An SMTP reply or a diagnostic, word for word.
    pub quote: Option<&'a str>,
}

impl Phrase<'_> {
    /// Rewords the phrase for `step` in the manual's terms.
    pub fn plain(mut self, step: &Step) -> Self {
        self.title = match self.title {
            "settled" => "finished",
            "recovered" => "released",
            "discarded" => "deleted",
            other => other,
        };
        match step {
            Step::Erased { lag_ms } => {
                self.lines = vec![format!("{} s after the node learned that it was finished", lag(*lag_ms))];
            }
            Step::Durable { copies: Some(copies), .. } if copies == COPIES_NOT_NEEDED => {
                self.lines[1] = "and finished before another datacenter had all of it".into();
            }
            _ => {}
        }
        self
    }
}

fn lag(ms: u64) -> String {
    match ms {
        0 => "less than 0.1".into(),
        _ => format!("{:.1}", ms as f64 / 1000.0),
    }
}

/// Describes a story's events. A long run of identical deferrals is shown by its first and last.
pub fn timeline(story: &Story) -> Vec<(&NodeEvent, Phrase<'_>)> {
    let repeats = |a: &NodeEvent, b: &NodeEvent| {
        let is_deferral = matches!(&a.event.step, Step::Attempt { status, .. } if status == "deferred");
        is_deferral && (&a.datacenter, a.node, &a.event.step) == (&b.datacenter, b.node, &b.event.step)
    };
    let mut rows = Vec::new();
    for run in story.events.chunk_by(repeats) {
        match run {
            [first, between @ .., last] if run.len() > REPEATS_SHOWN_MAX => {
                let mut summary = phrase(&last.event.step);
                summary.lines.push(format!("after {} further attempts with the same result", between.len()));
                rows.extend([(first, phrase(&first.event.step)), (last, summary)]);
            }
            _ => rows.extend(run.iter().map(|each| (each, phrase(&each.event.step)))),
        }
    }
    for (_, phrase) in rows.iter_mut().filter(|(each, _)| each.one_machine) {
        phrase.lines.insert(1, "but these nodes run on one machine".into());
    }
    rows
}

pub(super) fn phrase(step: &Step) -> Phrase<'_> {
    let (title, lines, quote) = match step {
        Step::Received { client, user, original_client, helo, tls } => {
            let address = |client: &str| match client.strip_prefix("unknown[") {
                Some(address) => address.trim_end_matches(']').to_string(),
                None => client.to_string(),
            };
            let mut origin = format!("from {}", address(client));
            origin.extend(helo.iter().map(|helo| format!(", greeting as {helo}")));
            origin.extend(user.iter().map(|user| format!(", logged in as {user}")));
            origin.extend(original_client.iter().map(|client| format!(", on behalf of {}", address(client))));
            ("received", vec![origin, encryption(tls.as_deref())], None)
        }
        Step::Created { about } if about.is_empty() => ("created", vec!["by the panel".into()], None),
        Step::Created { about } => ("created", vec![format!("as a notice about message {about}")], None),
        Step::Durable { nodes: owners, power, network, index, copies } => {
            // A customer's statement has no index.
            let index = if *index == 0 { String::new() } else { format!(", log index {index}") };
            let line = format!("at {} (power {power}, network {network}){index}", nodes(owners));
            let copy = copies.as_deref().map(|keeper| match keeper {
                NO_COPIES => "and in no other datacenter".into(),
                COPIES_NOT_NEEDED => "and settled before another datacenter had all of it".into(),
                keeper => format!("and in datacenter {keeper}"),
            });
            ("on disk", [line].into_iter().chain(copy).collect(), None)
        }
        Step::CopyKept { from, nodes: owners } => {
            ("copy kept", vec![format!("for {from}, on disk at {}", nodes(owners))], None)
        }
        Step::Copied { to } => ("copied", vec![format!("to {to}")], None),
        Step::CopyDropped { by } => ("copy dropped", vec![format!("at the word of {by}")], None),
        Step::Adopted { from } => {
            ("adopted", vec![format!("from {from}, and to be delivered from here")], None)
        }
        Step::Ceded { to } => ("ceded", vec![format!("to {to}, and kept here as a copy")], None),
        Step::Acknowledged { reply } => ("acknowledged", Vec::new(), Some(&**reply)),
        Step::Attempt { recipient, status, relay, tls, reply, .. } => {
            let lines = match relay {
                Some(relay) => vec![format!("for {recipient} at {relay}"), encryption(tls.as_deref())],
                None => vec![format!("for {recipient}")],
            };
            (if status == "sent" { "handed off" } else { &**status }, lines, Some(&**reply))
        }
        Step::Operator { action, by, recipient, reason } => {
            (&**action, vec![format!("by {by}, for {recipient}")], reason.as_deref())
        }
        Step::Notice { kind, id } => (
            "notice",
            vec![
                format!("of {kind} written to the sender as message {id}"),
                "which may quote the content, and has its own trace".into(),
            ],
            None,
        ),
        Step::Judged { recipient, class, score, rules, action } => {
            let title = match &**action {
                "quarantine" => "quarantined",
                "refuse" => "refused",
                _ => "judged",
            };
            (
                title,
                vec![
                    format!("as {class} for {recipient}"),
                    format!("score {score}, rules: {}", rules.replace('+', ", ")),
                ],
                None,
            )
        }
        Step::LeftQuarantine { recipient, action, by } => {
            (&**action, vec![format!("from the quarantine by {by}, for {recipient}")], None)
        }
        Step::Settled => ("settled", vec!["for all recipients, and taken off the queue".into()], None),
        Step::Erased { lag_ms } => {
            ("erased", vec![format!("{} s after the node learned of the settlement", lag(*lag_ms))], None)
        }
        Step::Note { text } => ("note", vec![text.clone()], None),
    };
    Phrase { title, lines, quote }
}

fn encryption(tls: Option<&str>) -> String {
    let Some(tls) = tls else { return "TLS not on record".into() };
    match tls.split_once(' ') {
        None => "without TLS".into(),
        Some(("Verified", session)) => format!("over {session}, certificate verified"),
        Some(("Trusted", session)) => format!("over {session}, certificate trusted"),
        Some(("Untrusted", session)) => format!("over {session}, certificate not verified"),
        Some(_) => format!("over {tls}"),
    }
}

/// Names nodes: `node 1`, or `nodes 1, 2 and 3`.
pub fn nodes(ids: &[u64]) -> String {
    match ids {
        [] => "no node".into(),
        [only] => format!("node {only}"),
        _ => format!("nodes {}", listed(ids)),
    }
}

/// Joins names: `la`, `la and lv`, or `la, lv and ny`.
pub fn listed(names: &[impl ToString]) -> String {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// Names the nodes that answered, in a fleet with their clusters.
pub fn answering(inquiry: &Inquiry) -> String {
    if !inquiry.is_of_fleet() {
        return nodes(&inquiry.nodes);
    }
    let clusters = inquiry.clusters.iter().filter(|asked| !asked.nodes.is_empty());
    listed(&Vec::from_iter(clusters.map(|asked| format!("{} ({})", asked.name, nodes(&asked.nodes)))))
}

/// Describes a datacenter's part: whether it has had the message, and what it holds now.
pub fn datacenter(story: &Story, datacenter: &Datacenter) -> [String; 2] {
    let had = match datacenter.since {
        Some(time) => format!("from {} {}", time.date(), time.time_of_day()),
        None if datacenter.had_message => "yes".into(),
        None if datacenter.answered => "no record".into(),
        None => "not known".into(),
    };
    let own = story.copies.iter().filter(|copy| copy.datacenter.as_ref() == Some(&datacenter.name));
    let now = match datacenter.erased_at {
        Some(time) => format!("erased by {} {}", time.date(), time.time_of_day()),
        None if datacenter.answered => by_node(own).join("; "),
        None => "not known: no statement".into(),
    };
    [had, now]
}

fn outcome(state: Outcome) -> &'static str {
    match state {
        Outcome::Delivered => "handed off",
        Outcome::Waiting => "waiting",
        Outcome::Bounced => "bounced",
        Outcome::Removed => "removed",
        Outcome::Quarantined => "quarantined",
        Outcome::Discarded => "discarded",
        Outcome::Refused => "refused",
        Outcome::Unknown => "outcome unknown",
    }
}

/// Describes a recipient's outcome. The deciding reply is left to the timeline.
pub fn recipient(recipient: &RecipientStory) -> String {
    let word = outcome(recipient.state);
    match (recipient.state, &recipient.detail) {
        (Outcome::Delivered, _) if recipient.hand_offs > 1 => format!("{word} {} times", recipient.hand_offs),
        (Outcome::Removed | Outcome::Quarantined | Outcome::Discarded | Outcome::Refused, Some(detail)) => {
            format!("{word} {detail}")
        }
        (Outcome::Waiting, Some(reason)) => format!("{word} ({reason})"),
        _ => word.into(),
    }
}

/// Describes the sender.
pub fn sender(story: &Story) -> &str {
    match story.sender.as_deref() {
        None => "not on record",
        Some("") => "<> (the null sender of notices)",
        Some(address) => address,
    }
}

/// Sums up the outcomes of all recipients in a sentence.
pub fn delivery(story: &Story) -> String {
    let mut counts: BTreeMap<Outcome, usize> = BTreeMap::new();
    story.recipients.iter().for_each(|each| *counts.entry(each.state).or_default() += 1);
    let part =
        |(state, count): (Outcome, usize)| format!("{} for {}", outcome(state), counted(count, "recipient"));
    if counts.is_empty() {
        "Outcome unknown.".into()
    } else {
        sentence(counts.into_iter().map(part).collect())
    }
}

/// Sums up the state of all copies in a sentence.
pub fn copies(story: &Story) -> String {
    if story.datacenters.is_empty() {
        return sentence(by_node(story.copies.iter()));
    }
    let mut groups: BTreeMap<CopyState, Vec<&str>> = BTreeMap::new();
    story.datacenters.iter().for_each(|each| groups.entry(each.state).or_default().push(&each.name));
    sentence(groups.into_iter().map(|(state, names)| state_at(state, "in", &listed(&names))).collect())
}

fn by_node<'a>(copies: impl Iterator<Item = &'a NodeCopy>) -> Vec<String> {
    let mut groups: BTreeMap<CopyState, Vec<u64>> = BTreeMap::new();
    copies.for_each(|copy| groups.entry(copy.state).or_default().push(copy.node));
    groups.into_iter().map(|(state, ids)| state_at(state, "on", &nodes(&ids))).collect()
}

fn state_at(state: CopyState, preposition: &str, places: &str) -> String {
    match state {
        CopyState::Erased => format!("erased {preposition} {places}"),
        CopyState::NoCopy => format!("no copy {preposition} {places}"),
        CopyState::Queued => format!("queued {preposition} {places}"),
        CopyState::Kept => format!("kept as a copy {preposition} {places}"),
        CopyState::ErasureUnconfirmed => format!("erasure not confirmed by {places}"),
        CopyState::Unknown => format!("not known for {places}"),
    }
}

fn sentence(parts: Vec<String>) -> String {
    capitalized(&parts.join("; ")) + "."
}

/// Returns `text` with a capital first letter.
pub(super) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}
