//! The leader's work on the quarantine of which its cluster is the home. Only it takes mail out.
//!
//! | an item | leaves |
//! | --- | --- |
//! | has a decision | as that says, within a tenth of a second |
//! | is older than its days, in cluster time | discarded, a minute after the lists have dropped it |
//! | belongs to a removed customer | discarded |
//!
//! The mail of an operator's route stays beyond its days until the postmaster has been told of it.
//!
//! Each step needs the message's custody. The last two also need current settings, so that no
//! recovery that is under way loses to them.
//!
//! An item's days are those of its domain, now or at its acceptance, whichever are more. So no
//! setting erases mail that is there. A rejected item has none: it expires as waiting mail does.
//!
//! A released recipient's lifetime in the queue begins anew. `trace` and its receipt show who
//! released or deleted a message. `quarantine recover` warns of a virus, and asks at a terminal.
//! Quarantined mail raises no alert about old mail. A customer that loses a domain can still read
//! or delete that domain's quarantined mail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::background::{Background, BackgroundJob, IDLE_PAUSE, ROUND_MAX, RunsOn, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, Fence, LogIndex, Term};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::queue::quarantine::{
    Class, Entry, ITEMS_MAX, ItemId, Position, QuarantineAct, QuarantineOwner,
};
use holdfast_core::queue::retry::is_expired;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_core::queue::{Command, Message, Queue};
use holdfast_events::mail_event::MailEvent;
use holdfast_events::maillog::MailLog;
use holdfast_fleet::settings::SharedSettings;
use holdfast_tenancy::filter::decision::Decision;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::notices::heard::Heard;
use holdfast_tenancy::{ServiceError, View};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two looks at all decisions, which find those about adopted mail.
const ALL_DECISIONS_PAUSE: Duration = Duration::from_secs(10);
/// Pause after a pass over all owners that found nothing to discard.
const EXPIRY_PAUSE: Duration = Duration::from_secs(2);
/// Least pause for each owner after either pass, so that many owners take no larger share of the time.
const PAUSE_PER_HOLDER: Duration = Duration::from_millis(3);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for a decision of the last moment to reach the home.
const GRACE_MS: u64 = 60_000;
/// Bodies that may await their erasure before discarding pauses, so that delivered mail is erased in time.
const ERASE_BACKLOG_MAX: usize = 2000;

/// The parts of a node that the upkeep uses.
pub struct Upkeep {
    /// The cluster.
    pub cluster: Cluster,
    /// The queue.
    pub queue: Arc<Mutex<Queue>>,
    /// Knows whether this node has the fleet's latest settings.
    pub settings: Arc<SharedSettings>,
    /// The mail log.
    pub log: Arc<MailLog>,
}

impl Upkeep {
    /// Starts the jobs that do the work whenever this node leads.
    pub fn start(self, background: &Background) {
        let upkeep = Arc::new(self);
        background.start("quarantine_decisions", RunsOn::Leader, &upkeep, Self::follow_decisions);
        background.start("quarantine_expiry", RunsOn::Leader, &upkeep, Self::expire);
    }

    /// Returns the term, if this node leads and there is any quarantine.
    fn term(&self, job: &BackgroundJob) -> Option<Term> {
        job.leading().filter(|_| lock(&self.queue).quarantine_usage(None).items > 0)
    }

    fn next_owner(&self, after: &QuarantineOwner) -> Option<QuarantineOwner> {
        lock(&self.queue).next_owner(after)
    }

    async fn follow_decisions(self: Arc<Self>, job: BackgroundJob) {
        let mut heard = BTreeMap::<String, LogIndex>::new();
        let mut all_due = clock::now();
        let mut seen = SeenChanges::default();
        let mut pause = ALL_DECISIONS_PAUSE;
        let mut watch = job.watch(&[Topic::Role, Topic::Settings], POLL_INTERVAL);
        loop {
            let is_soon = all_due < clock::after(IDLE_PAUSE) && self.term(&job).is_some();
            watch.rest(if is_soon { POLL_INTERVAL } else { IDLE_PAUSE }).await;
            let Some(term) = self.term(&job) else { continue };
            let rung = View::new(&lock(&self.queue), clock::wall()).changed(&mut seen, &[Kind::DecisionBell]);
            if rung.is_some_and(|it| it.is_empty()) && clock::now() < all_due {
                continue;
            }
            let bells =
                BTreeMap::from_iter(Decision::bells(&lock(&self.queue)).map(|(it, at)| (it.to_owned(), at)));
            let last = |customer: &String| heard.get(customer).copied().unwrap_or_default();
            let rung = bells.iter().filter(|(customer, at)| last(customer) != **at);
            let mut due = BTreeMap::from_iter(rung.map(|(customer, _)| (customer.clone(), last(customer))));
            if clock::now() >= all_due {
                let owners = std::iter::successors(self.next_owner(&QuarantineOwner::default()), |it| {
                    self.next_owner(it)
                });
                due.extend(owners.map(|owner| (owner.customer, LogIndex(0))));
                pause = ALL_DECISIONS_PAUSE.max(PAUSE_PER_HOLDER * due.len() as u32);
                all_due = clock::after(pause);
            }
            heard = bells;
            for (customer, after) in due {
                if !self.carry_out(&job, term, &customer, after, pause).await {
                    all_due = all_due.min(clock::after(10 * POLL_INTERVAL));
                }
                tokio::task::consume_budget().await;
            }
        }
    }

