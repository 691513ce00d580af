//! The DKIM keys of the operator's own domains, which sign the mail of clients that may relay.
//!
//! They pass through the same states as the service's keys: a key signs once DNS has its record.
//! If that record goes, the key signs on, and every node reports a problem.

use std::collections::BTreeMap;
use std::sync::Arc;

use data_encoding::BASE64;
use futures_util::future::join_all;
use holdfast_authentication::dkim::{Signer, SigningKey};
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::config::host::ascii_name;
use holdfast_base::sync::lock;
use holdfast_relay::signing::read_keys;
use holdfast_tenancy::ServiceError;
use holdfast_tenancy::dkim_keys::{DkimKeys, KeyState, OPERATOR_DOMAINS_MAX};

use super::context::Operations;
use super::dkim::{KeyReport, POLL_INTERVAL, ServiceKeys, revoke};
use super::error::OperationError;

/// Domains that are looked up at once.
const LOOKUPS_MAX: usize = 16;
/// The keys whose records are watched.
const WATCHED: [KeyState; 2] = [KeyState::Active, KeyState::Pending];
/// Longest pause between looks for a record that is missing. It grows with the time since the last change.
const MISSING_PAUSE_MAX_S: u64 = 60;
/// The same while nothing is missing.
const IDLE_PAUSE_MAX_S: u64 = 600;
/// Longest domain, so that a selector and `_domainkey` fit before it in a DNS name.
const DOMAIN_BYTES_MAX: usize = 200;

/// Returns a domain as its keys are stored.
///
/// # Errors
/// If it is no domain that can sign.
pub fn domain_name(typed: &str) -> Result<String, OperationError> {
    let name = ascii_name(typed.trim().trim_start_matches('@'));
    let is_fit = |name: &String| {
        name.contains('.') && name.len() <= DOMAIN_BYTES_MAX && name.parse::<std::net::IpAddr>().is_err()
    };
    name.filter(is_fit).ok_or_else(|| {
        OperationError::Invalid(format!(
            "--domain {}: name the domain in From, such as example.org",
            typed.escape_debug()
        ))
    })
}

impl Operations {
    /// Lists the keys of `domain`, or of each domain that has any, and looks up their records.
    ///
    /// # Errors
    /// If a newer version has written them.
    pub async fn domain_keys(&self, domain: Option<&str>) -> Result<Vec<ServiceKeys>, OperationError> {
        let names = match domain {
            Some(domain) => vec![domain_name(domain)?],
            None => DkimKeys::operator_domains(&lock(&self.queue)).map(|(name, _)| name.into()).collect(),
        };
        let mut all = Vec::new();
        for names in names.chunks(LOOKUPS_MAX) {
            all.extend(join_all(names.iter().map(|name| self.report_domain(name))).await);
        }
        all.into_iter().collect()
    }

    async fn report_domain(&self, domain: &str) -> Result<ServiceKeys, OperationError> {
        let config = self.delivery.config();
        let keys = self.read_domain(domain)?;
        let why_unsigned = match (keys.find(KeyState::Active), keys.find(KeyState::Pending)) {
            (Some(_), _) => config.signing.why_locked(&lock(&self.queue)),
            (None, Some(_)) => {
                Some(format!("DNS lacks the record that `holdfast dkim show --domain {domain}` prints"))
            }
            (None, None) => Some(format!("it has no DKIM key; run `holdfast dkim new --domain {domain}`")),
        };
        let zone = self.own_zone(&config, domain).await;
        let keys = KeyReport::of_all(&zone, domain, &keys).await;
        Ok(ServiceKeys { domain: domain.into(), keys, why_unsigned })
    }

    fn read_domain(&self, domain: &str) -> Result<DkimKeys, OperationError> {
        read_keys(&lock(&self.queue), &DkimKeys::of_operator(domain)).map_err(OperationError::Unavailable)
    }

    /// Adds a pending key for `domain`, unless one is pending already.
    ///
    /// # Errors
    /// If there is no wrapping key or no room, or as [`Operations::commit_records`].
    pub async fn new_domain_key(&self, domain: &str) -> Result<ServiceKeys, OperationError> {
        let domain = &self.domain_for_new_key(domain)?;
        let record = DkimKeys::of_operator(domain);
        let key = self.generate_key(record.clone()).await?;
        self.change_keys(&record, &|keys| keys.add(key.clone()).map_err(OperationError::Refused)).await?;
        self.report_domain(domain).await
    }

