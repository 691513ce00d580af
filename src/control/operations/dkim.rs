//! The service's DKIM keys: making, revoking, and activating them once DNS has their records.

use std::sync::Arc;
use std::time::Duration;

use holdfast_authentication::dkim::{key_record, publishes};
use holdfast_relay::clock;
use holdfast_relay::deliver::config::DeliveryConfig;
use holdfast_relay::dns::answer::LookupFailure;
use holdfast_relay::dns::current::Zone;
use holdfast_relay::signing::Signing;
use holdfast_relay::sync::lock;
use holdfast_relay::tenancy::dkim_keys::{DkimKey, DkimKeys, KEYS_MAX, KeyState, RETIRED_S};
use holdfast_relay::tenancy::{Timestamp, encode_new};
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::error::OperationError;
use super::records::{RecordChange, RecordWrite};

/// Pause between looks for a pending key's record.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Attempts at a change that others keep overtaking.
const ATTEMPTS_MAX: usize = 5;

/// The service's keys, as operators see them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceKeys {
    /// The signing domain.
    pub domain: String,
    /// The keys, oldest first.
    pub keys: Vec<ServiceKey>,
    /// The reason why the answering node does not sign.
    pub why_unsigned: Option<String>,
}

/// One key, without its private half.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceKey {
    /// The selector.
    pub selector: String,
    /// The state.
    pub state: KeyState,
    /// The time at which it entered that state.
    pub since: Timestamp,
    /// The time at which a pending key begins to sign, or a retired key's record may go.
    pub until: Option<Timestamp>,
    /// The name of its TXT record.
    pub name: String,
    /// The text of that record.
    pub value: String,
    /// True if DNS has the record now; null if DNS gave no answer.
    pub published: Option<bool>,
}

fn signing_of(config: &DeliveryConfig) -> Result<&Signing, OperationError> {
    let remedy = "set `domain` and `key_file` in [authentication] on every node, and reload";
    config
        .signing
        .as_ref()
        .ok_or_else(|| OperationError::Refused(format!("this node signs nothing: {remedy}")))
}

async fn is_published(zone: &Zone<'_>, domain: &str, key: &DkimKey) -> Option<bool> {
    match zone.texts(&key.record_name(domain)).await {
        // Verifiers choose freely among several records (RFC 6376 §3.6.2.2).
        Ok(texts) => Some(matches!(&texts[..], [only] if publishes(only.as_bytes(), &key.public_key))),
        Err(LookupFailure::Failed(_)) => None,
        Err(LookupFailure::NoName | LookupFailure::NoRecords) => Some(false),
    }
}

impl Operations {
    /// Lists the keys, and looks up their records.
    ///
    /// # Errors
    /// If this node has no `[authentication] key_file`.
    pub async fn service_keys(&self) -> Result<ServiceKeys, OperationError> {
        let config = self.delivery.config();
        let signing = signing_of(&config)?;
        let (keys, domain) = (signing.keys(&lock(&self.queue)), &signing.domain);
        let zone = self.own_zone(&config, domain).await;
        let describe = async |key: &DkimKey| ServiceKey {
            selector: key.selector.clone(),
            state: key.state,
            since: key.since,
            until: if key.state == KeyState::Retired {
                Some(key.since.plus(RETIRED_S))
            } else {
                key.succeeds_at()
            },
            name: key.record_name(domain),
            value: key_record(&key.public_key),
            published: is_published(&zone, domain, key).await,
        };
        let keys = keys.map_err(OperationError::Unavailable)?.keys;
        let keys = futures_util::future::join_all(Vec::from_iter(keys.iter().map(&describe))).await;
        Ok(ServiceKeys { domain: domain.clone(), keys, why_unsigned: signing.active(&self.queue).err() })
    }

