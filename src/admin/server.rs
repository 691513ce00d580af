//! Answering operators on a node. Only who shows an operator's certificate of the cluster's authority is answered.
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_cluster::{
    Bytes, Cluster, Fence, LogIndex, NodeReport, PendingHandshakes, ProposeError, RECOVERING,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::api::{
    LINE_BYTES_MAX, Line, NodeStatus, OPERATOR_NAME, QueuedMail, Request, RequestError, RouteOptions,
    Selector,
};
use super::{json, metrics};
use crate::clock;
use crate::deliver::engine::DeliveryEngine;
use crate::deliver::host::next_hop::{is_held, lifetime_ms, pending_under, target_of};
use crate::deliver::results::notify::Removal;
use crate::operations::error::OperationError;
use crate::operations::node_file_facts::{NodeFileFacts, differing};
use crate::operations::route_update::RouteLifetime;
use crate::queue::command::{Command, CommandResult, RouteChange};
use crate::queue::message::RecipientState;
use crate::queue::{Message, MessageId, Queue, Totals};
use crate::receive::not_accepting::{NotAccepting, Readiness};
use crate::reloadable::Reloadable;
use crate::sync::lock;

/// Operators' connections at the same time; who comes beyond waits.
const CONNECTIONS_MAX: usize = 32;
/// The same of those who have not shown a certificate, and how long they may take for it.
const NEWCOMERS_MAX: usize = 256;
const HANDSHAKE: Duration = Duration::from_secs(5);
/// An operator's request comes within this time.
const REQUEST: Duration = Duration::from_secs(10);
/// Messages of one page of a walk.
const LIST_STEP: usize = 500;
/// Messages that are removed before the operator hears how many it were so far.
const REMOVED_STEP: usize = 1000;
/// How long a node that does not lead looks for what is held before it says that it does not know.
const COUNT_PATIENCE: Duration = Duration::from_secs(3);
/// How long `route remove --bounce` waits for results of what is under way.
const BOUNCE_WAIT: Duration = Duration::from_secs(20);

/// What operators may look at and touch.
pub struct Operations {
    /// The cluster.
    pub cluster: Cluster,
    /// The queue.
    pub queue: Arc<Mutex<Queue>>,
    /// Delivery.
    pub delivery: Arc<DeliveryEngine>,
    /// Knows why no mail is taken.
    pub readiness: Readiness,
    /// Held by [`Operations::set_route`] from its read to its commit.
    pub route_set_lock: tokio::sync::Mutex<()>,
    /// The cluster's id.
    pub cluster_id: String,
    /// What the settings say.
    pub facts: Arc<Reloadable<NodeFileFacts>>,
}

/// Opens the operators' port.
///
/// # Errors
/// The system's answer.
pub async fn bind(address: std::net::SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(address).await.map_err(|e| format!("[admin] listen = {address}: {e}"))
}

/// Serves operators for as long as the node runs.
pub async fn run(listener: TcpListener, tls: Arc<Reloadable<TlsAcceptor>>, admin: Arc<Operations>) {
    let (room, newcomers) =
        (Arc::new(Semaphore::new(CONNECTIONS_MAX)), PendingHandshakes::new(NEWCOMERS_MAX));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (tls, admin, room, newcomer) = (tls.get(), admin.clone(), room.clone(), newcomers.enter());
        tokio::spawn(async move {
            let Some(Ok(Ok(stream))) = newcomer.complete(timeout(HANDSHAKE, tls.accept(stream))).await else {
                return;
            };
            let Ok(_permit) = room.acquire().await else { return };
            let served = timeout(Duration::from_secs(600), serve(stream, admin)).await;
            if let Ok(Err(e)) = served {
                tracing::debug!(error = %e, "an operator's connection ended");
            }
        });
    }
}

