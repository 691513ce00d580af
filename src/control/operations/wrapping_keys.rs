//! Checks the key file against all stored DKIM keys, and moves them to a new wrapping key.
//!
//! | when | what happens |
//! | --- | --- |
//! | a key file gets a new first line | once every node of the fleet has it, the primary wraps all keys anew |
//! | a reload drops a key that is in use | it is refused, and so is a drain |
//! | a node runs without a key that is in use | it reports that it cannot sign, before any mail shows it |
//!
//! A start is never refused, because mail that needs no signature must flow even if a key is lost.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::Queue;
use holdfast_core::text::counted;
use holdfast_relay::signing::{Signing, lack_of, read_keys};
use holdfast_storage::encryption::KeyId;
use holdfast_tenancy::dkim_keys::DkimKeys;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Key, ServiceError};

use super::context::Operations;
use super::error::OperationError;
use super::journals::Question;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Most records that are wrapped anew in one round.
const REWRAPPED_MAX: usize = 500;

/// Lists the records of DKIM keys with their wrapping keys. It locks the queue for one record at a time.
fn records(queue: &Mutex<Queue>) -> impl Iterator<Item = (Key<DkimKeys>, Vec<KeyId>)> {
    let prefix = Kind::Dkim.key("");
    let mut last = None;
    std::iter::from_fn(move || {
        let queue = lock(queue);
        let (name, _) = queue.records().range(&prefix, last.as_deref()).next()?;
        last = Some(name.to_string());
        let record = Key::new(Kind::Dkim, &name[prefix.len()..]);
        let ids = read_keys(&queue, &record).unwrap_or_default().wrapping_keys();
        Some((record, ids.into_iter().map(KeyId).collect()))
    })
}

/// Refuses a key file that no longer has a key in use. Naming no file turns signing off, and passes.
///
/// # Errors
/// The key, and the remedy.
pub fn check_change(old: &Signing, new: &Signing, queue: &Mutex<Queue>) -> Result<(), String> {
    let kept = new.wrapping_keys();
    for id in old.wrapping_keys().into_iter().filter(|id| new.has_keyring() && !kept.contains(id)) {
        let domains = records(queue).filter(|(_, ids)| ids.contains(&id)).count();
        if domains > 0 {
            return Err(format!(
                "[authentication] key_file no longer has the key {id}, which opens the DKIM keys of {}. Put it \
                 back below the new line; `holdfast status` warns until it can go",
                counted(domains, "domain")
            ));
        }
    }
    Ok(())
}

/// The [`records`], which are read again only after a change.
#[derive(Default)]
struct Survey {
    /// Their number, and the last change among them.
    version: (usize, Option<LogIndex>),
    records: Vec<(Key<DkimKeys>, Vec<KeyId>)>,
}

impl Survey {
    async fn refresh(&mut self, queue: &Mutex<Queue>) {
        let version = {
            let queue = lock(queue);
            let all = || queue.records().range(&Kind::Dkim.key(""), None);
            (all().count(), all().map(|(_, record)| record.changed_by).max())
        };
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }
        self.records.clear();
        for record in records(queue) {
            self.records.push(record);
            // SMTP sessions share this thread.
            tokio::task::yield_now().await;
        }
    }

    /// Lists the records that need one of `keys` other than the first.
    fn outdated(&self, keys: &[KeyId]) -> Vec<&Key<DkimKeys>> {
        let is_outdated = |ids: &[KeyId]| keys.iter().skip(1).any(|id| ids.contains(id));
        self.records.iter().filter(|(_, ids)| is_outdated(ids)).map(|(record, _)| record).collect()
    }
}

impl Operations {
    /// Returns the wrapping keys of this node, the active one first.
    pub(super) fn wrapping_keys(&self) -> Vec<KeyId> {
        self.delivery.config().signing.wrapping_keys()
    }

    /// Words that an earlier wrapping key may still be in use.
    pub(super) fn earlier_wrapping_key(&self) -> Option<String> {
        let keys = self.wrapping_keys();
        let is_settled = keys.len() < 2 || lock(&self.sole_wrapping_key).as_ref() == keys.first();
        (!is_settled).then(|| {
            "DKIM keys still need an earlier wrapping key; they change to the new one once it is the first line \
             of [authentication] key_file on every node"
                .into()
        })
    }

    /// Reports a wrapping key that this node lacks, and notes when it needs only its first. Never ends.
    pub(super) async fn check_wrapping_keys(self: Arc<Self>, job: BackgroundJob) {
        let mut survey = Survey::default();
        loop {
            job.rest(POLL_INTERVAL).await;
            if self.wrapping_keys().is_empty() {
                continue;
            }
            survey.refresh(&self.queue).await;
            let own = self.wrapping_keys();
            *lock(&self.sole_wrapping_key) =
                own.first().copied().filter(|_| survey.outdated(&own).is_empty());
            if let Some(id) = survey.records.iter().flat_map(|(_, ids)| ids).find(|id| !own.contains(id)) {
                self.readiness.intake.note_signing_failure(lack_of(*id));
            }
        }
    }

    /// Wraps the DKIM keys anew whenever this node leads the primary. Never ends.
    pub(super) async fn rewrap_keys(self: Arc<Self>, job: BackgroundJob) {
        let mut survey = Survey::default();
        loop {
            job.rest(POLL_INTERVAL).await;
            if !job.leads() || self.wrapping_keys().len() < 2 {
                continue;
            }
            survey.refresh(&self.queue).await;
            if let Err(why) = Box::pin(self.rewrap_some(&survey)).await {
                job.note(&ServiceError::from(why));
            }
        }
    }

    async fn rewrap_some(&self, survey: &Survey) -> Result<(), OperationError> {
        let config = self.delivery.config();
        let keys = config.signing.wrapping_keys();
        let outdated = survey.outdated(&keys);
        if outdated.is_empty() {
            return Ok(());
        }
        // A node that lacks the new key, or may return without it, could sign nothing afterward.
        let answers = self.ask_journals::<Option<u32>>(&Question::WrappingKey, &[]).await;
        if !answers.are_complete() || answers.items.iter().any(|id| id.map(KeyId).as_ref() != keys.first()) {
            return Ok(());
        }
        for record in outdated.into_iter().take(REWRAPPED_MAX) {
            let rewrap = |all: &mut DkimKeys| {
                let result = all.keys.iter_mut().try_for_each(|key| config.signing.rewrap(record, key));
                result.map_err(OperationError::Refused)
            };
            self.change_keys(record, &rewrap).await?;
        }
        Ok(())
    }
}