    /// Adds a pending key, unless one is pending already. A repeated request therefore adds none.
    ///
    /// # Errors
    /// If there are too many keys, or as [`Operations::commit_records`].
    pub async fn new_service_key(&self) -> Result<ServiceKeys, OperationError> {
        let config = self.delivery.config();
        signing_of(&config)?;
        let generate = move || signing_of(&config)?.generate().map_err(OperationError::Unavailable);
        let key = tokio::task::spawn_blocking(generate).await.map_err(|_| OperationError::Cancelled)??;
        self.change_service_keys(&|keys| {
            if keys.find(KeyState::Pending).is_some() {
                return Ok(());
            }
            if keys.keys.len() >= KEYS_MAX {
                let oldest =
                    keys.keys.iter().position(|key| key.state == KeyState::Revoked).ok_or_else(|| {
                        OperationError::Refused(format!(
                            "the limit is {KEYS_MAX} keys: revoke a retired one first"
                        ))
                    })?;
                keys.keys.remove(oldest);
            }
            keys.keys.push(key.clone());
            Ok(())
        })
        .await?;
        self.service_keys().await
    }

    /// Ends all use of a key at once.
    ///
    /// # Errors
    /// If there is no such key, or as [`Operations::commit_records`].
    pub async fn revoke_service_key(&self, selector: &str) -> Result<ServiceKeys, OperationError> {
        let missing =
            || OperationError::NotFound("no key has that selector; `holdfast dkim show` lists them".into());
        self.change_service_keys(&|keys| {
            keys.revoke(selector, clock::wall().into()).then_some(()).ok_or_else(missing)
        })
        .await?;
        self.service_keys().await
    }

    /// Looks for the pending key's record, and forgets old keys, while this node leads. Never ends.
    pub async fn watch_service_keys(self: Arc<Self>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let may_change = self.cluster.leading().is_some() && !lock(&self.queue).is_replica();
            if may_change && let Err(why) = Box::pin(self.advance_service_keys()).await {
                tracing::debug!("the DKIM keys stay as they are: {why}");
            }
        }
    }

    async fn advance_service_keys(&self) -> Result<(), OperationError> {
        let config = self.delivery.config();
        let Some(signing) = &config.signing else { return Ok(()) };
        let known = signing.keys(&lock(&self.queue)).map_err(OperationError::Unavailable)?;
        let mut found = None;
        if let Some(key) = known.find(KeyState::Pending) {
            let zone = self.own_zone(&config, &signing.domain).await;
            found = Some(&key.selector).zip(is_published(&zone, &signing.domain, key).await);
        }
        let advance = |keys: &mut DkimKeys| {
            let now = clock::wall().into();
            found.into_iter().for_each(|(selector, is_found)| keys.note_record(selector, is_found, now));
            keys.forget_old(now);
            Ok(())
        };
        let mut next = known.clone();
        advance(&mut next)?;
        if next == known { Ok(()) } else { self.change_service_keys(&advance).await }
    }

    async fn own_zone<'a>(&self, config: &'a DeliveryConfig, domain: &str) -> Zone<'a> {
        let guard = Box::pin(self.delivery.guard()).await;
        Zone::find(config.resolver.dns_and_tls().0, domain, &|address| guard.check_address(address).is_ok())
            .await
    }

    async fn change_service_keys(
        &self,
        change: &(dyn Fn(&mut DkimKeys) -> Result<(), OperationError> + Sync),
    ) -> Result<(), OperationError> {
        let config = self.delivery.config();
        let signing = signing_of(&config)?;
        let key = DkimKeys::of_service(&signing.domain).as_str().to_string();
        let mut result = Ok(());
        for _ in 0..ATTEMPTS_MAX {
            self.read_barrier().await?;
            let (keys, version) = {
                let queue = lock(&self.queue);
                (signing.keys(&queue), queue.records().version(&key))
            };
            let mut keys = keys.map_err(OperationError::Unavailable)?;
            change(&mut keys)?;
            let writes = vec![RecordWrite { key: key.clone(), value: Some(encode_new(&keys)), ttl_ms: None }];
            let seen = vec![(key.clone(), version)];
            result =
                self.commit_records(RecordChange { seen, writes, ..RecordChange::default() }).await.map(drop);
            if !matches!(result, Err(OperationError::Conflict(_))) {
                break;
            }
        }
        result
    }
}