async fn serve(stream: TlsStream<TcpStream>, admin: Arc<Operations>) -> anyhow::Result<()> {
    let operator = {
        let certificates = stream.get_ref().1.peer_certificates();
        certificates.and_then(|c| c.first()).is_some_and(|leaf| {
            let name = rustls::pki_types::ServerName::try_from(OPERATOR_NAME);
            let leaf = webpki::EndEntityCert::try_from(leaf);
            matches!((leaf, name), (Ok(leaf), Ok(name)) if leaf.verify_is_valid_for_subject_name(&name).is_ok())
        })
    };
    let (reader, mut writer) = tokio::io::split(stream);
    let mut line = String::new();
    let mut reader = BufReader::new(reader.take(LINE_BYTES_MAX as u64));
    timeout(REQUEST, reader.read_line(&mut line)).await??;
    if line.starts_with("GET ") {
        // The rest of the request says nothing that counts here.
        let mut rest = String::new();
        while reader.read_line(&mut rest).await? > 2 {
            rest.clear();
        }
        writer.write_all(metrics::answer(&line, || admin.metrics()).as_bytes()).await?;
        writer.shutdown().await?;
        return Ok(());
    }
    let (tell, mut items) = mpsc::channel::<Value>(256);
    let answer = async {
        let result = match serde_json::from_str::<Request>(&line) {
            _ if !operator => Err(failed("the certificate is not an operator's")),
            Ok(request) => admin.answer(request, &tell).await,
            Err(e) => Err(failed(&format!("not a request: {e}"))),
        };
        drop(tell);
        result
    };
    let write = async {
        let all = async {
            while let Some(item) = items.recv().await {
                let mut line = serde_json::to_vec(&Line::Item(item))?;
                line.push(b'\n');
                writer.write_all(&line).await?;
            }
            anyhow::Ok(())
        };
        let written = all.await;
        // Nobody reads any more: who still tells hears of it.
        items.close();
        written
    };
    let (result, written) = tokio::join!(answer, write);
    written?;
    let mut end = serde_json::to_vec(&Line::End { error: result.err() })?;
    end.push(b'\n');
    writer.write_all(&end).await?;
    writer.shutdown().await?;
    Ok(())
}

pub(crate) fn failed(text: &str) -> RequestError {
    RequestError { text: text.into(), unknown: false, not_leader: false }
}

pub(crate) fn not_done(error: &ProposeError) -> RequestError {
    match error {
        ProposeError::OutcomeUnknown => RequestError {
            text: "the outcome is unknown: look again".into(),
            unknown: true,
            not_leader: false,
        },
        e => failed(&format!("{e}: is there a quorum?")),
    }
}

/// A walk over the whole queue in pages; between them the queue goes on.
struct QueuePages<'a> {
    queue: &'a Mutex<Queue>,
    after: Option<MessageId>,
    /// Set if one message is wanted and no other.
    only: Option<MessageId>,
}