    /// Adds a key that is given as PKCS #8 in base64. If DNS has its record, a first key signs at once.
    ///
    /// # Errors
    /// If the key or the selector is unfit or taken, or as [`Operations::new_domain_key`].
    pub async fn import_domain_key(
        &self,
        domain: &str,
        selector: &str,
        pkcs8: &str,
    ) -> Result<ServiceKeys, OperationError> {
        let domain = &self.domain_for_new_key(domain)?;
        let record = DkimKeys::of_operator(domain);
        let der = BASE64.decode(pkcs8.as_bytes()).unwrap_or_default();
        let key =
            SigningKey::from_pkcs8(&der).map_err(|why| OperationError::Invalid(format!("--key: {why}")))?;
        if (Signer { key: &key, domain, selector }).check_name().is_err() || selector.contains("_domainkey") {
            let remedy = "name only what stands before ._domainkey in the record's name, such as mail";
            return Err(OperationError::Invalid(format!("--selector {}: {remedy}", selector.escape_debug())));
        }
        let key = self.delivery.config().signing.wrap(&record, selector.to_ascii_lowercase(), &key);
        let key = key.map_err(OperationError::Unavailable)?;
        self.change_keys(&record, &|keys| keys.import(key.clone()).map_err(OperationError::Refused)).await?;
        self.advance_keys(&record, domain, &self.read_domain(domain)?, &WATCHED).await?;
        self.report_domain(domain).await
    }

    /// Ends all use of a key of `domain` at once.
    ///
    /// # Errors
    /// If there is no such key, or as [`Operations::commit_records`].
    pub async fn revoke_domain_key(
        &self,
        domain: &str,
        selector: &str,
    ) -> Result<ServiceKeys, OperationError> {
        let domain = &domain_name(domain)?;
        let selector = &selector.to_ascii_lowercase();
        self.change_keys(&DkimKeys::of_operator(domain), &|keys| revoke(keys, selector)).await?;
        self.report_domain(domain).await
    }

    fn domain_for_new_key(&self, typed: &str) -> Result<String, OperationError> {
        let domain = domain_name(typed)?;
        if !self.delivery.config().signing.has_keyring() {
            return Err(OperationError::Refused(
                "DKIM keys are stored encrypted, and this node has no key for that. Write the output of \
                 `openssl rand -hex 32` to one file, copy it to every node, name it as key_file in \
                 [authentication], and reload"
                    .into(),
            ));
        }
        let others =
            DkimKeys::operator_domains(&lock(&self.queue)).filter(|(name, _)| *name != domain).count();
        if others >= OPERATOR_DOMAINS_MAX {
            return Err(OperationError::Refused(format!(
                "the limit is {OPERATOR_DOMAINS_MAX} domains with keys; a domain's key also signs for its subdomains"
            )));
        }
        Ok(domain)
    }

    /// Looks for the keys' records, and forgets old keys, while this node leads. Never ends.
    pub(crate) async fn watch_domain_keys(self: Arc<Self>, job: BackgroundJob) {
        // The time of each domain's next look, by its name and the log index of its last change.
        let mut schedule = BTreeMap::<(String, u64), u64>::new();
        loop {
            job.rest(POLL_INTERVAL).await;
            if !job.leads() {
                continue;
            }
            schedule = DkimKeys::operator_domains(&lock(&self.queue))
                .map(|(name, changed)| (name.to_string(), changed))
                .map(|domain| (domain.clone(), schedule.get(&domain).copied().unwrap_or(0)))
                .collect();
            let now_s = clock::unix_s();
            let mut due = Vec::from_iter(schedule.iter_mut().filter(|(_, due_s)| **due_s <= now_s));
            due.sort_by_key(|(_, due_s)| **due_s);
            due.truncate(LOOKUPS_MAX);
            let pauses = join_all(due.iter().map(|((name, _), _)| self.advance_domain(name))).await;
            for ((_, due_s), pause_s) in due.into_iter().zip(pauses) {
                let pause_s = pause_s.map_err(|why| job.note(&ServiceError::from(why)));
                *due_s = now_s + pause_s.unwrap_or(MISSING_PAUSE_MAX_S);
            }
        }
    }

    /// Advances the keys of `domain`, and returns the seconds until the next look.
    async fn advance_domain(&self, domain: &str) -> Result<u64, OperationError> {
        let known = self.read_domain(domain)?;
        self.advance_keys(&DkimKeys::of_operator(domain), domain, &known, &WATCHED).await?;
        let changed_at = known.keys.iter().map(|key| key.missing_since.unwrap_or(key.since)).max();
        let age_s = clock::unix_s().saturating_sub(changed_at.unwrap_or_default().0);
        let is_missing = known.find(KeyState::Pending).is_some() || known.unpublished().is_some();
        Ok((age_s / 60).min(if is_missing { MISSING_PAUSE_MAX_S } else { IDLE_PAUSE_MAX_S }))
    }
}
