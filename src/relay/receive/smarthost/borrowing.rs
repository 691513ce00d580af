//! Borrows other clusters' shares of a customer's limits before a message needs them.
//!
//! | after asking the others | the message |
//! | --- | --- |
//! | there is room | goes on; the state machine has the last word |
//! | all counts together reach the limit | is deferred, and the limit is noted as reached |
//! | the rest of the limit is at a silent cluster | is deferred, and nobody is suspended |

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::outgoing::{Account, Limit, Loan, LoanStep, Outgoing, Quota};
use holdfast_fleet::{Lender, Lent};

use crate::receive::intake::Intake;

/// Nodes of a cluster that are taken to have as many of a customer's messages under way as this one.
const NODES: u32 = 3;
/// Most recipients that are borrowed for other messages under way.
const MARGIN_MAX: u32 = 3000;
/// Each loan adds one in so many of the recipients so far, so that a busy party needs few loans.
const GROWTH_DIVISOR: u32 = 4;
/// Time after a round that ended short in which only a message without room causes another.
const MARGIN_PAUSE: Duration = Duration::from_secs(10);
/// Time after a round that left a message without room in which none does.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Most limits of which such a round is remembered.
const SHORT_MAX: usize = 10_000;
/// Recipients that a follower may not have counted yet, and the time that it gets to catch up.
const LAG_MAX: u32 = 30;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which a round asks no further cluster.
const ROUND_MAX: Duration = Duration::from_secs(5);

/// Held for each message under way. Its lock lets one of a customer's messages borrow at a time.
pub(super) type UnderWay = Arc<tokio::sync::Mutex<()>>;

/// What a node remembers between messages.
#[derive(Default)]
pub(super) struct Borrower {
    /// By customer.
    under_way: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// When a round for a limit last ended short.
    short_at: Mutex<BTreeMap<ShortKey, Instant>>,
}

/// One limit of which this cluster has too little.
struct Want {
    /// What is still asked for, and for how long.
    loan: Loan,
    /// The recipients that all clusters so far have counted.
    count: u32,
    /// The time until the first of those counts ends.
    first_end_ms: u64,
    /// True if this cluster has no room at all.
    is_dry: bool,
    /// The recipients of the message itself that have no room. The rest is for messages that may follow.
    lacking: u32,
}

/// A limit, its party, and whether the round left the message without room.
type ShortKey = (u8, String, bool);

fn short_key(account: &Account, limit: Limit, is_urgent: bool) -> ShortKey {
    (limit as u8, format!("{}/{}", account.customer, account.party(limit)), is_urgent)
}

fn random_id() -> u64 {
    u64::from(clock::random()) << 32 | u64::from(clock::random())
}

impl Borrower {
    /// Makes room for the `recipients` of a message, within the whole `limits`. Keep the result until its 250.
    ///
    /// # Errors
    /// The limit that has no room.
    pub(super) async fn make_room(
        &self,
        intake: &Intake,
        outgoing: &Outgoing,
        limits: Quota,
        recipients: u32,
    ) -> Result<Option<UnderWay>, Limit> {
        if !intake.queue().may_borrow() {
            return Ok(None);
        }
        let under_way = self.enter(&outgoing.account.customer);
        let margin =
            (NODES * Arc::strong_count(&under_way) as u32 - 1).saturating_mul(recipients).min(MARGIN_MAX);
        let room = || {
            let queue = intake.queue();
            queue.sending().room(queue.now(), &outgoing.account, &outgoing.quota)
        };
        // With old counts, nothing would be borrowed, and the state machine would defer the message.
        if room().0 < recipients + margin + LAG_MAX {
            intake.read_barrier(CATCH_UP_TIMEOUT).await;
        }
        if !self.wants(intake, outgoing, recipients, margin).is_empty() {
            let _turn = under_way.lock().await;
            let wants = self.wants(intake, outgoing, recipients, margin);
            Box::pin(self.borrow(intake, &outgoing.account, limits, wants)).await;
        }
        let (room, limit) = room();
        if room >= recipients { Ok(Some(under_way)) } else { Err(limit) }
    }

