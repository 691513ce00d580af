//! Reads from a node's trace journal what happened to customers' mail during a drill.
//!
//! Only the journals of all nodes together show that two leaders handed off the same message. So a
//! node lists its steps, and the command counts. Queue ids and addresses leave it only as hashes.

use std::time::Duration;

use aws_lc_rs::hmac;
use holdfast_base::clock;
use holdfast_core::queue::drill_domain;
use holdfast_events::mail_event::{Address, MailEvent, Status, UNANSWERED};
use holdfast_events::trace::statement::{Coverage, GapCause, Time};
use serde::{Deserialize, Serialize};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;

/// Most steps that a node lists. It leaves out the older ones, and says so.
const STEPS_MAX: usize = 1_000_000;
/// Steps in one item of the answer, which must fit a line.
const PAGE_STEPS: usize = 5000;

/// The kind of a [`MailStep`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A client got 250.
    Accepted,
    /// A host took the message.
    Delivered,
    /// The recipient is tried again.
    Deferred,
    /// The recipient is tried again, although its host may have taken the message.
    Unanswered,
    /// The recipient has failed.
    Bounced,
}

/// One record of a message, or of one of its recipients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MailStep {
    /// The hash of the queue id.
    pub message: u64,
    /// The hash of the queue id and the recipient; 0 for an acceptance.
    pub recipient: u64,
    /// Milliseconds since the drill's start.
    pub at_ms: u64,
    /// What happened.
    pub outcome: Outcome,
}

/// One node's record of customers' mail, or a page of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeMail {
    /// The steps, in no order.
    pub steps: Vec<MailStep>,
    /// True if the node crashed, which costs the journal its last records.
    pub has_crashed: bool,
    /// Any other reason why steps are missing. It follows the node's name.
    pub why_incomplete: Option<String>,
}

impl NodeMail {
    /// Splits the record into at least one page.
    pub fn pages(&self) -> impl Iterator<Item = NodeMail> {
        let parts = self.steps.chunks(PAGE_STEPS).chain(self.steps.is_empty().then_some(&[][..]));
        parts.map(|steps| NodeMail {
            steps: steps.into(),
            has_crashed: self.has_crashed,
            why_incomplete: self.why_incomplete.clone(),
        })
    }

    /// Adds one of [`NodeMail::pages`].
    pub fn add(&mut self, page: NodeMail) {
        self.steps.extend(page.steps);
        self.has_crashed = page.has_crashed;
        self.why_incomplete = page.why_incomplete;
    }
}

impl Operations {
    /// Lists this node's steps of customers' mail during the running drill, which is `age` old.
    ///
    /// # Errors
    /// If `secret` is not the running drill's.
    pub async fn list_customer_mail(&self, secret: &str, age: Duration) -> Result<NodeMail, OperationError> {
        self.drill_sink(secret).ok_or_else(|| OperationError::NotFound("the drill has ended".into()))?;
        let since = Time(Time::from(clock::wall()).0.saturating_sub(age.as_millis() as u64));
        let journal = self.journal.clone();
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let read = move || {
            let mut steps = Vec::new();
            let mut is_cut = false;
            let coverage = journal.envelopes_and_attempts(since, &mut |time, event| {
                is_cut |= steps.len() >= STEPS_MAX;
                if !is_cut {
                    steps.extend(step_of(&key, time.0.saturating_sub(since.0), &event));
                }
            });
            // An envelope may name a recipient twice, which makes two records of one hand-off.
            steps.sort_unstable();
            steps.dedup();
            let cut = is_cut.then(|| format!("has more than {STEPS_MAX} records of customers' mail"));
            NodeMail {
                steps,
                has_crashed: coverage.gaps.iter().any(|gap| gap.cause == GapCause::Crash),
                why_incomplete: cut.or(why_incomplete(&coverage, since).map(String::from)),
            }
        };
        holdfast_cluster::blocking(read).await.map_err(crate::operations::trace::interrupted)
    }
}

/// Returns the step that `event` records, unless it is about a drill's own mail.
fn step_of(key: &hmac::Key, at_ms: u64, event: &MailEvent<'_>) -> Option<MailStep> {
    let is_test = |to: &Address<'_>| to.domain.is_some_and(drill_domain::is_reserved);
    if event.recipients().iter().all(is_test) {
        return None;
    }
    let hash = |text: String| {
        let tag = hmac::sign(key, text.as_bytes());
        tag.as_ref().iter().take(size_of::<u64>()).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
    };
    let (id, recipient, outcome) = match event {
        // Only a client's message has a greeting, and its envelope is journaled with the 250.
        MailEvent::Envelope { id, greeting: Some(_), .. } => (id, 0, Outcome::Accepted),
        MailEvent::Attempt { id, recipient, status, reply, .. } => {
            let outcome = match status {
                Status::Sent => Outcome::Delivered,
                Status::Deferred if reply.ends_with(UNANSWERED) => Outcome::Unanswered,
                Status::Deferred => Outcome::Deferred,
                Status::Bounced => Outcome::Bounced,
            };
            (id, hash(format!("{id} {recipient}")), outcome)
        }
        _ => return None,
    };
    Some(MailStep { message: hash(id.to_string()), recipient, at_ms, outcome })
}

fn why_incomplete(coverage: &Coverage, since: Time) -> Option<&'static str> {
    match coverage.from {
        None => Some("keeps no trace data (see [trace] keep)"),
        Some(from) if from > since => Some("has trace data that does not reach back to the drill's start"),
        Some(_) if coverage.gaps.iter().any(|gap| gap.cause != GapCause::Crash) => {
            Some("has a gap in its trace data")
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::queue::MessageId;
    use holdfast_core::queue::tables::routes::Protocol;
    use holdfast_events::mail_event::{Decider, Delays};

    use super::*;

    fn attempt(recipient: &str, status: Status, reply: &str) -> Option<MailStep> {
        let event = MailEvent::Attempt {
            id: MessageId(1),
            protocol: Protocol::Smtp,
            recipient: recipient.into(),
            relay: None,
            delays: Delays::default(),
            dsn: "2.0.0",
            status,
            decider: Decider::Delivery,
            reply,
        };
        step_of(&hmac::Key::new(hmac::HMAC_SHA256, b"secret"), 0, &event)
    }

    #[test]
    fn steps_tell_recipients_apart_and_leave_out_test_mail() {
        let ann = attempt("ann@a.example", Status::Sent, "250 ok").unwrap();
        let bob = attempt("bob@a.example", Status::Deferred, &format!("timeout; {UNANSWERED}")).unwrap();
        assert!(ann.message == bob.message && ann.recipient != bob.recipient);
        assert_eq!((ann.outcome, bob.outcome), (Outcome::Delivered, Outcome::Unanswered));
        assert_eq!(attempt("x@1234.drill.invalid", Status::Sent, "250 ok"), None);
    }

    #[test]
    fn pages_fit_a_line_and_add_up() {
        for count in [0, PAGE_STEPS + 1] {
            let step = MailStep {
                message: u64::MAX,
                recipient: u64::MAX,
                at_ms: u64::MAX,
                outcome: Outcome::Unanswered,
            };
            let whole = NodeMail { steps: vec![step; count], has_crashed: true, why_incomplete: None };
            let mut joined = NodeMail::default();
            for page in whole.pages() {
                // A line of the admin port has a MiB at most.
                assert!(serde_json::to_vec(&page).unwrap().len() < 1 << 20);
                joined.add(page);
            }
            assert!(joined.has_crashed && joined.steps == whole.steps);
        }
    }
}
