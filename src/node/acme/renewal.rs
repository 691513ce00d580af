//! Keeps one certificate current: decides when it is due, chooses its key, and orders it.
//!
//! A renewal keeps the key, so TLSA records and pins stay valid. The first order, and the first
//! after `[smtp]` got another key, choose one:
//!
//! | `[smtp] tls_key` | the certificate is for |
//! | --- | --- |
//! | is not the peers' key | that key |
//! | is the peers' key, and the operator has published TLSA records | that key, which they name |
//! | is the peers' key otherwise | a new key |
//!
//! The certificate for RSA always gets a new key. The former certificate is served until then.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_base::clock;
use holdfast_base::dns::Dns;
use holdfast_base::tls::certificate::date;
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::{Validity, X509};
use holdfast_relay::deliver::host::resolve::published;
use rcgen::{KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use tokio::time::timeout;

use super::order::{self, Cost};
use super::rehearsal;
use super::schedule::{Schedule, renewal_time};
use super::settings::Settings;
use super::stored::Stored;

/// Pause after a rehearsal that has failed.
const REHEARSAL_PAUSE: Duration = Duration::from_secs(10);
/// Time after which a node orders although its rehearsals fail, because the world may see its names otherwise.
const REHEARSAL_PATIENCE: Duration = Duration::from_secs(3600);
const ORDER_TIMEOUT: Duration = Duration::from_mins(8);
/// Shortest and longest pause between two questions about the time of renewal.
const ADVICE_PAUSES: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(6));
/// Longest random delay of an order, which keeps nodes that start together apart.
const SPREAD_MS: u32 = 3000;
/// Most characters of a failure in the node's status.
const FAILURE_CHARS_MAX: usize = 400;

/// The place of a certificate in [`Settings::stored`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    Default,
    Rsa,
}

/// The authority's last word on when to renew a certificate.
struct Advice {
    leaf: X509,
    window: Option<[i64; 2]>,
    ask_at: Instant,
}

/// The memory of the job about one certificate.
pub(super) struct Renewal {
    kind: KeyKind,
    /// Read from its file at the first use.
    schedule: Option<Schedule>,
    advice: Option<Advice>,
    /// The reason why rehearsals fail, their beginning, and the time of the next.
    obstacle: Option<(String, Instant, Instant)>,
    spread: u32,
}

