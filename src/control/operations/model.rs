//! Stores, chooses and reports the filter's learned model, and keeps a cluster's copy of it.
//!
//! The operator's program stores the parts at the primary, and then chooses the model. The leader
//! of each other cluster fetches the parts from any cluster that has them. Replaced models are
//! erased, unless training starts from one, or a rollback would lead to it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::background::{self, BackgroundJob, IDLE_PAUSE};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{BODY_BYTES_MAX, Fence, LogIndex, ProposeError};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::tables::models::{ModelId, ModelStep, PARTS_MAX};
use holdfast_core::queue::{Command, feature_level};
use holdfast_filter::model::choice::{self, Choice, Learned};
use holdfast_filter::model::in_use::ModelState;
use holdfast_filter::model::rounds::{Round, Rounds};
use holdfast_filter::model::weights::Model;
use holdfast_tenancy::{Timestamp, encode_new};
use serde::{Deserialize, Serialize};

use super::asking::ask_all;
use super::context::Operations;
use super::error::OperationError;
use super::fleet_call::{Parcel, Topic};
use super::node_status::NodeStatus;
use super::records::{RecordChange, RecordWrite};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Pause after an attempt to fetch a model has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Time for one entry, and for another cluster's answer.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// Time after its last part at which a model that nobody has chosen is erased.
const ABANDONED_MS: u64 = 10 * 60 * 1000;

/// The model of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeModel {
    /// Its cluster's name in a fleet.
    pub datacenter: Option<String>,
    /// Its id.
    pub node: u64,
    /// Its model; `None` if it is silent, or runs an earlier version.
    pub model: Option<ModelState>,
}

/// The model that counts, and that of each node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ModelReport {
    /// Its version.
    pub version: String,
    /// The operator's choice.
    #[serde(flatten)]
    pub choice: Choice,
    /// The last rounds of training, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rounds: Vec<Round>,
    /// The nodes of all clusters that answer.
    pub nodes: Vec<NodeModel>,
    /// The clusters that do not.
    pub silent: Vec<String>,
    /// The domains that are filtered.
    pub filtered_domains: usize,
    /// Those of them that have `learned` on.
    pub learned_domains: usize,
}

/// A question to another cluster.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// Which model does each node use?
    Nodes,
    /// The answer's body is this part.
    Part(ModelId, u16),
    /// Which mail have the nodes collected for training?
    Examples,
}

impl Operations {
    /// Refuses unless all nodes know learned models.
    ///
    /// # Errors
    /// That refusal.
    pub fn require_models(&self) -> Result<(), OperationError> {
        let is_known = lock(&self.queue).level() >= feature_level::PROTECTION;
        is_known.ok_or(OperationError::LevelTooLow("learned models"))
    }

    async fn take_model_step(&self, step: ModelStep, body: Bytes) -> Result<(), OperationError> {
        self.require_models()?;
        let command = Command::Model { step }.encode();
        let deadline = clock::after(STEP_TIMEOUT);
        let outcome = match self.cluster.propose(command.into(), body, Fence::Any, false, deadline).await {
            Ok(proposed) => proposed.outcome,
            Err(ProposeError::Refused { outcome, .. }) => outcome,
            Err(error) => return Err(error.into()),
        };
        match CommandResult::decode(&outcome) {
            Some(CommandResult::Done | CommandResult::Conflict) => Ok(()),
            _ => Err(OperationError::Refused(
                "there is no room for the model: the disks are full, or 8 unfinished models wait ten minutes to be erased".into(),
            )),
        }
    }

    /// Stores one part of a model.
    ///
    /// # Errors
    /// If it is beyond the bounds, or is not committed.
    pub async fn store_model_part(
        &self,
        id: ModelId,
        number: u16,
        part: Bytes,
    ) -> Result<(), OperationError> {
        if number >= PARTS_MAX || !(1..=BODY_BYTES_MAX).contains(&part.len()) {
            return Err(OperationError::Invalid(format!(
                "a model has up to {PARTS_MAX} parts of {BODY_BYTES_MAX} bytes"
            )));
        }
        self.take_model_step(ModelStep::Store(id, number), part).await
    }

    /// Reads one part of a model.
    ///
    /// # Errors
    /// If this node has no whole copy of it.
    pub async fn model_part(&self, id: ModelId, number: u16) -> Result<Bytes, OperationError> {
        let index = lock(&self.queue).models().get(&id).and_then(|it| it.parts.get(&number).copied());
        let cluster = self.cluster.clone();
        let read = holdfast_cluster::blocking(move || cluster.body(index?).ok()).await;
        read.ok()
            .flatten()
            .ok_or_else(|| OperationError::NotFound("a part of the model is missing here".into()))
    }

    /// Reads a model; `None` unless this node has it whole.
    pub(super) async fn stored_model(&self, learned: &Learned) -> Option<Model> {
        let id = learned.id()?;
        let mut bytes = Vec::new();
        for number in 0..learned.parts.min(PARTS_MAX) {
            bytes.extend(self.model_part(id, number).await.ok()?);
        }
        let decode = move || Model::decode(&bytes).ok().filter(|_| choice::id_of(&bytes) == id);
        holdfast_cluster::blocking(decode).await.ok()?
    }

