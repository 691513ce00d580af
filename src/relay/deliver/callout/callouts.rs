//! One node's callouts, and the connections of each route. At any limit there is no answer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::queue::settings::DomainSettings;
use holdfast_core::queue::tables::mailboxes::name;
use holdfast_core::smtp::address::Mailbox;
use holdfast_events::counters::CALLOUT_ANSWERS;
use holdfast_tenancy::{alias, secret};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::cache::{Cache, Question};
use super::dialogue::{Dialogue, Trouble};
use crate::deliver::connector::Connector;
use crate::deliver::context::DeliveryContext;
use crate::deliver::host::candidate::ResolveError;
use crate::deliver::host::next_hop::{NextHop, next_hop_under};
use crate::receive::policy::callout::{Answer, MailboxServers};

/// Time for which a sender waits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the question itself. A late answer serves the sender's next attempt.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(90);
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections for one route, and for all.
const CONNECTIONS_MAX: (usize, usize) = (2, 500);
const PER_SECOND_MAX: usize = 10;
/// Questions that wait for a route's connections.
const WAITING_MAX: usize = 50;
/// Time for which a server is left alone after a failure, and after it has kept a sender waiting.
const PAUSES_MS: (u64, u64) = (1000, 10_000);
/// Time between two tests of a host with an invented address.
const TEST_INTERVAL_MS: u64 = 86_400_000;

/// The handle on a node's callouts.
#[derive(Clone)]
pub struct Callouts(Arc<Shared>);

struct Shared {
    context: Arc<DeliveryContext>,
    cache: Mutex<Cache>,
    /// The servers, by the name of their route.
    servers: Mutex<BTreeMap<String, Arc<Server>>>,
    connections: Arc<Semaphore>,
}

/// A mailbox, or `None` to test the server, with the way back for the answer.
type Request = (Option<Mailbox>, oneshot::Sender<Result<Answer, Trouble>>);

/// The server behind one version of a route.
struct Server {
    settings: Option<DomainSettings>,
    /// Keeps the answers under other settings from counting.
    salt: String,
    next_hop: NextHop,
    control: Mailbox,
    requests: mpsc::Sender<Request>,
    waiting: tokio::sync::Mutex<mpsc::Receiver<Request>>,
    state: Mutex<ServerState>,
}

#[derive(Default)]
struct ServerState {
    workers: usize,
    /// Requests that are queued or being asked.
    open: usize,
    /// The times of the last second's requests.
    recent_ms: VecDeque<u64>,
    /// The end of a pause, and its reason.
    pause: Option<(u64, Trouble)>,
    /// The host that was tested last, the end of that result, and whether it accepts every address.
    test: Option<(String, u64, bool)>,
}

fn away(why: &str) -> Trouble {
    Trouble::Away(why.into())
}

impl Server {
    fn question(&self, mailbox: &Mailbox) -> Question {
        secret::keyed_hash(self.salt.as_bytes(), mailbox.domain(), name(mailbox.local()).as_bytes())
    }
}

impl MailboxServers for Callouts {
    fn ask<'a>(&'a self, mailbox: &'a Mailbox) -> BoxFuture<'a, Answer> {
        Box::pin(async move {
            let answer = self.answer(mailbox).await.unwrap_or(Answer::None);
            self.0.context.counters.callouts.with_label_values(&[CALLOUT_ANSWERS[answer as usize]]).inc();
            answer
        })
    }
}

