//! Carries questions to the stores. Each keeps a call open, which the next question ends.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, oneshot};

use super::protocol::{StoreQuestion, StoreReport};
use crate::operations::asking::{self, Pending, Silence};

/// Longest wait of a store's call.
const CALL_TIME: Duration = Duration::from_secs(2);
/// Time without a call after which a store is silent.
const SILENT_AFTER: Duration = Duration::from_secs(6);
/// Most stores of a service: one for each cluster of the largest fleet, and some for removed ones.
pub const STORES_MAX: usize = 64;
/// Most open questions to one store.
const OPEN_MAX: usize = 32;
const ANSWER_BYTES_MAX: usize = 96 << 20;
/// The failure of a silent store.
pub const SILENT: &str = "it does not answer";

struct Open {
    /// The question, until a call has taken it.
    question: Option<StoreQuestion>,
    answer: String,
    asker: oneshot::Sender<String>,
}

#[derive(Default)]
struct Link {
    heard: Option<(Instant, StoreReport)>,
    open: BTreeMap<u64, Open>,
}

/// The stores that have called this node, by name.
#[derive(Default)]
pub struct StoreLinks {
    links: Mutex<BTreeMap<String, Link>>,
    asked: Notify,
}

impl Link {
    fn report(&self) -> Option<&StoreReport> {
        self.heard.as_ref().filter(|(at, _)| clock::now() < *at + SILENT_AFTER).map(|it| &it.1)
    }
}

impl StoreLinks {
    /// Returns a store's report, unless it is silent.
    pub fn report(&self, store: &str) -> Option<StoreReport> {
        lock(&self.links).get(store)?.report().cloned()
    }

    /// Takes a store's call, and returns its new questions with their serials.
    pub async fn take_call(
        &self,
        store: &str,
        report: StoreReport,
        waits: bool,
    ) -> Vec<(u64, StoreQuestion)> {
        let began = clock::now();
        lock(&self.links).entry(store.into()).or_default().heard = Some((began, report));
        loop {
            let asked = self.asked.notified();
            let mut questions = Vec::new();
            // An older call may be that of a killed process.
            if let Some(link) = lock(&self.links)
                .get_mut(store)
                .filter(|it| it.heard.as_ref().is_some_and(|it| it.0 == began))
            {
                questions.extend(
                    link.open.iter_mut().filter_map(|(serial, it)| Some((*serial, it.question.take()?))),
                );
            }
            if !waits
                || !questions.is_empty()
                || tokio::time::timeout_at((began + CALL_TIME).into(), asked).await.is_err()
            {
                return questions;
            }
        }
    }

    /// Takes a part of an answer. Returns false if nobody waits for it.
    pub fn take_answer(&self, store: &str, serial: u64, part: &str, is_last: bool) -> bool {
        let mut links = lock(&self.links);
        let Some(link) = links.get_mut(store) else { return false };
        let fits = |it: &Open| !it.asker.is_closed() && it.answer.len() + part.len() <= ANSWER_BYTES_MAX;
        let Some(mut open) = link.open.remove(&serial).filter(fits) else { return false };
        open.answer += part;
        if is_last { open.asker.send(open.answer).is_ok() } else { link.open.insert(serial, open).is_none() }
    }

    /// Asks a store.
    ///
    /// # Errors
    /// The reason why there is no answer.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        store: &str,
        question: &StoreQuestion,
        timeout: Duration,
    ) -> Result<T, Silence> {
        asking::decode(self.question_to(store, question, timeout).await)
    }

    /// Prepares a question to a store.
    pub(crate) fn question_to<'a>(
        &'a self,
        store: &str,
        question: &'a StoreQuestion,
        timeout: Duration,
    ) -> Pending<'a> {
        let store = store.to_owned();
        Box::pin(async move { self.exchange(&store, question, timeout).await })
    }

    async fn exchange(
        &self,
        store: &str,
        question: &StoreQuestion,
        timeout: Duration,
    ) -> Result<Bytes, Silence> {
        let away = || Silence::Unreachable(SILENT.into());
        let (asker, mut answered) = oneshot::channel();
        let deadline = clock::after(timeout);
        {
            let mut links = lock(&self.links);
            let link = links.get_mut(store).filter(|it| it.report().is_some()).ok_or_else(away)?;
            link.open.retain(|_, it| !it.asker.is_closed());
            if link.open.len() >= OPEN_MAX {
                return Err(Silence::Refused("it is busy".into()));
            }
            let serial = u64::from(clock::random()) << 32 | u64::from(clock::random());
            link.open.insert(serial, Open { question: Some(question.clone()), answer: String::new(), asker });
        }
        self.asked.notify_waiters();
        while clock::now() < deadline && self.report(store).is_some() {
            if let Ok(answer) =
                tokio::time::timeout_at(deadline.min(clock::after(CALL_TIME)).into(), &mut answered).await
            {
                return answer
                    .map(Bytes::from)
                    .map_err(|_| Silence::Undecodable("its answer is too large".into()));
            }
        }
        Err(if clock::now() < deadline { away() } else { Silence::Timeout(SILENT.into()) })
    }
}
