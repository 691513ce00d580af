//! Sends a drill's requests to the nodes' admin ports.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::join_all;
use holdfast_control::admin::api::Request;
use holdfast_control::admin::client::AdminClient;
use holdfast_control::admin::drill::{DrillAction, DrillRequest};
use holdfast_control::operations::drill::inspect::{DrillMember, NodeView, Survey};
use holdfast_control::operations::drill::search::SearchResult;
use holdfast_relay::clock;
use serde_json::{Value, from_value};
use tokio::time::timeout;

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
        let mut answer = Value::Null;
        link.client
            .ask(&link.request(DrillAction::Survey), &mut |item| answer = item)
            .await
            .map_err(explain)?;
        let survey: Survey = from_value(answer)?;
        link.members = survey.members.clone();
        Ok((link, survey))
    }

    fn request(&self, action: DrillAction) -> Request {
        Request::Drill(DrillRequest { secret: self.secret.clone(), action })
    }

    /// Returns the last item of node `id`'s answer.
    pub(super) async fn send(&self, id: u64, request: &Request) -> anyhow::Result<Value> {
        let member = self.members.iter().find(|member| member.id == id);
        let member = member.with_context(|| format!("node {id} joined during the drill"))?;
        let mut answer = Value::Null;
        self.client.ask_node(id, &member.admin, request, &mut |item| answer = item).await.map_err(explain)?;
        Ok(answer)
    }

    pub(super) async fn ask(&self, id: u64, action: DrillAction) -> anyhow::Result<Value> {
        self.send(id, &self.request(action)).await
    }

    pub(super) async fn ask_leader(&self, action: DrillAction) -> anyhow::Result<Value> {
        let deadline = clock::after(LEADER_TIMEOUT);
        loop {
            if let Some(leader) = leader_among(&self.poll_all().await) {
                return self.ask(leader, action).await;
            }
            anyhow::ensure!(clock::now() < deadline, "no leader answers");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a node's state, or `None` if it is silent.
    pub(super) async fn poll(&self, id: u64) -> Option<NodeView> {
        from_value(timeout(POLL_TIMEOUT, self.ask(id, DrillAction::Poll)).await.ok()?.ok()?).ok()
    }

    pub(super) async fn poll_all(&self) -> BTreeMap<u64, NodeView> {
        let views = join_all(self.members.iter().map(|member| self.poll(member.id))).await;
        self.members.iter().zip(views).filter_map(|(member, view)| Some((member.id, view?))).collect()
    }

    /// Searches a node's files for the bodies of this drill, which is `age_ms` old.
    pub(super) async fn search(&self, id: u64, age_ms: u64) -> anyhow::Result<SearchResult> {
        Ok(from_value(self.ask(id, DrillAction::Search(age_ms)).await?)?)
    }
}

/// Returns the leader of the highest term.
pub(super) fn leader_among(views: &BTreeMap<u64, NodeView>) -> Option<u64> {
    views.iter().filter(|(_, view)| view.leads).max_by_key(|(_, view)| view.term).map(|(id, _)| *id)
}

/// Rewords the answer of a version that knows no drills. Only its text tells.
fn explain(error: anyhow::Error) -> anyhow::Error {
    match error.to_string().starts_with("not a request") {
        true => anyhow!("a node runs a version without drills: upgrade all nodes first"),
        false => error,
    }
}
