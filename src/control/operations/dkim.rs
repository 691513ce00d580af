//! The service's DKIM keys: making, revoking, and activating them once DNS has their records.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use holdfast_authentication::dkim::{key_record, publishes};
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::config::secret_file;
use holdfast_base::dns::answer::LookupFailure;
use holdfast_base::dns::current::Zone;
use holdfast_base::sync::lock;
use holdfast_relay::deliver::config::DeliveryConfig;
use holdfast_relay::signing::{Signing, read_keys};
use holdfast_tenancy::ServiceError;
use holdfast_tenancy::dkim_keys::{DkimKey, DkimKeys, KeyState, RETIRED_S};
use holdfast_tenancy::{Key, Timestamp, encode_new};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::error::OperationError;
use super::records::{RecordChange, RecordWrite};

/// Pause between looks for a pending key's record.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Longest string of a TXT record (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;
/// Attempts at a change that others keep overtaking.
const ATTEMPTS_MAX: usize = 5;

/// The service's keys, as operators see them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceKeys {
    /// The signing domain.
    pub domain: String,
    /// The keys, oldest first.
    pub keys: Vec<KeyReport>,
    /// The reason why the answering node does not sign.
    pub why_unsigned: Option<String>,
}

/// One key, without its private half.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DkimKey")]
pub struct KeyReport {
    /// The selector.
    pub selector: String,
    /// The state.
    pub state: KeyState,
    /// The time at which it entered that state.
    pub since: Timestamp,
    /// The time at which a pending key begins to sign, an active one without a record lapses, or a
    /// retired key's record may go.
    pub until: Option<Timestamp>,
    /// The name of its TXT record.
    pub name: String,
    /// The text of that record.
    pub value: String,
    /// True if DNS has the record now; null if DNS gave no answer.
    pub published: Option<bool>,
    /// True if its name has another text, or several.
    #[serde(default)]
    pub differs: bool,
}

impl KeyReport {
    /// Describes a key of `domain`.
    pub(crate) fn of(key: &DkimKey, domain: &str, published: Option<bool>) -> KeyReport {
        KeyReport {
            selector: key.selector.clone(),
            state: key.state,
            since: key.since,
            until: match key.state {
                KeyState::Pending => key.succeeds_at(),
                KeyState::Active => key.lapses_at(),
                KeyState::Retired => Some(key.since.plus(RETIRED_S)),
                KeyState::Revoked => None,
            },
            name: key.record_name(domain),
            value: key_record(&key.public_key),
            published,
            differs: false,
        }
    }

    /// Describes all keys of `domain`, and looks up their records.
    pub(crate) async fn of_all(zone: &Zone<'_>, domain: &str, keys: &DkimKeys) -> Vec<KeyReport> {
        let lookups = Vec::from_iter(keys.keys.iter().map(|key| look_up(zone, domain, key)));
        futures_util::future::join_all(lookups).await
    }

    /// Returns its record as a line of a zone file, in strings that DNS can carry.
    pub fn zone_line(&self) -> String {
        let strings = self.value.as_bytes().chunks(STRING_BYTES_MAX).map(String::from_utf8_lossy);
        format!("{}. IN TXT \"{}\"", self.name, Vec::from_iter(strings).join("\" \""))
    }
}

fn signing_of(config: &DeliveryConfig) -> Result<&Signing, OperationError> {
    let remedy = "for the key of your applications' mail, add --domain NAME. For Holdfast's own, set \
                  `domain` and `key_file` in [authentication] on every node, and reload";
    let signing = Some(&config.signing).filter(|signing| signing.signs_own_mail());
    signing.ok_or_else(|| OperationError::Refused(format!("this node does not sign its own mail: {remedy}")))
}