impl Callouts {
    pub(in crate::deliver) fn new(context: Arc<DeliveryContext>) -> Callouts {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX.1));
        Callouts(Arc::new(Shared {
            context,
            cache: Mutex::default(),
            servers: Mutex::default(),
            connections,
        }))
    }

    /// Asks the domain's server, on a new connection, for the control address and an invented one.
    /// Returns the answer for the invented one.
    pub async fn test(&self, domain: &str) -> Result<Answer, Trouble> {
        self.request(&self.server(domain)?, domain, None).await
    }

    async fn answer(&self, mailbox: &Mailbox) -> Result<Answer, Trouble> {
        let server = self.server(mailbox.domain())?;
        let now_ms = self.0.context.now_ms();
        let remembered = lock(&self.0.cache).get(&server.question(mailbox), now_ms);
        match remembered {
            Some(answer) => Ok(answer),
            None => self.request(&server, mailbox.domain(), Some(mailbox.clone())).await,
        }
    }

    fn server(&self, domain: &str) -> Result<Arc<Server>, Trouble> {
        let (queue, unset) =
            (lock(&self.0.context.queue), || away("the domain has no relay or no control address"));
        let (route_name, entry) = queue.route(domain).ok_or_else(unset)?;
        let mut servers = lock(&self.0.servers);
        if let Some(server) = servers.get(route_name).filter(|it| it.settings == entry.route) {
            return Ok(server.clone());
        }
        // Each subdomain has an MX of its own, and strangers can invent subdomains.
        let mut route = entry
            .route
            .clone()
            .filter(|it| route_name == domain || !it.hosts.is_empty())
            .ok_or_else(unset)?;
        if route.alias_of.is_some() {
            // A server that does not know the alias must fail the control.
            alias::detach(domain, &mut route);
        }
        let control = route.control_address.as_ref().and_then(|it| Mailbox::parse_international(it).ok());
        let (requests, waiting) = mpsc::channel(WAITING_MAX);
        let server = Arc::new(Server {
            settings: entry.route.clone(),
            salt: format!("{} {}", self.0.context.now_ms(), clock::random()),
            next_hop: next_hop_under(Some(&route), domain, TlsRequest::None),
            control: control.ok_or_else(unset)?,
            requests,
            waiting: waiting.into(),
            state: Mutex::default(),
        });
        if servers.len() > queue.routes().len() {
            servers.retain(|name, _| queue.routes().contains_key(name));
        }
        servers.insert(route_name.into(), server.clone());
        Ok(server)
    }

    async fn request(
        &self,
        server: &Arc<Server>,
        domain: &str,
        mailbox: Option<Mailbox>,
    ) -> Result<Answer, Trouble> {
        if lock(&self.0.context.queue).pause_covering(domain).is_some() {
            return Err(away("delivery to the domain is paused"));
        }
        let (answer, answered) = oneshot::channel();
        self.enqueue(server, (mailbox, answer))?;
        timeout(ANSWER_TIMEOUT, answered).await.ok().and_then(Result::ok).unwrap_or_else(|| {
            let trouble = away("no answer within 5 seconds");
            lock(&server.state).pause = Some((self.0.context.now_ms() + PAUSES_MS.1, trouble.clone()));
            Err(trouble)
        })
    }

    fn enqueue(&self, server: &Arc<Server>, request: Request) -> Result<(), Trouble> {
        let (mut state, now_ms) = (lock(&server.state), self.0.context.now_ms());
        let at_limit = || away("too many questions at once");
        if let Some((_, why)) =
            state.pause.as_ref().filter(|(end_ms, _)| now_ms < *end_ms && request.0.is_some())
        {
            return Err(why.clone());
        }
        state.recent_ms.retain(|at_ms| now_ms < at_ms + 1000);
        if state.recent_ms.len() >= PER_SECOND_MAX {
            return Err(at_limit());
        }
        if state.workers < CONNECTIONS_MAX.0.min(state.open + 1) {
            let permit = self.0.connections.clone().try_acquire_owned().map_err(|_| at_limit())?;
            let work = self.clone().work(server.clone());
            state.workers += 1;
            tokio::spawn(async move {
                work.await;
                drop(permit);
            });
        }
        server.requests.try_send(request).map_err(|_| at_limit())?;
        state.open += 1;
        state.recent_ms.push_back(now_ms);
        Ok(())
    }

    /// Answers requests over one connection at a time, until none has come for a while.
    async fn work(self, server: Arc<Server>) {
        let mut dialogue = None;
        loop {
            let next = timeout(IDLE_TIMEOUT, async { server.waiting.lock().await.recv().await }).await;
            let Ok(Some((mailbox, reply))) = next else {
                close(&mut dialogue).await;
                let mut state = lock(&server.state);
                if state.open < state.workers {
                    state.workers -= 1;
                    return;
                }
                continue;
            };
            let asked =
                timeout(QUESTION_TIMEOUT, Box::pin(self.converse(&server, &mut dialogue, mailbox.as_ref())))
                    .await;
            let answer = asked.unwrap_or_else(|_| Err(away("no answer")));
            let now_ms = self.0.context.now_ms();
            if let Some((mailbox, answer)) = mailbox.zip(answer.as_ref().ok()) {
                lock(&self.0.cache).put(server.question(&mailbox), *answer, now_ms);
            }
            let mut state = lock(&server.state);
            state.open -= 1;
            state.pause = answer.clone().err().map(|why| (now_ms + PAUSES_MS.0, why));
            drop(reply.send(answer));
        }
    }

    /// Asks one question. `kept` has a connection afterwards only if all went well.
    async fn converse(
        &self,
        server: &Server,
        kept: &mut Option<Dialogue>,
        mailbox: Option<&Mailbox>,
    ) -> Result<Answer, Trouble> {
        let context = &self.0.context;
        if let Some(open) = kept
            && (mailbox.is_none() || open.is_used_up() || !open.connection.has_no_pending_input().await)
        {
            close(kept).await;
        }
        let mut dialogue = match kept.take() {
            Some(open) => open,
            None => match Connector::new(context.clone()).connect(&server.next_hop, 0).await {
                Ok(connection) => Dialogue::begin(connection, &server.control).await?,
                Err(ResolveError::Temporary(why) | ResolveError::Failed(why)) => {
                    return Err(Trouble::Away(why.text));
                }
            },
        };
        let answer = match (self.test_host(server, &mut dialogue, mailbox.is_none()).await?, mailbox) {
            // A backup server often knows no mailboxes, while the one that does is only away.
            (Answer::AcceptsAll, _) if dialogue.connection.is_fallback_host => Answer::None,
            (Answer::Unknown | Answer::None, Some(mailbox)) => dialogue.ask(mailbox).await?,
            (of_invented, _) => of_invented,
        };
        *kept = Some(dialogue);
        Ok(answer)
    }

    /// Returns the host's answer for an invented address, which is asked once a day unless `is_forced`.
    async fn test_host(
        &self,
        server: &Server,
        dialogue: &mut Dialogue,
        is_forced: bool,
    ) -> Result<Answer, Trouble> {
        let host = dialogue.connection.host.name.clone();
        let now_ms = self.0.context.now_ms();
        let last = lock(&server.state).test.clone();
        let accepts_all =
            match last.filter(|(tested, end_ms, _)| !is_forced && *tested == host && now_ms < *end_ms) {
                Some((.., accepts_all)) => accepts_all,
                None => {
                    let invented = format!(
                        "nobody{:08x}{:08x}@{}",
                        clock::random(),
                        clock::random(),
                        server.control.domain()
                    );
                    let invented =
                        Mailbox::parse(&invented).map_err(|_| away("the domain's name is too long"))?;
                    let accepts_all = match dialogue.ask(&invented).await? {
                        Answer::None => return Ok(Answer::None),
                        answer => answer == Answer::Exists,
                    };
                    lock(&server.state).test = Some((host, now_ms + TEST_INTERVAL_MS, accepts_all));
                    accepts_all
                }
            };
        Ok(if accepts_all { Answer::AcceptsAll } else { Answer::Unknown })
    }
}

async fn close(dialogue: &mut Option<Dialogue>) {
    if let Some(open) = dialogue.take() {
        open.connection.quit().await;
    }
}
