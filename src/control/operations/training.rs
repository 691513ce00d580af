//! Trains the filter's model on a schedule, on the mail that all nodes have collected.
//!
//! The primary's leader asks each node for the features of that mail, and checks each donor's
//! consent again. Nodes that do not answer are left out of the round. A model that knows the mail
//! of a donor who has withdrawn is dropped within a minute, also while training is off.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{BODY_BYTES_MAX, LogIndex};
use holdfast_filter::model::choice::{self, Choice, Donor, Learned, SCORES};
use holdfast_filter::model::rounds::{Round, RoundResult, Rounds};
use holdfast_filter::model::weights::Model;
use holdfast_filter::rules::examples::{self, Example, Origin};
use holdfast_filter::rules::seed;
use holdfast_filter::rules::training::Material;
use holdfast_filter::traps;
use holdfast_tenancy::{Timestamp, View, encode_new};
use serde_json::json;

use super::asking::ask_all;
use super::context::Operations;
use super::error::OperationError;
use super::fleet_call::{Parcel, Topic};
use super::records::{RecordChange, RecordWrite};
use super::{journals, model};

/// Longest pause between two looks at the schedule and the donors' consent.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Time for a node to read its mail, and for a cluster to ask its nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(90);
/// Time after which a round is overdue.
const ROUND_TIME_MAX: Duration = Duration::from_mins(15);
const PRUNE_INTERVAL: Duration = Duration::from_hours(1);

/// The examples of several nodes, and the number of nodes or clusters that sent none.
pub(super) type Collected = (Vec<Example>, usize);

fn interrupted(why: impl std::fmt::Display) -> OperationError {
    OperationError::Refused(format!("training broke off: {why}"))
}

/// Runs a round. Returns its record, and the new model if that is better than `in_use`.
fn run_round(
    material: &Material,
    base: &Model,
    in_use: &Model,
    mut round: Round,
) -> (Round, Option<(Learned, Vec<u8>)>) {
    let trained = material.lack().is_none().then(|| material.train(base));
    let better = trained.as_ref().filter(|new| material.prefers(new, in_use));
    let rates = material.rates(better.unwrap_or(in_use));
    let usual = SCORES.len() - 1;
    round.spam_tested = rates.spam;
    round.spam_caught = rates.spam_caught[usual];
    round.ham_tested = rates.ham;
    round.ham_quarantined = rates.ham_quarantined[usual];
    let Some(model) = better else {
        round.result = material.lack().unwrap_or(RoundResult::NotBetter);
        return (round, None);
    };
    let bytes = model.encode();
    let spam = material.taught.iter().filter(|it| it.is_spam).count();
    let learned = Learned { ham: material.taught.len() - spam, spam, rates, ..Learned::of(model, &bytes) };
    round.result = RoundResult::Adopted;
    round.version = choice::version(learned.id().as_ref());
    (round, Some((learned, bytes)))
}

impl Operations {
    /// Reads the mail that this node has collected.
    pub(super) async fn own_examples(&self) -> Result<Vec<Example>, OperationError> {
        let section = self.handles.scanners.section();
        let keys = self.handles.scanners.keys.get();
        let read =
            move || section.corpus().map(|it| examples::read(it, &keys, clock::unix_s())).unwrap_or_default();
        holdfast_cluster::blocking(read).await.map_err(interrupted)
    }

    /// Asks the nodes of this cluster for theirs.
    pub(super) async fn examples_of_cluster(&self) -> Collected {
        let question = Bytes::from(json!(journals::Question::Examples).to_string());
        let asked = ask_all(Vec::from_iter(self.cluster.members().into_keys()), |node| {
            let answer = self.cluster.ask_member(*node, question.clone(), NODE_TIMEOUT);
            Box::pin(async move { Ok(answer.await?) })
        });
        let mut silent = 0;
        let answers: Vec<(_, Vec<Example>)> = asked.await.answers(|_, _| silent += 1);
        (answers.into_iter().flat_map(|it| it.1).collect(), silent)
    }

    async fn examples_of_fleet(&self) -> Collected {
        let others = lock(&self.queue).fleet().map(|it| it.others()).unwrap_or_default();
        let call = Parcel::new(&model::Question::Examples, Bytes::new());
        let asked = ask_all(Vec::from_iter(others), |it| {
            self.question_to_cluster(*it, Topic::Model, &call, CLUSTER_TIMEOUT)
        });
        let ((mut all, mut silent), asked) = tokio::join!(self.examples_of_cluster(), asked);
        let answers: Vec<(_, Collected)> = asked.answers(|_, _| silent += 1);
        for (_, (examples, silent_nodes)) in answers {
            all.extend(examples);
            silent += silent_nodes;
        }
        (all, silent)
    }

    fn consents(&self, donor: &Donor) -> bool {
        donor.consents(&View::new(&lock(&self.queue), clock::wall()))
    }

    fn present_choice(&self) -> (Choice, LogIndex) {
        let queue = lock(&self.queue);
        (Choice::of(&queue), Choice::made_by(&queue))
    }