/// Describes `key` with the state of its record.
async fn look_up(zone: &Zone<'_>, domain: &str, key: &DkimKey) -> KeyReport {
    let found = zone.texts(&key.record_name(domain)).await;
    let published = match &found {
        // Verifiers choose freely among several records (RFC 6376 §3.6.2.2).
        Ok(texts) => Some(matches!(&texts[..], [only] if publishes(only.as_bytes(), &key.public_key))),
        Err(LookupFailure::Failed(_)) => None,
        Err(LookupFailure::NoName | LookupFailure::NoRecords) => Some(false),
    };
    let differs = published == Some(false) && found.is_ok_and(|texts| !texts.is_empty());
    KeyReport { differs, ..KeyReport::of(key, domain, published) }
}

/// Ends all use of the key `selector`.
pub(super) fn revoke(keys: &mut DkimKeys, selector: &str) -> Result<(), OperationError> {
    let missing =
        || OperationError::NotFound("no key has that selector; `holdfast dkim show` lists them".into());
    keys.revoke(selector, clock::wall().into()).ok_or_else(missing)
}

/// An edit of a domain's keys. It may run several times.
type KeysChange<'a> = &'a (dyn Fn(&mut DkimKeys) -> Result<(), OperationError> + Sync);

impl Operations {
    /// Lists the keys, and looks up their records.
    ///
    /// # Errors
    /// If this node has no `[authentication] key_file`.
    pub async fn service_keys(&self) -> Result<ServiceKeys, OperationError> {
        let config = self.delivery.config();
        let signing = signing_of(&config)?;
        let domain = &signing.domain;
        let keys = read_keys(&lock(&self.queue), &DkimKeys::of_service(domain));
        let zone = self.own_zone(&config, domain).await;
        let keys = KeyReport::of_all(&zone, domain, &keys.map_err(OperationError::Unavailable)?).await;
        Ok(ServiceKeys { domain: domain.clone(), keys, why_unsigned: signing.active(&self.queue).err() })
    }

    /// Adds a pending key, unless one is pending already. A repeated request therefore adds none.
    ///
    /// # Errors
    /// If there are too many keys, or as [`Operations::commit_records`].
    pub async fn new_service_key(&self) -> Result<ServiceKeys, OperationError> {
        let config = self.delivery.config();
        let key = self.generate_key(DkimKeys::of_service(&signing_of(&config)?.domain)).await?;
        self.change_service_keys(&|keys| keys.add(key.clone()).map_err(OperationError::Refused)).await?;
        self.service_keys().await
    }

    /// Makes a pending key for the record `owner`, on a thread of its own.
    pub(crate) async fn generate_key(&self, owner: Key<DkimKeys>) -> Result<DkimKey, OperationError> {
        let config = self.delivery.config();
        let generate = move || config.signing.generate(&owner).map_err(OperationError::Unavailable);
        tokio::task::spawn_blocking(generate).await.map_err(|_| OperationError::Cancelled)?
    }

    /// Ends all use of a key at once.
    ///
    /// # Errors
    /// If there is no such key, or as [`Operations::commit_records`].
    pub async fn revoke_service_key(&self, selector: &str) -> Result<ServiceKeys, OperationError> {
        self.change_service_keys(&|keys| revoke(keys, selector)).await?;
        self.service_keys().await
    }

    /// Looks for the pending key's record, and forgets old keys, while this node leads. Never ends.
    pub(crate) async fn watch_service_keys(self: Arc<Self>, job: BackgroundJob) {
        loop {
            job.rest(POLL_INTERVAL).await;
            if job.leads()
                && let Err(why) = Box::pin(self.advance_service_keys(&job)).await
            {
                tracing::debug!("the DKIM keys stay as they are: {why}");
                job.note(&ServiceError::from(why));
            }
        }
    }

    async fn advance_service_keys(&self, job: &BackgroundJob) -> Result<(), OperationError> {
        let config = self.delivery.config();
        let Ok(signing) = signing_of(&config) else { return Ok(()) };
        let record = DkimKeys::of_service(&signing.domain);
        let known = read_keys(&lock(&self.queue), &record);
        let known =
            known.inspect_err(|unreadable| job.fail(unreadable)).map_err(OperationError::Unavailable)?;
        if known.keys.is_empty() {
            return self.take_first_key(signing, job).await;
        }
        self.advance_keys(&record, &signing.domain, &known, &[KeyState::Pending]).await
    }