    /// Carries out a customer's decisions after entry `after`. Returns false if some must be tried again.
    ///
    /// An unreadable one is met again after `pause`.
    async fn carry_out(
        &self,
        job: &BackgroundJob,
        term: Term,
        customer: &str,
        after: LogIndex,
        pause: Duration,
    ) -> bool {
        let mut groups: BTreeMap<_, Vec<ItemId>> = BTreeMap::new();
        let decisions = Decision::at_home(&lock(&self.queue), customer, after);
        for (item, decision) in decisions {
            let row = lock(&self.queue).quarantined_row(item);
            let rejections = row.map_or(0, |row| row.envelope.rejection_count(item.recipient));
            match decision {
                // It was carried out, and the server has rejected the mail since.
                Ok(decision) if decision.rejections < rejections => {}
                Ok(decision) => groups.entry((decision.act, decision.by)).or_default().push(item),
                Err(why) => job.fail_until(&format!("the decision about {item}: {why}"), pause),
            }
        }
        let mut is_done = true;
        for ((act, by), items) in groups {
            for items in items.chunks(ITEMS_MAX) {
                is_done &= self.take_out(job, term, items, act, &by).await;
            }
        }
        is_done
    }

    async fn expire(self: Arc<Self>, job: BackgroundJob) {
        loop {
            let mut owner = QuarantineOwner::default();
            let mut is_busy = false;
            let mut count = 0;
            while let Some((term, next)) = self.term(&job).zip(self.next_owner(&owner)) {
                owner = next;
                count += 1;
                if let Some((items, by)) = self.due(&owner) {
                    is_busy |= self.take_out(&job, term, &items, QuarantineAct::Discard, by).await;
                }
                tokio::task::consume_budget().await;
            }
            if is_busy {
                job.begin_round(ROUND_MAX);
            } else {
                job.rest(EXPIRY_PAUSE.max(PAUSE_PER_HOLDER * count)).await;
            }
        }
    }

    /// Returns some of an owner's items that are to be discarded, and the rule that says so.
    fn due(&self, owner: &QuarantineOwner) -> Option<(Vec<ItemId>, &'static str)> {
        let may_expire = self.settings.is_current();
        if !self.settings.is_complete() || self.cluster.erase_backlog() > ERASE_BACKLOG_MAX {
            return None;
        }
        let queue = Some(lock(&self.queue)).filter(|queue| !queue.is_restoring())?;
        let is_removed = place::is_removed(&View::new(&queue, clock::wall()), owner);
        if !is_removed && !may_expire {
            return None;
        }
        let days = place::quarantine_days(&queue, owner);
        let is_past = |entry: &Entry, days: Days| {
            is_removed || is_expired(ClusterTime(entry.position.born_ms), days.ms() + GRACE_MS, queue.now())
        };
        let old = queue.own_quarantined(owner, Position::OLDEST).take_while(|it| is_past(it, days));
        // A customer's people have their digests.
        let needs_notice = owner.customer.is_empty() && !is_removed && queue.awaits_bounces();
        let view = View::new(&queue, clock::wall());
        let is_heard_of = |it: &Entry| {
            Heard::lets_end(
                &view,
                &Heard::of_quarantine(),
                ClusterTime(it.position.born_ms),
                days.ms() / 1000,
            )
        };
        let old = old.filter(|it| it.class != Class::Rejected && is_past(it, it.days_min));
        let old = old.take_while(|it| !needs_notice || is_heard_of(it));
        let undecided =
            old.map(|it| it.position.item).filter(|it| !Decision::exists(&queue, &owner.customer, *it));
        let items = Vec::from_iter(undecided.take(ITEMS_MAX));
        let by = if is_removed { "the domain's removal" } else { "expiry" };
        (!items.is_empty()).then_some((items, by))
    }

    /// Commits and logs `act` for those of `items` that are quarantined. Returns true if none is left.
    async fn take_out(
        &self,
        job: &BackgroundJob,
        term: Term,
        items: &[ItemId],
        act: QuarantineAct,
        by: &str,
    ) -> bool {
        let (mut rows, mut is_all): (Vec<(ItemId, Arc<Message>)>, _) = (Vec::new(), true);
        for item in items {
            let queue = lock(&self.queue);
            match queue.quarantined_row(*item) {
                Some(row) if queue.has_custody(item.message, clock::now()) => rows.push((*item, row)),
                row => is_all &= row.is_none(),
            }
        }
        if rows.is_empty() {
            return is_all;
        }
        let command = Command::Quarantine { items: rows.iter().map(|(item, _)| *item).collect(), act };
        let began = clock::wall();
        let deadline = clock::after(COMMIT_TIMEOUT);
        let proposed = self
            .cluster
            .propose(command.encode().into(), Bytes::new(), Fence::Term(term), false, deadline)
            .await;
        if !proposed.is_ok_and(|it| CommandResult::decode(&it.outcome) == Some(CommandResult::Done)) {
            job.note_until(&ServiceError::Unconfirmed, ALL_DECISIONS_PAUSE);
            return false;
        }
        let mut batch = self.log.batch(0);
        // The line of its bounce tells of a returned recipient.
        for (item, row) in rows.iter().filter(|_| act != QuarantineAct::Return) {
            let recipient = (&row.envelope.recipients[usize::from(item.recipient)].address).into();
            // The journal may have dropped the message's arrival by now.
            batch.add(&MailEvent::Summary {
                id: row.id,
                sender: (&row.envelope.sender).into(),
                size_bytes: row.size,
            });
            let customer = row.envelope.quarantine_owner(item.recipient).map_or("", |owner| &owner.customer);
            batch.add_for(
                &[customer],
                &MailEvent::LeftQuarantine { id: row.id, recipient, act: act.word(), by },
            );
        }
        batch.happened_at(began);
        batch.write();
        is_all
    }
}