    /// Makes a stored model count, or for `None` the seed.
    ///
    /// # Errors
    /// If it is not whole, or the choice is not confirmed.
    pub async fn choose_model(&self, learned: Option<Learned>) -> Result<(), OperationError> {
        self.require_models()?;
        self.read_barrier().await?;
        if let Some(learned) = &learned
            && self.stored_model(learned).await.is_none()
        {
            return Err(OperationError::Refused(
                "the model has not arrived whole, so nothing was changed; learn again".into(),
            ));
        }
        let choice = Choice::of(&lock(&self.queue)).overruled(learned, Timestamp(clock::unix_s()));
        let value = Some(encode_new(&choice));
        let writes = vec![RecordWrite { key: Choice::key().as_str().into(), value, ttl_ms: None }];
        self.commit_records(RecordChange { writes, ..RecordChange::default() }).await.map(drop)
    }

    async fn models_of_own_nodes(&self) -> Vec<NodeModel> {
        let report = self.cluster.report().await;
        let datacenter = lock(&self.queue).fleet().map(|it| it.own_member().name.clone());
        let of = |node: &u64| {
            let model = NodeStatus::of_member(&report, *node).and_then(|it| it.model);
            NodeModel { datacenter: datacenter.clone(), node: *node, model }
        };
        report.nodes.keys().map(of).collect()
    }

    /// Reports the model of the whole fleet.
    pub async fn model_report(&self) -> ModelReport {
        let (choice, others) = {
            let queue = lock(&self.queue);
            let others = queue.fleet().into_iter().flat_map(|fleet| {
                fleet.others().into_iter().map(|it| (it, fleet.roster.members[&it].name.clone()))
            });
            (Choice::of(&queue), Vec::from_iter(others))
        };
        let call = Parcel::new(&Question::Nodes, Bytes::new());
        let asked = ask_all(others, |(number, _)| {
            self.question_to_cluster(*number, Topic::Model, &call, STEP_TIMEOUT)
        });
        let (mut nodes, asked) = tokio::join!(self.models_of_own_nodes(), asked);
        let mut silent = Vec::new();
        let answers: Vec<(_, Vec<NodeModel>)> = asked.answers(|(_, name), _| silent.push(name));
        nodes.extend(answers.into_iter().flat_map(|it| it.1));
        let queue = lock(&self.queue);
        let filtered = || queue.routes().values().filter_map(|it| it.route.as_ref()).filter(|it| it.filter);
        let filtered_domains = filtered().count();
        let learned_domains = filtered().filter(|it| it.learned).count();
        let version = choice::version(choice.id().as_ref());
        let rounds = Rounds::of(&queue).all;
        ModelReport { version, choice, rounds, nodes, silent, filtered_domains, learned_domains }
    }

    /// Answers another cluster.
    ///
    /// # Errors
    /// If the question is of a later version, or the part is missing.
    pub async fn answer_about_model(&self, call: Parcel) -> Result<Parcel, String> {
        Ok(match call.head()? {
            Question::Nodes => Parcel::new(&self.models_of_own_nodes().await, Bytes::new()),
            Question::Examples => Parcel::new(&self.examples_of_cluster().await, Bytes::new()),
            Question::Part(id, number) => {
                Parcel::new(&(), self.model_part(id, number).await.map_err(|why| why.to_string())?)
            }
        })
    }

    /// Loads each chosen model before any mail needs it. Never ends.
    pub(super) async fn follow_model(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = job.watch(&[background::Topic::Settings], POLL_INTERVAL);
        loop {
            self.handles.model.follow(&self.cluster, &self.queue).await;
            watch.rest(IDLE_PAUSE).await;
        }
    }

    /// Fetches the chosen model and erases all others, whenever this node leads. Never ends.
    pub(super) async fn keep_model(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = job.watch(&[background::Topic::Role, background::Topic::Settings], POLL_INTERVAL);
        loop {
            // Each node reports a missing model, and the next round repeats an erasure.
            if job.leads() && Box::pin(self.tidy_models()).await.is_none() {
                job.rest(RETRY_PAUSE).await;
            } else {
                watch.rest(IDLE_PAUSE).await;
            }
        }
    }

    async fn tidy_models(&self) -> Option<()> {
        let (choice, is_here, unwanted, others) = {
            let queue = lock(&self.queue);
            let choice = Choice::of(&queue);
            let made_by = Choice::made_by(&queue);
            let unwanted = queue.models().iter().filter(|(id, it)| {
                !choice.needs(**id)
                    && (it.changed_by < made_by || it.changed_at.0 + ABANDONED_MS < queue.now().0)
            });
            let unwanted: Vec<(ModelId, LogIndex)> = unwanted.map(|(id, it)| (*id, it.changed_by)).collect();
            let is_here = choice.bodies(&queue).is_some();
            let others = queue.fleet().map(|it| it.others());
            (choice, is_here, unwanted, others.unwrap_or_default())
        };
        for (id, seen) in unwanted {
            self.take_model_step(ModelStep::Erase(id, seen), Bytes::new()).await.ok()?;
        }
        let Some(learned) = choice.learned.filter(|_| !is_here) else { return Some(()) };
        let id = learned.id()?;
        for cluster in others.into_iter().filter(|it| self.fleet().why_silent(*it).is_none()) {
            let mut parts = Vec::new();
            for number in 0..learned.parts.min(PARTS_MAX) {
                let call = Parcel::new(&Question::Part(id, number), Bytes::new());
                let Ok(answer) = self.call_cluster(cluster, Topic::Model, &call, STEP_TIMEOUT).await else {
                    break;
                };
                parts.push(answer.body);
            }
            if choice::id_of(&parts.concat()) == id {
                for (part, number) in parts.into_iter().zip(0..) {
                    self.store_model_part(id, number, part).await.ok()?;
                }
                return Some(());
            }
        }
        None
    }
}