    /// Looks for the records of the `known` keys that are in `states`, and forgets old keys.
    pub(super) async fn advance_keys(
        &self,
        record: &Key<DkimKeys>,
        domain: &str,
        known: &DkimKeys,
        states: &[KeyState],
    ) -> Result<(), OperationError> {
        let mut found = Vec::new();
        for key in states.iter().filter_map(|state| known.find(*state)) {
            let config = self.delivery.config();
            let zone = self.own_zone(&config, domain).await;
            found.extend(Some(&key.selector).zip(look_up(&zone, domain, key).await.published));
        }
        let advance = |keys: &mut DkimKeys| {
            let now = clock::wall().into();
            found.iter().for_each(|(selector, is_found)| keys.note_record(selector, *is_found, now));
            keys.forget_old(now);
            Ok(())
        };
        let mut next = known.clone();
        advance(&mut next)?;
        if next == *known { Ok(()) } else { self.change_keys(record, &advance).await }
    }

    /// Adds the key in `[authentication] first_key_file`, if the service has never had one.
    async fn take_first_key(&self, signing: &Signing, job: &BackgroundJob) -> Result<(), OperationError> {
        let file = self.facts.get().config.as_ref().map(|it| it.authentication.first_key_file.clone());
        let record = DkimKeys::of_service(&signing.domain);
        let is_new = || lock(&self.queue).records().get(record.as_str()).is_none();
        // A cluster that awaits its fleet or a restore gets its keys from there.
        let is_wanted = is_new() && self.readiness.intake.why_not().is_none();
        let Some(file) = file.filter(|file| is_wanted && !file.as_os_str().is_empty()) else { return Ok(()) };
        let read = || {
            let text = secret_file::read("[authentication] first_key_file", &file)?;
            serde_json::from_str::<DkimKey>(&text).with_context(|| format!("{} is no key", file.display()))
        };
        let key = read().map_err(|why| format!("{why:#}")).inspect_err(|why| job.fail(why));
        let key = DkimKey { since: clock::wall().into(), ..key.map_err(OperationError::Unavailable)? };
        self.change_service_keys(&|keys| {
            if is_new() { keys.add(key.clone()).map_err(OperationError::Refused) } else { Ok(()) }
        })
        .await
    }

    pub(super) async fn own_zone<'a>(&self, config: &'a DeliveryConfig, domain: &str) -> Zone<'a> {
        let guard = Box::pin(self.delivery.guard()).await;
        Zone::find(config.resolver.dns_and_tls().0, domain, &|address| guard.check_address(address).is_ok())
            .await
    }

    async fn change_service_keys(&self, change: KeysChange<'_>) -> Result<(), OperationError> {
        let record = DkimKeys::of_service(&signing_of(&self.delivery.config())?.domain);
        self.change_keys(&record, change).await
    }

    /// Commits `change` of the keys in `record`.
    pub(super) async fn change_keys(
        &self,
        record: &Key<DkimKeys>,
        change: KeysChange<'_>,
    ) -> Result<(), OperationError> {
        let key = record.as_str().to_string();
        let mut result = Ok(());
        for _ in 0..ATTEMPTS_MAX {
            self.read_barrier().await?;
            let (keys, version) = {
                let queue = lock(&self.queue);
                (read_keys(&queue, record), queue.records().version(&key))
            };
            let mut keys = keys.map_err(OperationError::Unavailable)?;
            change(&mut keys)?;
            // The service's empty record shows that it has had its first key.
            let is_needed = !keys.keys.is_empty()
                || *record == DkimKeys::of_service(&self.delivery.config().signing.domain);
            let value = is_needed.then(|| encode_new(&keys));
            let writes = vec![RecordWrite { key: key.clone(), value, ttl_ms: None }];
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
