//! The loops by which one node takes part in the fleet's settings. Outside a fleet they are idle.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::background::{Background, BackgroundJob, IDLE_PAUSE, RunsOn, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Term};
use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Primacy};
use holdfast_storage::codec;

use super::follower::Progress;
use super::messages::{Answer, NOTE};
use super::roles;
use super::state::SharedSettings;
use crate::link::{Caller, Service};

/// Pause between two looks at the reports and the roster.
const TICK: Duration = Duration::from_millis(100);
/// Pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Time after a start in which a primary needs a report of every partner, since it may be an old copy.
const ALL_PARTNERS_FOR: Duration = Duration::from_secs(10);

impl SharedSettings {
    /// Starts following, serving and reporting the fleet's settings. `new_id` numbers changes of records.
    pub fn start(self: &Arc<Self>, new_id: Box<dyn Fn() -> MessageId + Send + Sync>) {
        let for_note = Arc::downgrade(self);
        let for_calls = Arc::downgrade(self);
        self.fleet
            .add_note(NOTE, Box::new(move |_| for_note.upgrade().map(|it| it.note()).unwrap_or_default()));
        let handler = move |caller: Caller, request: Bytes| -> BoxFuture<'static, Bytes> {
            let settings = for_calls.upgrade();
            let id = new_id();
            Box::pin(async move {
                let answer = match (settings, codec::decode("call", &request)) {
                    (Some(settings), Ok(ask)) => settings.answer(caller.cluster, ask, id).await,
                    (None, _) => Err("the node is stopping".into()),
                    (_, Err(_)) => Err("it runs an older version".into()),
                };
                codec::encode(&answer.unwrap_or_else(Answer::Refused)).into()
            })
        };
        self.fleet.link().serve(Service::Settings, Arc::new(handler));
        let background = self.background();
        let weak = Arc::downgrade(self);
        background.set_leader_test(Box::new(move |runs_on| weak.upgrade()?.leading_for(runs_on)));
        background.start("settings_word", RunsOn::Node, self, Self::keep_lease);
        background.start("settings_sync", RunsOn::Leader, self, Self::lead);
    }

    /// Returns the node's background jobs.
    pub fn background(&self) -> &Background {
        self.fleet.background()
    }

    /// Answers "do I lead?" for the background jobs.
    fn leading_for(&self, runs_on: RunsOn) -> Option<Term> {
        self.cluster.leading().filter(|_| runs_on != RunsOn::Primary || self.check_primary().is_ok())
    }

    async fn keep_lease(self: Arc<Self>, job: BackgroundJob) {
        let started = clock::now();
        let mut watch = job.watch(&[Topic::Reports, Topic::Fleet, Topic::Settings], TICK);
        loop {
            if lock(&self.queue).fleet().is_some() {
                self.renew_lease(clock::now() < started + ALL_PARTNERS_FOR);
                self.drop_idle_copies();
            }
            watch.rest(IDLE_PAUSE).await;
        }
    }

    async fn lead(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = self.background().watch(&[Topic::Role, Topic::Fleet], TICK);
        loop {
            let led = job.leading().and_then(|term| Some((term, lock(&self.queue).fleet()?.clone())));
            let pause = match led {
                Some((term, fleet)) => Box::pin(self.lead_once(term, &fleet)).await,
                None => Ok(IDLE_PAUSE),
            };
            let trouble = pause.clone().err();
            let before = std::mem::replace(&mut *lock(&self.trouble), trouble.clone());
            if let (None, Some(why)) = (before, trouble) {
                tracing::warn!("the fleet's settings are not followed: {why}");
            }
            match pause {
                Ok(pause) => watch.rest(pause).await,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Does what the roster asks of this leader. Returns the pause until the next turn.
    async fn lead_once(&self, term: Term, fleet: &FleetTable) -> Result<Duration, String> {
        match roles::ruling(fleet) {
            _ if fleet.own_member().is_removed => {}
            Some(primacy) if primacy.cluster == fleet.own => {
                self.step_down_if_restored(primacy).await?;
                self.reunite(term, fleet, primacy).await?;
            }
            Some(primacy) => return self.follow(term, fleet, primacy).await.map(|()| Duration::ZERO),
            None if fleet.roster.heir_of(fleet.roster.primary.cluster) == Some(fleet.own) => {
                Box::pin(self.succeed(term, fleet)).await?
            }
            None => {}
        }
        Ok(TICK)
    }

    /// Follows the primary, or another replica if only that one answers and is further.
    async fn follow(&self, term: Term, fleet: &FleetTable, primacy: Primacy) -> Result<(), String> {
        let head = lock(&self.queue).settings_journal().head();
        let notes = self.notes();
        let is_further = |number: &ClusterNumber| {
            let theirs = notes.get(number).and_then(|(_, note)| note.head);
            *number != primacy.cluster && theirs > head && theirs.is_some_and(|it| it.primacy == primacy)
        };
        let relay = roles::living(fleet).into_iter().find(is_further);
        let source =
            relay.filter(|_| self.fleet.why_silent(primacy.cluster).is_some()).unwrap_or(primacy.cluster);
        // A call to a primary that has burnt must not hold up its successor.
        let has_moved = async {
            let mut watch = self.background().watch(&[Topic::Fleet], Duration::ZERO);
            while lock(&self.queue).fleet().and_then(roles::ruling) == Some(primacy) {
                watch.rest(IDLE_PAUSE).await;
            }
        };
        let progress = match head {
            Some(head) => tokio::select! {
                biased;
                progress = Box::pin(self.follow_once(term, source, head, true)) => progress,
                () = has_moved => return Ok(()),
            },
            None => Ok(Progress::Apart(None)),
        };
        // A full copy is never given up halfway, because that leaves no position.
        let followed = match progress {
            Ok(Progress::Apart(theirs)) if head.is_none() || theirs > head => {
                let unmerged = "it has yet to merge the changes of this cluster";
                self.take_copy(term, source).await.and_then(|is_taken| is_taken.ok_or(unmerged.into()))
            }
            Ok(Progress::Apart(_)) => Err("it lacks changes that this cluster has".into()),
            progress => progress.map(drop),
        };
        followed.map_err(|why| format!("{}: {why}", fleet.roster.name_of(source)))
    }
}