impl<'a> QueuePages<'a> {
    fn new(queue: &'a Mutex<Queue>) -> QueuePages<'a> {
        QueuePages { queue, after: None, only: None }
    }

    /// The messages that a selector can mean: one, if it names one.
    fn of(queue: &'a Mutex<Queue>, selector: &Selector) -> QueuePages<'a> {
        QueuePages {
            only: selector.id.as_ref().and_then(|id| MessageId::parse(id)),
            ..QueuePages::new(queue)
        }
    }

    async fn next(&mut self) -> Option<Vec<Arc<Message>>> {
        if let Some(only) = self.only {
            let found = if self.after.is_none() { lock(self.queue).message(only) } else { None };
            self.after = Some(only);
            return found.map(|message| vec![message]);
        }
        let page = lock(self.queue).page(self.after, LIST_STEP);
        self.after = Some(page.last?);
        holdfast_cluster::blocking(|| page.read()).await.ok()
    }
}

impl Operations {
    async fn answer(&self, request: Request, tell: &mpsc::Sender<Value>) -> Result<(), RequestError> {
        let gone = |_| failed("the operator has gone");
        match request {
            Request::Status => tell.send(self.status().await).await.map_err(gone),
            Request::RouteList => {
                for route in self.routes() {
                    tell.send(json::route(&route)).await.map_err(gone)?;
                }
                Ok(())
            }
            Request::RouteUpdate { domain, options } => {
                let set = self.set_route(&domain, &options.parse()?).await?;
                tell.send(json::route_set(&set)).await.map_err(gone)
            }
            Request::RouteSet { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist } => {
                let options = RouteOptions {
                    replace: true,
                    to: Some(to.into_iter().map(|(host, port)| (host, Some(port))).collect()),
                    tls: Some(tls),
                    tls_min: Some(tls_min),
                    lifetime: lifetime_ms.map(RouteLifetime::Ms),
                    pins: Some(pins),
                    protocol: Some(protocol),
                    greylist: Some(greylist),
                };
                self.set_route(&domain, &options.parse()?).await?;
                Ok(())
            }
            Request::RouteCheck { domain } => self.check_route(&domain, tell).await,
            Request::RouteRemove { domain, waiting } => {
                let item = self.remove_route(&domain.to_ascii_lowercase(), waiting).await?;
                tell.send(item).await.map_err(gone)
            }
            Request::MailboxList { domain } => self.list_mailboxes(domain, tell).await,
            Request::MailboxChange { domain, change, only_if } => {
                let item = self.change_mailboxes(&domain, change, LogIndex(only_if)).await?;
                tell.send(item).await.map_err(gone)
            }
            Request::QueueList(selector) => {
                let waits = self.delivery.waits();
                let mut walk = QueuePages::of(&self.queue, &selector);
                while let Some(messages) = walk.next().await {
                    for message in messages {
                        // One at a time: some have a thousand recipients, and consensus waits for the queue.
                        let item = {
                            let queue = lock(&self.queue);
                            let is_wanted = self.selects(&selector, &queue, &message);
                            let wait = waits.get(&message.id).copied();
                            is_wanted.then(|| self.describe(&queue, &message, wait))
                        };
                        if let Some(item) = item {
                            tell.send(item).await.map_err(gone)?;
                        }
                    }
                }
                Ok(())
            }
            Request::ClusterAdd(new) => {
                let item = self.add_member(new, tell).await?;
                tell.send(item).await.map_err(gone)
            }
            Request::ClusterRemove { id, force } => {
                let item = self.remove_member(id, force).await?;
                tell.send(item).await.map_err(gone)
            }
            Request::ClusterTransfer { to } => {
                let item = self.transfer(to).await?;
                tell.send(item).await.map_err(gone)
            }
            Request::NodeDrain { force } => {
                let item = self.drain(force, tell).await?;
                tell.send(item).await.map_err(gone)
            }
            Request::NodeResume => tell.send(self.resume()?).await.map_err(gone),
            Request::QueueRetry(selector) => {
                if self.cluster.leading().is_none() {
                    return Err(failed("this node does not lead"));
                }
                let ids = self.select(&selector, can_be_tried).await?;
                let count = ids.len();
                self.delivery.retry_now(ids);
                tell.send(json!({ "retried": count })).await.map_err(gone)
            }
            Request::QueueRemove { selector, dry_run } => {
                let ids = self.select(&selector, |_, _| true).await?;
                if dry_run {
                    let item = json!({ "removed": ids.len(), "in_transit": 0, "dry_run": true });
                    return tell.send(item).await.map_err(gone);
                }
                let mut all = Removal::default();
                let told = |all: &Removal| json!({ "removed": all.removed, "in_transit": all.in_transit, "dry_run": false });
                for ids in ids.chunks(REMOVED_STEP) {
                    let some = self.delivery.remove(ids, selector.to_domain.as_deref()).await;
                    let some = some.map_err(|e| not_done(&e))?;
                    (all.removed, all.in_transit) =
                        (all.removed + some.removed, all.in_transit + some.in_transit);
                    // The operator hears that it goes on; the last word is the one that counts.
                    tell.send(told(&all)).await.map_err(gone)?;
                }
                if ids.is_empty() { tell.send(told(&all)).await.map_err(gone) } else { Ok(()) }
            }
        }
    }

    /// Proposes a command. The queue's answer, and the entry that it stands in if there is one.
    pub(crate) async fn propose(
        &self,
        command: Command,
        fence: Fence,
    ) -> Result<(Option<CommandResult>, LogIndex), OperationError> {
        let deadline = clock::after(Duration::from_secs(15));
        match self.cluster.propose(command.encode().into(), Bytes::new(), fence, false, deadline).await {
            Ok(proposed) => Ok((CommandResult::decode(&proposed.outcome), proposed.at.index)),
            Err(ProposeError::Refused { outcome, .. }) => Ok((CommandResult::decode(&outcome), LogIndex(0))),
            Err(e) => Err(e.into()),
        }
    }

    /// Removes a route. It is held first, so that nothing is delivered, nothing more is taken for it, and what waits is seen
    /// whole. Mail that is still coming in was taken for the route's sake, and is held once it is gone, or goes by a wider one.
    async fn remove_route(&self, domain: &str, waiting: QueuedMail) -> Result<Value, RequestError> {
        if self.cluster.leading().is_none() {
            return Err(failed("this node does not lead"));
        }
        let meanwhile = || failed(&format!("the route of {domain} was changed meanwhile: look again"));
        let entry = lock(&self.queue).routes().get(domain).cloned();
        let Some(entry) = entry else { return Err(failed(&format!("there is no route for {domain}"))) };
        let refuse = |waits: usize| {
            failed(&format!(
                "{waits} messages wait for {domain}: deliver or remove them first, keep them with --hold, or return them to \
                 their senders with --bounce"
            ))
        };
        if waiting == QueuedMail::Refuse {
            // A look before anything is touched.
            match self.waiting_under_route(domain).await.len() {
                0 => {}
                waits => return Err(refuse(waits)),
            }
        }
        if !self.change_route(domain, RouteChange::Hold, Some(entry.made_by), Fence::Any).await? {
            return Err(meanwhile());
        }
        let Some(held_by) = self.held_by(domain) else { return Err(meanwhile()) };
        let waits = self.waiting_under_route(domain).await.len();
        let mut bounced = 0;
        match waiting {
            _ if waits == 0 => {}
            QueuedMail::Hold => return Ok(json!({ "domain": domain, "held": waits, "bounced": 0 })),
            QueuedMail::Refuse => {
                let back = entry.route.map_or(RouteChange::Hold, RouteChange::Set);
                self.change_route(domain, back, Some(held_by), Fence::Any).await?;
                return Err(refuse(waits));
            }
            QueuedMail::Bounce => {
                let deadline = clock::after(BOUNCE_WAIT);
                let left = loop {
                    let ids = self.waiting_under_route(domain).await;
                    if self.held_by(domain) != Some(held_by) {
                        return Err(meanwhile());
                    }
                    if ids.is_empty() || clock::now() > deadline {
                        break ids.len();
                    }
                    bounced += self.delivery.bounce(domain, &ids).await.map_err(|e| not_done(&e))?;
                    tokio::time::sleep(Duration::from_millis(50)).await;
                };
                if left > 0 {
                    return Err(failed(&format!(
                        "{bounced} recipients were returned; {left} messages are still under way and are held if they come \
                         back: remove the route again"
                    )));
                }
            }
        }
        if !self.change_route(domain, RouteChange::Remove, Some(held_by), Fence::Any).await? {
            return Err(meanwhile());
        }
        Ok(json!({ "domain": domain, "held": 0, "bounced": bounced }))
    }

    /// The log entry by which a domain's mail is held, if it is.
    fn held_by(&self, domain: &str) -> Option<LogIndex> {
        let queue = lock(&self.queue);
        queue.routes().get(domain).filter(|entry| entry.route.is_none()).map(|entry| entry.made_by)
    }

    /// Messages that wait and stand under a name in the table of routes.
    async fn waiting_under_route(&self, name: &str) -> Vec<MessageId> {
        let mut found = Vec::new();
        let mut walk = QueuePages::new(&self.queue);
        while let Some(messages) = walk.next().await {
            let queue = lock(&self.queue);
            let under = messages.iter().filter(|m| pending_under(&queue, m, name).next().is_some());
            found.extend(under.map(|m| m.id));
        }
        found
    }

    /// The messages that a selector means, as far as something can be done with them.
    async fn select(
        &self,
        selector: &Selector,
        can: impl Fn(&Queue, &Message) -> bool,
    ) -> Result<Vec<MessageId>, RequestError> {
        if *selector == Selector::default() {
            return Err(failed(
                "say which messages: an id, --to-domain, --from, --older-than, --state or --all",
            ));
        }
        let (mut found, mut meant) = (Vec::new(), 0);
        let mut walk = QueuePages::of(&self.queue, selector);
        while let Some(messages) = walk.next().await {
            let queue = lock(&self.queue);
            for message in messages.iter().filter(|m| self.selects(selector, &queue, m)) {
                meant += 1;
                found.extend(can(&queue, message).then_some(message.id));
            }
        }
        match &selector.id {
            Some(id) if meant == 0 => Err(failed(&format!("{id}: no such message"))),
            _ => Ok(found),
        }
    }

    fn selects(&self, s: &Selector, queue: &Queue, m: &Message) -> bool {
        let age_ms = queue.now().0.saturating_sub(m.id.created_at().0);
        // What was handed off there long ago waits for it no more.
        let domain =
            |d: &String| m.pending().any(|n| m.envelope.recipients[n as usize].address.domain() == d);
        s.id.as_ref().is_none_or(|id| MessageId::parse(id) == Some(m.id))
            && s.to_domain.as_ref().is_none_or(domain)
            && s.from.as_ref().is_none_or(|from| m.envelope.sender.to_string() == *from)
            && s.older_than_ms.is_none_or(|ms| age_ms > ms)
            && s.state.as_ref().is_none_or(|state| message_state(queue, m) == state)
    }

    fn describe(&self, queue: &Queue, m: &Message, wait_ms: Option<u64>) -> Value {
        let age_ms = queue.now().0.saturating_sub(m.id.created_at().0);
        let recipients: Vec<Value> = m
            .envelope
            .recipients
            .iter()
            .zip(0..)
            .map(|(r, n)| {
                let state = match r.state {
                    RecipientState::Pending if r.attempts > 0 => "deferred",
                    RecipientState::Pending => "pending",
                    RecipientState::Delivered => "delivered",
                    RecipientState::Failed => "failed",
                    RecipientState::Expired => "expired",
                    RecipientState::Removed => "removed",
                };
                json!({
                    "address": r.address.to_string(),
                    "destination": target_of(queue, m, n).map_or("held".into(), |target| target.key),
                    "state": state, "attempts": r.attempts, "next_attempt_s": wait_ms.map(|ms| ms / 1000),
                    "last_reply": self.delivery.why_it_waits(queue, m, n).unwrap_or_default(),
                })
            })
            .collect();
        let all = self.delivery.setup().settings.lifetimes;
        let lifetime = m.pending().map(|n| lifetime_ms(queue, &m.envelope, n, all)).min();
        let lifetime = lifetime.unwrap_or(all.mail);
        json!({
            "id": m.id.to_string(), "sender": m.envelope.sender.to_string(), "size": m.size,
            "arrival_time": m.envelope.arrival_unix_s, "age_s": age_ms / 1000,
            "expires_in_s": lifetime.saturating_sub(age_ms) / 1000, "state": message_state(queue, m), "recipients": recipients,
        })
    }

    /// How many messages have a recipient that is held, and how many of these were tried before. The leader knows; another node
    /// has to look at all of them.
    async fn count_held(&self) -> (usize, usize) {
        let (mut held, mut tried) = (0, 0);
        let mut walk = QueuePages::new(&self.queue);
        while let Some(messages) = walk.next().await {
            let queue = lock(&self.queue);
            for message in messages.iter().filter(|message| is_held(&queue, message)) {
                held += 1;
                tried += usize::from(message.is_deferred());
            }
        }
        (held, tried)
    }

    /// What a monitoring system reads of this node.
    fn metrics(&self) -> String {
        let node = self.cluster.own_report();
        let about = NodeStatus::of(&node).unwrap_or_default();
        let (totals, oldest_ms) = self.queue_size();
        // Full session slots concern load balancers; they are no outage.
        let why_not = self.readiness.why_not().filter(|why| *why != NotAccepting::TooManySessions);
        let facts = self.facts.get();
        let sample = metrics::Sample {
            why_not: why_not.as_ref().map(NotAccepting::text),
            node: &node,
            about: &about,
            totals,
            oldest_ms,
            held: self.delivery.held(),
            routes_down: self.delivery.routes_down(),
            certificates: &facts.certificates,
        };
        sample.text()
    }

    /// What the queue amounts to, and the age of its oldest message in ms.
    fn queue_size(&self) -> (Totals, u64) {
        let queue = lock(&self.queue);
        let oldest = queue.ids(None, 1).first().copied();
        (queue.totals(), oldest.map_or(0, |id| queue.now().0.saturating_sub(id.created_at().0)))
    }

    async fn status(&self) -> Value {
        let report = self.cluster.report().await;
        let facts = self.facts.get();
        let (totals, oldest_ms) = self.queue_size();
        let (young, level) = {
            let queue = lock(&self.queue);
            (queue.young(), queue.level())
        };
        let about = |node: &Option<NodeReport>| node.as_ref().and_then(NodeStatus::of);
        // The leader keeps count; without one the queue is looked at.
        let leader = report.leader.and_then(|leader| about(&report.nodes.get(&leader)?.1)?.held);
        let held = match self.delivery.held().or(leader) {
            Some(held) => Some(held),
            None => timeout(COUNT_PATIENCE, self.count_held()).await.ok(),
        };
        let deferred = totals.deferred - held.map_or(0, |(_, tried)| tried).min(totals.deferred);
        let why_not = self.readiness.why_not_cluster(match report.leader {
            Some(leader) => report.nodes.get(&leader).and_then(|(_, node)| about(node)?.why_not),
            None => Some(NotAccepting::NoLeader),
        });
        let nodes: Vec<Value> = report
            .nodes
            .iter()
            .map(|(id, (member, node))| {
                let recovers = node.as_ref().is_some_and(|n| n.role == RECOVERING);
                let healthy = node.as_ref().is_some_and(|n| n.leader.is_some()) && !recovers;
                let about = about(node);
                let own_why_not = match node {
                    None => Some(NotAccepting::Unreachable),
                    Some(_) if report.leader.is_none() => Some(NotAccepting::NoLeader),
                    Some(_) if recovers => Some(NotAccepting::Recovering),
                    Some(_) => about.as_ref().and_then(|about| match about.drained {
                        true => Some(NotAccepting::OutOfService),
                        false => about.why_not.clone(),
                    }),
                };
                json!({
                    "id": id, "role": node.as_ref().map_or("unreachable", |n| &n.role), "healthy": healthy,
                    "accepting": healthy && own_why_not.is_none(), "why_not": own_why_not,
                    "drained": about.as_ref().map(|about| about.drained),
                    "egress": about.as_ref().map(|about| &about.egress),
                    "certificates": about.as_ref().map(|about| &about.certificates),
                    "scrub": about.as_ref().map(|about| &about.scrub),
                    "at_rest": about.as_ref().map(|about| &about.at_rest),
                    "address": member.address, "admin": member.admin,
                    "placement": {
                        "datacenter": member.placement.datacenter, "power": member.placement.power,
                        "network": member.placement.network,
                    },
                    "last_index": node.as_ref().and_then(|n| n.last_index),
                    "applied_index": node.as_ref().and_then(|n| n.applied_index),
                    "matched_index": report.matched.get(id),
                    "floor_index": node.as_ref().and_then(|n| n.floor_index),
                    "disk_free_bytes": node.as_ref().map(|n| n.disk_free_bytes),
                    "held_bytes": node.as_ref().map(|n| n.held_bytes),
                    "sealed_bytes": node.as_ref().map(|n| n.sealed_bytes),
                    "sealed_live_bytes": node.as_ref().map(|n| n.sealed_live_bytes),
                    "live_body_bytes": node.as_ref().map(|n| n.live_body_bytes),
                    "erase_backlog": node.as_ref().map(|n| n.erase_backlog),
                    "index": node.as_ref().map(|n| &n.index),
                })
            })
            .collect();
        let all_closed = || {
            let is_closed = nodes.iter().all(|node| node["accepting"] == false);
            is_closed.then_some(NotAccepting::NoNodeAccepts)
        };
        let why_not = why_not.or_else(all_closed);
        let abouts: Vec<(u64, NodeStatus)> =
            report.nodes.iter().filter_map(|(id, (_, node))| Some((*id, about(node)?))).collect();
        let certificates = abouts.iter().flat_map(|(id, about)| {
            about.certificates.iter().filter_map(move |own| Some(format!("node {id}: {}", own.warning()?)))
        });
        let members = report.nodes.iter().map(|(id, (member, _))| (*id, member.clone())).collect();
        let warnings = certificates.chain(differing(&abouts)).chain(facts.misplaced(&members));
        json!({
            "cluster": self.cluster_id, "version": env!("CARGO_PKG_VERSION"), "config_hash": facts.config_hash,
            "stale": report.stale, "leader": report.leader, "term": report.term, "accepting": why_not.is_none(),
            "why_not": why_not, "feature_level": level, "nodes": nodes,
            "warnings": warnings.collect::<Vec<_>>(),
            "queue": {
                "messages": totals.messages, "bytes": totals.bytes, "deferred": deferred,
                "held": held.map(|(held, _)| held),
                "oldest_age_s": oldest_ms / 1000, "young": young,
            },
        })
    }
}

/// Whether any of it may be tried now.
fn can_be_tried(queue: &Queue, m: &Message) -> bool {
    m.pending().any(|n| target_of(queue, m, n).is_some())
}

fn message_state(queue: &Queue, m: &Message) -> &'static str {
    match m.is_deferred() {
        _ if is_held(queue, m) => "held",
        true => "deferred",
        false => "active",
    }
}