    /// Writes `choice` and `rounds`, unless another choice has been made since the entry `made_by`.
    async fn commit_choice(
        &self,
        made_by: LogIndex,
        choice: Option<&Choice>,
        rounds: Option<&Rounds>,
    ) -> Result<(), OperationError> {
        let write = |key: &str, value| RecordWrite { key: key.into(), value: Some(value), ttl_ms: None };
        let choice = choice.map(|it| write(Choice::key().as_str(), encode_new(it)));
        let rounds = rounds.map(|it| write(Rounds::key().as_str(), encode_new(it)));
        let seen = vec![(Choice::key().as_str().into(), made_by)];
        let change = RecordChange {
            seen,
            writes: choice.into_iter().chain(rounds).collect(),
            ..RecordChange::default()
        };
        self.commit_records(change).await.map(drop)
    }

    /// Goes back to the model before the last automatic one.
    ///
    /// # Errors
    /// If there is none, or the change is not confirmed.
    pub async fn roll_back_model(&self) -> Result<(), OperationError> {
        self.read_barrier().await?;
        let (choice, made_by) = self.present_choice();
        let previous = choice.rolled_back(&lock(&self.queue), Timestamp(clock::unix_s()));
        let refusal =
            "there is no earlier model to go back to; `holdfast filter forget` returns to the default one";
        self.commit_choice(made_by, Some(&previous.ok_or(OperationError::Refused(refusal.into()))?), None)
            .await
    }

    /// Reads the model of `choice`; `None` if this cluster lacks it, as after a restore.
    async fn model_of(&self, choice: &Choice) -> Option<Model> {
        let Some(learned) = &choice.learned else { return Some(seed::model()) };
        self.stored_model(learned).await
    }

    async fn train(&self) -> Result<(), OperationError> {
        self.read_barrier().await?;
        let (choice, made_by) = self.present_choice();
        let (mut all, silent) = self.examples_of_fleet().await;
        all.retain(|it| !matches!(&it.origin, Origin::Report(donor) if !self.consents(donor)));
        let base = self.model_of(choice.base()).await.unwrap_or_else(seed::model);
        let in_use = self.model_of(&choice).await.unwrap_or_else(seed::model);
        let at = Timestamp(clock::unix_s());
        let version = choice::version(choice.id().as_ref());
        let work = move || {
            let material = Material::of(all);
            let [ham, spam] = [false, true].map(|it| material.count(it));
            let round =
                Round { at, version, ham, spam, sources: material.sources(), silent, ..Round::default() };
            (run_round(&material, &base, &in_use, round), material.donors())
        };
        let ((round, better), donors) = holdfast_cluster::blocking(work).await.map_err(interrupted)?;
        let mut new = None;
        if let Some((learned, bytes)) = better {
            for (part, number) in bytes.chunks(BODY_BYTES_MAX).zip(0..) {
                self.store_model_part(choice::id_of(&bytes), number, Bytes::copy_from_slice(part)).await?;
            }
            let from_seed = choice.base().learned.as_ref().is_none_or(|it| it.from_seed);
            new = Some(choice.succeeded_by(Learned { from_seed, ..learned }, donors, at));
        }
        let mut rounds = Rounds::of(&lock(&self.queue));
        rounds.add(round.clone());
        self.commit_choice(made_by, new.as_ref(), Some(&rounds)).await?;
        if new.is_some() {
            tracing::info!(
                version = round.version,
                "filter: training has made a better model, which is now in use"
            );
        }
        Ok(())
    }

    /// Drops the models of donors who have withdrawn, and runs a round if one is due.
    async fn follow_schedule(&self, every: Duration, job: &BackgroundJob) -> Result<(), OperationError> {
        let (choice, made_by) = self.present_choice();
        let allowed = choice.without_withdrawn(&|donor| self.consents(donor));
        if allowed != choice {
            self.commit_choice(made_by, Some(&allowed), None).await?;
        }
        let now = Timestamp(clock::unix_s());
        let last = Rounds::of(&lock(&self.queue)).all.first().map(|it| it.at);
        let is_due =
            allowed.id() != choice.id() || last.is_none_or(|at| at.0.abs_diff(now.0) >= every.as_secs());
        if every.is_zero() || !is_due || allowed.paused_until > Some(now) || self.require_models().is_err() {
            return Ok(());
        }
        job.begin_round(ROUND_TIME_MAX);
        self.train().await
    }

    /// Prunes this node's traps, and trains whenever it leads the primary. Never ends.
    pub(super) async fn watch_training(self: Arc<Self>, job: BackgroundJob) {
        let mut prune_at = clock::now();
        loop {
            let every = self.handles.scanners.section().train_every.0;
            let pause = if every.is_zero() { POLL_INTERVAL } else { every.min(POLL_INTERVAL) };
            job.rest(pause).await;
            if clock::now() >= prune_at {
                self.prune_traps().await;
                prune_at = clock::after(PRUNE_INTERVAL);
            }
            if !job.leads() {
                continue;
            }
            match Box::pin(self.follow_schedule(every, &job)).await {
                Err(why @ (OperationError::Refused(_) | OperationError::Invalid(_))) => {
                    job.fail_until(&why, pause)
                }
                // Others name a missing quorum or primary, and an operator's choice wins a conflict.
                Err(why) => tracing::debug!("a round of training is put off: {why}"),
                Ok(()) => {}
            }
        }
    }

    /// Removes the old mail of this node's traps.
    async fn prune_traps(&self) {
        let Some(corpus) = self.handles.scanners.section().corpus().map(ToOwned::to_owned) else { return };
        if let Err(why) =
            holdfast_cluster::blocking(move || traps::prune(&corpus, clock::unix_s())).await.flatten()
        {
            tracing::warn!("old mail of the traps stays in [filter] corpus: {why}");
        }
    }
}