    fn enter(&self, customer: &str) -> UnderWay {
        let mut all = lock(&self.under_way);
        all.get(customer).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = UnderWay::default();
            all.retain(|_, it| it.strong_count() > 0);
            all.insert(customer.into(), Arc::downgrade(&new));
            new
        })
    }

    fn wants(
        &self,
        intake: &Intake,
        Outgoing { account, quota, .. }: &Outgoing,
        recipients: u32,
        margin: u32,
    ) -> Vec<Want> {
        let queue = intake.queue();
        let sending = queue.sending();
        let now = queue.now();
        let want = |limit: Limit| {
            let left = sending.left(now, account, limit, quota[limit as usize]);
            let missing = (recipients + margin).checked_sub(left).filter(|it| *it > 0)?;
            let lacking = recipients.saturating_sub(left);
            let is_urgent = lacking > 0;
            let pause = if is_urgent { ROUND_PAUSE } else { MARGIN_PAUSE };
            if lock(&self.short_at)
                .get(&short_key(account, limit, is_urgent))
                .is_some_and(|at| clock::now() < *at + pause)
            {
                return None;
            }
            let count = sending.count(account, limit);
            let lasts_ms = sending.period_left_ms(now, account, limit);
            let loan =
                Loan { id: 0, limit, recipients: missing.saturating_add(count / GROWTH_DIVISOR), lasts_ms };
            Some(Want { loan, count, first_end_ms: lasts_ms, is_dry: left == 0, lacking })
        };
        Limit::OF_ACCEPTED.into_iter().filter_map(want).collect()
    }

    /// Asks more and more clusters at once, until all `wants` are met or none is left to ask.
    async fn borrow(&self, intake: &Intake, account: &Account, limits: Quota, mut wants: Vec<Want>) {
        let mut lenders = intake.handles.fleet.lenders();
        let deadline = clock::after(ROUND_MAX);
        let mut steps = Vec::new();
        let mut at_once = 1;
        while !wants.is_empty() && !lenders.is_empty() && clock::now() < deadline {
            let asked = Vec::from_iter(lenders.drain(..at_once.min(lenders.len())));
            let part = |want: &Want| Loan {
                id: random_id(),
                recipients: want.loan.recipients.div_ceil(asked.len() as u32),
                ..want.loan
            };
            let ask = |lender| Lender::ask(lender, account, limits, wants.iter().map(part).collect());
            for answers in join_all(Vec::from_iter(asked.iter().map(ask))).await {
                steps.extend(wants.iter_mut().zip(answers).filter_map(|(want, lent)| want.take(lent)));
            }
            wants.retain(|want| want.loan.recipients > 0);
            at_once *= 4;
        }
        self.note_short(account, &wants);
        let reached = wants.iter().filter(|it| it.is_dry && it.count >= limits[it.loan.limit as usize]);
        steps.extend(reached.map(|it| {
            LoanStep::Reached(Loan { recipients: it.count, lasts_ms: it.first_end_ms, ..it.loan })
        }));
        if !steps.is_empty()
            && let Err(why) = intake.handles.fleet.commit_loans(account.clone(), steps).await
        {
            tracing::warn!("fleet: a loan for customer {} was not taken up: {why}", account.customer);
        }
    }

    fn note_short(&self, account: &Account, wants: &[Want]) {
        let (mut short_at, now) = (lock(&self.short_at), clock::now());
        if short_at.len() >= SHORT_MAX {
            short_at.retain(|_, at| now < *at + ROUND_PAUSE);
        }
        short_at
            .extend(wants.iter().map(|want| (short_key(account, want.loan.limit, want.is_urgent()), now)));
    }
}

impl Want {
    fn is_urgent(&self) -> bool {
        self.lacking > 0
    }

    /// Notes a lender's answer, and returns the step that takes up its loan.
    fn take(&mut self, Lent { recipients, count, period_left_ms }: Lent) -> Option<LoanStep> {
        self.loan.recipients = self.loan.recipients.saturating_sub(recipients);
        self.lacking = self.lacking.saturating_sub(recipients);
        self.count = self.count.saturating_add(count);
        self.first_end_ms = self.first_end_ms.min(period_left_ms);
        self.is_dry &= recipients == 0;
        (recipients > 0).then(|| LoanStep::Borrow(Loan { id: random_id(), recipients, ..self.loan }))
    }
}

/// Otherwise the next message without room would be deferred unasked, and no limit noted as reached.
#[test]
fn a_round_that_makes_room_for_its_message_causes_no_pause_for_urgent_ones() {
    let loan = Loan { id: 0, limit: Limit::SenderPerHour, recipients: 12, lasts_ms: 1000 };
    let mut want = Want { loan, count: 0, first_end_ms: 1000, is_dry: true, lacking: 2 };
    let one = || Lent { recipients: 1, count: 0, period_left_ms: 1000 };
    want.take(one());
    assert!(want.is_urgent());
    want.take(one());
    assert!(!want.is_urgent() && want.loan.recipients > 0);
}