/// True if the operator's own TLSA records may name the present key.
async fn has_own_tlsa(settings: &Settings) -> anyhow::Result<bool> {
    for name in settings.origin.names.iter().filter(|_| !settings.publishes_tlsa) {
        let name = format!("_25._tcp.{name}.");
        if !published(&settings.dns, &name).await.with_context(|| format!("looking up {name}"))?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Renewal {
    pub(super) fn new(kind: KeyKind) -> Renewal {
        Renewal { kind, schedule: None, advice: None, obstacle: None, spread: clock::random() }
    }

    fn stored<'a>(&self, settings: &'a Settings) -> &'a Stored {
        &settings.stored[self.kind as usize]
    }

    fn is_due(&self, settings: &Settings) -> bool {
        let [main, _] = &settings.stored;
        // The second certificate waits for the first, and is needless if that is for RSA.
        let is_wanted = self.kind == KeyKind::Default
            || main.served.is_some()
                && main.key.as_ref().is_some_and(|key| !key.is_compatible(&PKCS_RSA_SHA256));
        let Stored { served: Some(leaf), key: Some(_), .. } = self.stored(settings) else { return is_wanted };
        let window = self.advice.as_ref().filter(|it| it.leaf == *leaf).and_then(|it| it.window);
        renewal_time(leaf.validity(), window, self.spread) <= clock::unix_s() as i64
    }

    /// Does what is due. Returns true if it has written the certificate's file.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub(super) async fn advance(&mut self, settings: &Settings, is_hurried: bool) -> anyhow::Result<bool> {
        let stored = self.stored(settings);
        if let (Some(chain), Some(key)) = (&stored.chain_without_key, &stored.key) {
            return stored.replace(&settings.origin, chain, key).map(|()| true);
        }
        self.ask_for_advice(settings, is_hurried).await;
        if !self.is_due(settings) {
            self.obstacle = None;
            return Ok(false);
        }
        let file = stored.file.with_extension("json");
        let read = || pem_file::read(&file).ok().and_then(|text| serde_json::from_str(&text).ok());
        let advice = self.advice.as_ref().filter(|it| Some(&it.leaf) == stored.served.as_ref());
        let window = advice.and_then(|it| it.window);
        let schedule = self.schedule.get_or_insert_with(|| read().unwrap_or_default());
        schedule.concern(&settings.origin.directory, &settings.subject());
        if is_hurried {
            schedule.hurry();
        }
        window.into_iter().for_each(|[start, _]| schedule.note_request(start, clock::unix_s()));
        let is_rehearsed = self.obstacle.as_ref().is_some_and(|(.., next)| clock::now() < *next);
        if is_rehearsed || schedule.waits_until(clock::unix_s()).is_some() {
            return Ok(false);
        }
        tokio::time::sleep(Duration::from_millis((clock::random() % SPREAD_MS).into())).await;
        let cost = Arc::new(Cost::default());
        let Some(result) = self.order(settings, cost.clone()).await.transpose() else { return Ok(false) };
        let schedule = self.schedule.get_or_insert_default();
        note(schedule, &result, &cost);
        pem_file::replace(&file, &serde_json::json!(schedule).to_string(), 0o600)?;
        Ok(result.is_ok())
    }

    async fn ask_for_advice(&mut self, settings: &Settings, is_hurried: bool) {
        let Some(leaf) = &self.stored(settings).served else { return };
        let known = self.advice.take().filter(|it| it.leaf == *leaf);
        if known.as_ref().is_some_and(|it| clock::now() < it.ask_at && !is_hurried) {
            self.advice = known;
            return;
        }
        let (window, pause) = match order::renewal_window(settings, leaf).await {
            Ok((window, pause)) => (Some(window), pause),
            Err(why) => {
                tracing::debug!("the ACME authority names no time for the renewal: {why:#}");
                (known.and_then(|it| it.window), ADVICE_PAUSES.1)
            }
        };
        let ask_at = clock::after(pause.clamp(ADVICE_PAUSES.0, ADVICE_PAUSES.1));
        self.advice = Some(Advice { leaf: leaf.clone(), window, ask_at });
    }

    /// Orders a certificate, and stores it. Returns its dates, or `None` if the rehearsal has failed.
    async fn order(&mut self, settings: &Settings, cost: Arc<Cost>) -> anyhow::Result<Option<Validity>> {
        // A new resolver remembers no absence of a record that has been published since.
        let dns = Arc::new(Dns::new(&settings.dns)?);
        if !self.may_order(rehearsal::obstacle(settings, &dns).await) {
            return Ok(None);
        }
        let stored = self.stored(settings);
        let new;
        let key = match (&stored.key, self.kind) {
            (Some(key), _) => key,
            (None, KeyKind::Default) if !settings.is_peer_key || has_own_tlsa(settings).await? => {
                settings.smtp_key.as_ref().context("[smtp] tls_key is of a kind that ACME cannot use")?
            }
            (None, KeyKind::Default) => {
                new = KeyPair::generate()?;
                &new
            }
            (None, KeyKind::Rsa) => {
                new = holdfast_cluster::blocking(|| {
                    KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072)
                })
                .await??;
                &new
            }
        };
        let ordered = Box::pin(order::certificate(settings, key, stored.served.as_ref(), dns, cost));
        let chain = timeout(ORDER_TIMEOUT, ordered).await.context("the authority took too long")??;
        stored.replace(&settings.origin, &chain, key)?;
        Ok(Some(chain[0].validity()))
    }

    /// Notes the result of a rehearsal, and decides whether the order follows.
    fn may_order(&mut self, obstacle: Option<String>) -> bool {
        let known = self.obstacle.take();
        let now = clock::now();
        let Some(why) = obstacle else { return true };
        if known.as_ref().is_none_or(|(before, ..)| *before != why) {
            tracing::warn!("no certificate is ordered yet: {why}");
        }
        let since = known.map_or(now, |(_, since, _)| since);
        self.obstacle = (now < since + REHEARSAL_PATIENCE).then_some((why, since, now + REHEARSAL_PAUSE));
        self.obstacle.is_none()
    }

    /// Words why a certificate that is due has not arrived.
    pub(super) fn failure(&self, settings: &Settings) -> Option<String> {
        let schedule = self.schedule.as_ref().filter(|_| self.is_due(settings))?;
        let next =
            schedule.waits_until(clock::unix_s()).map(|at| format!("; next try at {}", date(at as i64)));
        let of_order = schedule.failure.clone().map(|why| why + next.as_deref().unwrap_or_default());
        let why = self.obstacle.as_ref().map(|(why, ..)| why.clone()).or(of_order)?;
        Some(if self.kind == KeyKind::Rsa { format!("{why} (the one for RSA)") } else { why })
    }
}

/// Logs the result of an order, and sets the pause before the next.
fn note(schedule: &mut Schedule, result: &anyhow::Result<Validity>, cost: &Cost) {
    match result {
        Ok(Validity { from, until }) => {
            tracing::info!("a certificate from ACME has arrived, valid until {}", date(*until));
            schedule.note_success(clock::unix_s(), until.abs_diff(*from));
        }
        Err(why) => {
            let printable = |c: char| if c.is_control() { ' ' } else { c };
            let why = String::from_iter(format!("{why:#}").chars().take(FAILURE_CHARS_MAX).map(printable));
            tracing::warn!("no certificate from ACME: {why}");
            let is_counted = cost.is_counted.load(Ordering::Relaxed);
            schedule.note_failure(
                clock::unix_s(),
                why,
                is_counted,
                cost.retry_after_s.load(Ordering::Relaxed),
            );
        }
    }
}
