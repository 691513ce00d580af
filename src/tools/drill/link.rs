//! Sends a drill's requests to the nodes' admin ports.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_control::admin::calls::{self, Call, Item};
use holdfast_control::admin::client::{AdminClient, Target, reason_of};
use holdfast_control::admin::drill::DrillAction;
use holdfast_control::admin::reason::Reason;
use holdfast_control::admin::routes::SurveyRoutes;
use holdfast_control::operations::drill::inspect::{DrillMember, NodeView, Survey};
use holdfast_control::operations::drill::mail::NodeMail;
use holdfast_control::operations::drill::search::SearchResult;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::history::Routes;

/// Time after which a polled node counts as silent.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to wait for an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between polls.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Link {
    pub(super) client: AdminClient,
    pub(super) secret: String,
    pub(super) members: Vec<DrillMember>,
}

impl Link {
    /// Draws a secret for a new drill, and learns the members from any node.
    pub(super) async fn open(client: AdminClient) -> anyhow::Result<(Link, Survey)> {
        let mut secret = [0; 16];
        aws_lc_rs::rand::fill(&mut secret).map_err(|_| anyhow!("the system has no random numbers"))?;
        let mut link = Link { client, secret: data_encoding::HEXLOWER.encode(&secret), members: Vec::new() };
        let survey =
            link.client.call(Target::Any, &calls::drill_survey(&link.secret)).await.map_err(explain)?.typed;
        link.members = survey.members.clone();
        Ok((link, survey))
    }

    /// Returns the last item of node `id`'s answer.
    pub(super) async fn call<A: DeserializeOwned>(&self, id: u64, call: &Call<A>) -> anyhow::Result<Item<A>> {
        self.client.call(self.target(id)?, call).await.map_err(|error| explain_at(id, error))
    }

    fn target(&self, id: u64) -> anyhow::Result<Target<'_>> {
        let member = self.members.iter().find(|member| member.id == id);
        Ok(Target::At(id, &member.with_context(|| format!("node {id} joined during the drill"))?.admin))
    }

    /// Makes node `id` take a step.
    pub(super) async fn ask(&self, id: u64, action: DrillAction) -> anyhow::Result<()> {
        self.call(id, &calls::drill_step(&self.secret, action)).await.map(drop)
    }

    /// Waits for a leader, and returns the last item of its answer.
    pub(super) async fn call_leader<A: DeserializeOwned>(&self, call: &Call<A>) -> anyhow::Result<Item<A>> {
        self.call(self.leader().await?, call).await
    }

    async fn leader(&self) -> anyhow::Result<u64> {
        let deadline = clock::after(LEADER_TIMEOUT);
        loop {
            if let Some(leader) = leader_among(&self.poll_all().await) {
                return Ok(leader);
            }
            anyhow::ensure!(clock::now() < deadline, "no leader answers");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a node's state.
    pub(super) async fn view(&self, id: u64) -> anyhow::Result<NodeView> {
        Ok(self.call(id, &calls::drill_poll(&self.secret)).await?.typed)
    }

    /// Returns a node's state, or `None` if it is silent.
    pub(super) async fn poll(&self, id: u64) -> Option<NodeView> {
        timeout(POLL_TIMEOUT, self.view(id)).await.ok()?.ok()
    }

    pub(super) async fn poll_all(&self) -> BTreeMap<u64, NodeView> {
        let views = join_all(self.members.iter().map(|member| self.poll(member.id))).await;
        self.members.iter().zip(views).filter_map(|(member, view)| Some((member.id, view?))).collect()
    }

    /// Has every node that answers try the real routes.
    pub(super) async fn survey_routes(&self) -> Routes {
        let views = self.poll_all().await;
        let call = Call::from(SurveyRoutes {});
        let answering = self.members.iter().filter(|member| views.contains_key(&member.id));
        let nodes = answering.map(|member| (member.id, member.admin.clone())).collect();
        let surveys = self.client.call_all(&nodes, &call).await.answers(|id, why| {
            eprintln!("holdfast: node {id} did not try the routes: {why:#}");
        });
        let surveys = surveys.into_iter().map(|(id, survey)| (id, survey.typed));
        Routes { leader: self.leader().await.ok(), surveys: surveys.collect() }
    }

    /// Searches a node's files for the bodies of this drill, which is `age_ms` old.
    pub(super) async fn search(&self, id: u64, age_ms: u64) -> anyhow::Result<SearchResult> {
        Ok(self.call(id, &calls::drill_search(&self.secret, age_ms)).await?.typed)
    }

    /// Reads a node's record of customers' mail during this drill, which is `age_ms` old.
    pub(super) async fn customer_mail(&self, id: u64, age_ms: u64) -> anyhow::Result<NodeMail> {
        let mut mail = NodeMail::default();
        let call = calls::drill_mail(&self.secret, age_ms);
        let mut add = |page: Item<Option<NodeMail>>| page.typed.into_iter().for_each(|page| mail.add(page));
        match self.client.call_each(self.target(id)?, &call, &mut add).await {
            Err(error) if reason_of(&error).is_not_understood() => Err(anyhow!("its version is too old")),
            answered => answered.map(|()| mail),
        }
    }
}

/// Returns the leader of the highest term.
pub(super) fn leader_among(views: &BTreeMap<u64, NodeView>) -> Option<u64> {
    views.iter().filter(|(_, view)| view.leads).max_by_key(|(_, view)| view.term).map(|(id, _)| *id)
}

/// Rewords the answer of node `id` if it knows drills, but not this step or fault.
fn explain_at(id: u64, error: anyhow::Error) -> anyhow::Error {
    match reason_of(&error) {
        Reason::UnknownVariant { name } if name != "drill" => anyhow!(
            "node {id} runs an older version that does not know `{}`: upgrade all nodes first",
            name.replace('_', "-")
        ),
        _ => explain(error),
    }
}

/// Rewords the answer of a version that knows no drills.
fn explain(error: anyhow::Error) -> anyhow::Error {
    if reason_of(&error).is_not_understood() {
        anyhow!("a node runs a version without drills: upgrade all nodes first")
    } else {
        error
    }
}
