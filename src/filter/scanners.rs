//! This node's scanners: their health, and one message's scans within one time limit.
//!
//! | a scanner | its part of the result |
//! | --- | --- |
//! | failed its last probe | away, without a try |
//! | is silent for 15 s, talks nonsense, or takes no connection | away |
//! | breaks off | tried once more |
//! | breaks off twice, and passes a probe | the message is unscannable |
//! | had less than its time, because the scan waited for a slot | none: the node is busy |
//!
//! A scanner that has not answered since the node's start is starting. Filtered mail waits for it.
//! Probes run only while some domain is filtered, so the scanners of a pass-through get no byte.
//!
//! A probe is a standard sample, sent every 10 s. While it fails, waiting domains get 451 4.7.1 at
//! RCPT, and the mail of the others is marked at once. A starting scanner defers even the mail of
//! domains with `if_away = pass`, for ten minutes at most. A busy node defers it too, and never
//! marks it. Under `pass`, the other scanner can still have a message quarantined or refused.
//! Programs then pass while rspamd is away, unless the domain has `banned_extensions`.
//!
//! One failed probe, or three failed scans, fail `status --check`. If that holds on every node, the
//! domain's page in the panel says so. `/ready` stays ready, or unfiltered mail would stop too. A
//! node without `[filter] full` uses `local` instead.
//!
//! Two faults go unnoticed: a scanner that detects the sample but calls all else clean, and a clamd
//! without the official signatures that detects nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use holdfast_base::background::{Background, BackgroundJob, RunsOn};
use holdfast_base::clock;
use holdfast_base::config::filter::{FilterSection, Scanner};
use holdfast_base::config::network::Network;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::options::{IfAway, Profile};
use holdfast_core::queue::quarantine::protection::BannedExtensions;
use holdfast_core::text::short_duration;
use holdfast_storage::encryption::Keyring;
use serde::{Deserialize, Serialize};
use tokio::time::{timeout, timeout_at};

use super::clamd::Signatures;
use super::judge::{Answer, Scans};
use super::model::weights::Model;
use super::own_checks::{OwnChecks, Wanted};
use super::rspamd::RULES_ON_FILES;
use super::slots::Slots;
use super::source::{ScanError, Source};
use super::traps::Traps;
use super::{clamd, encrypted, rspamd};

/// Time for all scans of a message, the wait for a slot included.
const SCAN_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait for a slot after which a timeout is still the scanner's fault.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// Time for a probe. No less than a scan has, or load alone would make a scanner count as away.
pub const PROBE_TIMEOUT: Duration = SCAN_TIMEOUT;
/// Time from the node's start in which a scanner may still be loading its rules after a reboot.
const START_TIME: Duration = Duration::from_mins(10);
/// Pause between the probes of a scanner that has failed, and of one that works.
const PROBE_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];
/// Failed scans in a row from which a scanner is a problem, although it passes its probes.
const FAILURES_SHOWN_FROM: u32 = 3;
/// Good probes without any scan after which a scanner that failed on mail is given mail again.
const TRIAL_AFTER_PROBES: u32 = 60;
/// The rules of `holdfast.lua` for RAR, and for the archives that no clamd opens.
const RAR_RULE: &str = "HOLDFAST_RAR";
const RARE_ARCHIVE_RULE: &str = "HOLDFAST_RARE_ARCHIVE";
/// The rule of `holdfast.lua` for a mirrored list that is over three days old, or unreadable.
const OLD_LISTS_RULE: &str = "HOLDFAST_OLD_LISTS";
/// Age of the virus signatures from which they are a problem. New ones are published daily.
pub const SIGNATURES_AGE_MAX_S: u64 = 3 * 86_400;

/// What is known of a scanner. The field names are part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The reason why it failed its last probe.
    pub why_down: Option<String>,
    /// Scans of mail that have failed in a row.
    pub failures: u32,
    /// The reason for the last of them.
    pub last_failure: Option<String>,
    /// Good probes since then.
    pub probes_since: u32,
    /// The time at which clamd's official signatures were published.
    pub signatures_unix_s: Option<u64>,
    /// True if clamd looks into RAR archives.
    pub opens_rar: bool,
    /// True if rspamd scored the last message with a mirrored list that is out of date.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_old_lists: bool,
}

impl Health {
    /// Returns why mail gets no result from it.
    pub fn fault(&self) -> Option<&str> {
        self.why_down
            .as_deref()
            .or(self.last_failure.as_deref().filter(|_| self.failures >= FAILURES_SHOWN_FROM))
    }

    /// As [`Health::fault`], but not for ever: only mail can show that failures on mail are over.
    pub fn why_avoided(&self) -> Option<&str> {
        self.fault().filter(|_| self.why_down.is_some() || self.probes_since < TRIAL_AFTER_PROBES)
    }

    /// Returns what an operator must mend.
    pub fn problem(&self, scanner: Scanner) -> Option<String> {
        if let Some(why) = self.fault() {
            return Some(format!(
                "its scanner `{}` {why}; see `systemctl status {}`",
                scanner.word(),
                scanner.unit()
            ));
        }
        if self.has_old_lists {
            return Some(
                "its mirrored lists are over 3 days old, or unreadable; see the job that fetches them".into(),
            );
        }
        let age_s = Some(clock::unix_s().saturating_sub(self.signatures_unix_s?))
            .filter(|it| *it > SIGNATURES_AGE_MAX_S)?;
        Some(format!(
            "its virus signatures are {} old; see `systemctl status clamav-freshclam`",
            short_duration(age_s)
        ))
    }
}

/// One message's order for scans.
pub struct Order<'a> {
    pub profile: Profile,
    pub domain: &'a str,
    pub client: Option<IpAddr>,
    pub facts: rspamd::Facts,
    pub source: &'a Source,
    /// The model whose points count.
    pub model: Option<Arc<Model>>,
    /// The files that the domain bans.
    pub banned: Option<BannedExtensions>,
}

/// The scanners. They outlast a reload.
#[derive(Default)]
pub struct Scanners {
    sockets: Reloadable<FilterSection>,
    /// Those that a filtered domain needs, once they have been tried.
    health: Mutex<BTreeMap<Scanner, Health>>,
    /// The time of the first [`Scanners::configure`].
    started: OnceLock<Instant>,
    /// Those that have passed a probe or scanned a message since then.
    answered: Mutex<BTreeSet<Scanner>>,
    slots: Slots,
    own_checks: OwnChecks,
    /// The writer of the traps' mail.
    pub traps: Traps,
    /// The at-rest keys, which seal the corpus.
    pub keys: Reloadable<Keyring>,
}

impl Scanners {
    /// Sets their sockets.
    pub fn configure(&self, section: &FilterSection) {
        self.started.get_or_init(clock::now);
        self.sockets.set(section.clone());
    }

    /// Returns the section of the node file that is in effect.
    pub fn section(&self) -> Arc<FilterSection> {
        self.sockets.get()
    }

    /// Returns the health of the scanners in use.
    pub fn health(&self) -> BTreeMap<Scanner, Health> {
        lock(&self.health).clone()
    }

    fn needed(&self, profile: Profile) -> [Option<Scanner>; 2] {
        let sockets = self.section();
        [sockets.scorer(profile), sockets.socket(Scanner::Clamd).map(|_| Scanner::Clamd)]
    }

    fn is_down(&self, scanner: Scanner) -> bool {
        lock(&self.health).get(&scanner).is_some_and(|health| health.why_down.is_some())
    }

    /// True if a scanner that `profile` needs is known to be down.
    pub fn is_away(&self, profile: Profile) -> bool {
        self.needed(profile).into_iter().flatten().any(|scanner| self.is_down(scanner))
    }

    /// True if mail must wait while a scanner of `profile` is away, for a domain that chose `if_away`.
    pub fn is_waited_for(&self, profile: Profile, if_away: IfAway) -> bool {
        let is_early = || self.started.get().is_some_and(|started| clock::now() < *started + START_TIME);
        let is_starting = |scanner| !lock(&self.answered).contains(&scanner);
        if_away == IfAway::Wait || is_early() && self.needed(profile).into_iter().flatten().any(is_starting)
    }

    /// True if a scanner is at fault for which some domain's mail waits.
    pub fn defers_mail(&self, queue: &Queue) -> bool {
        let health = self.health();
        let is_at_fault = |scanner: Scanner| health.get(&scanner).is_some_and(|it| it.fault().is_some());
        let lacks =
            [Profile::Local, Profile::Full].map(|it| self.needed(it).into_iter().flatten().any(is_at_fault));
        let mut filters = queue.route_summary().filters.iter();
        filters.any(|&(profile, if_away)| lacks[profile as usize] && self.is_waited_for(profile, if_away))
    }

    /// Scans a message. Returns `None` if the node is too busy, or cannot read the message.
    pub async fn scan(&self, order: Order<'_>) -> Option<Scans> {
        let began = clock::now();
        let network = order.client.map(|client| Network::around(client).cidr());
        let _slot = timeout(SCAN_TIMEOUT, self.slots.take(order.domain, network.as_deref())).await.ok()?;
        let limit = (began + SCAN_TIMEOUT, clock::now() > began + SHORT_WAIT);
        let mut detector = encrypted::Detector::default();
        for part in order.source.parts() {
            detector.update(&part.ok()?);
            tokio::task::yield_now().await;
        }
        let [scorer, antivirus] = self.needed(order.profile);
        let sockets = self.section();
        let Order { facts, source, .. } = &order;
        let sockets = &*sockets;
        let has_rar = detector.has_rar();
        let has_signed_data = detector.has_signed_data();
        let is_encrypted = detector.finish();
        let wanted = Wanted { model: order.model.clone(), banned: order.banned.clone(), is_encrypted };
        let (spam, virus, own) = tokio::join!(
            self.ask(scorer, sockets, limit, |socket| Box::pin(rspamd::scan(socket, facts, source))),
            self.ask(antivirus, sockets, limit, |socket| Box::pin(clamd::scan(socket, source))),
            timeout_at(limit.0.into(), self.own_checks.run(source, wanted)),
        );
        let mut spam = spam?;
        let virus = virus?;
        let own = own.ok()??;
        let mut learned = 0.0;
        let mut has_banned_file = !own.files.banned.is_empty();
        if let Answer::Result(scored) = &mut spam {
            if let Some(banned) = &order.banned {
                // rspamd may read a malformed message in another way, as a mail program might.
                has_banned_file |= banned.has_all_programs() && scored.has(&RULES_ON_FILES[..1]);
                scored.remove(&RULES_ON_FILES);
            }
            learned = own.points.map_or(0.0, |it| scored.add_learned(it));
            let mut all = lock(&self.health);
            if let Some(health) = scorer.and_then(|it| all.get_mut(&it)) {
                health.has_old_lists = scored.has(&[OLD_LISTS_RULE]);
            }
        }
        let has = |name: &str| matches!(&spam, Answer::Result(scored) if scored.rules.iter().any(|it| it.name == name));
        let opens_rar = lock(&self.health).get(&Scanner::Clamd).is_some_and(|it| it.opens_rar);
        let has_closed_archive =
            antivirus.is_some() && (has(RARE_ARCHIVE_RULE) || !opens_rar && (has_rar || has(RAR_RULE)));
        let has_unopened_part = has_closed_archive || has_signed_data || own.files.has_unopened;
        Some(Scans { spam, virus, is_encrypted, has_unopened_part, learned, has_banned_file })
    }

    /// Names the `banned` files of a message. Returns `None` if it cannot be read.
    pub async fn banned_files(&self, source: &Source, banned: BannedExtensions) -> Option<Vec<String>> {
        let wanted = Wanted { banned: Some(banned), ..Wanted::default() };
        Some(self.own_checks.run(source, wanted).await?.files.banned)
    }

    async fn ask<'a, T>(
        &self,
        scanner: Option<Scanner>,
        sockets: &'a FilterSection,
        (deadline, has_waited): (Instant, bool),
        scan: impl Fn(&'a Path) -> BoxFuture<'a, Result<T, ScanError>>,
    ) -> Option<Answer<T>> {
        let Some(scanner) = scanner else { return Some(Answer::NotAsked) };
        let Some(socket) = sockets.socket(scanner).filter(|_| !self.is_down(scanner)) else {
            return Some(Answer::Away);
        };
        let tries = async {
            match scan(socket).await {
                Err(ScanError::BrokeOff(_)) => {}
                first => return first.map(Answer::Result),
            }
            match scan(socket).await {
                Err(ScanError::BrokeOff(_)) => probe(scanner, socket).await.map(|_| Answer::Unscannable),
                second => second.map(Answer::Result),
            }
        };
        let result = match timeout_at(deadline.into(), tries).await {
            Err(_) if has_waited => return None,
            result => result.unwrap_or(Err(ScanError::Silent)),
        };
        lock(&self.answered).extend(result.is_ok().then_some(scanner));
        let mut all = lock(&self.health);
        let health = all.entry(scanner).or_default();
        health.last_failure = match &result {
            Ok(Answer::Unscannable) => Some("breaks off on mail".into()),
            result => result.as_ref().err().map(ToString::to_string),
        };
        health.failures = health.last_failure.as_ref().map_or(0, |_| health.failures.saturating_add(1));
        health.probes_since = 0;
        Some(result.unwrap_or(Answer::Away))
    }

    /// Probes the scanners that filtered domains need, for as long as the node runs.
    pub fn watch(self: &Arc<Self>, queue: &Arc<Mutex<Queue>>, background: &Background) {
        let state = (self.clone(), queue.clone());
        for scanner in Scanner::ALL {
            background.start("scanner_probes", RunsOn::Node, &state, move |(it, queue), job| async move {
                it.watch_one(scanner, &queue, job).await;
            });
        }
    }

    async fn watch_one(&self, scanner: Scanner, queue: &Mutex<Queue>, job: BackgroundJob) {
        let mut due = clock::now();
        loop {
            job.rest(PROBE_PAUSES[0]).await;
            let is_well =
                lock(&self.health).get(&scanner).is_some_and(|it| it.why_down.is_none() && it.failures == 0);
            if is_well && clock::now() < due {
                continue;
            }
            if !self.is_in_use(scanner, queue) {
                lock(&self.health).remove(&scanner);
                continue;
            }
            let result = match self.section().socket(scanner) {
                Some(socket) => {
                    timeout(PROBE_TIMEOUT, probe(scanner, socket)).await.unwrap_or(Err(ScanError::Silent))
                }
                None => Err(ScanError::Nonsense("is missing in [filter], although a domain is filtered")),
            };
            due = clock::after(PROBE_PAUSES[1]);
            self.note_probe(scanner, result);
        }
    }

    fn is_in_use(&self, scanner: Scanner, queue: &Mutex<Queue>) -> bool {
        // A restricted customer gets `local`, whatever its domain says.
        let needs = [Profile::Local, Profile::Full].map(|it| self.needed(it).contains(&Some(scanner)));
        let stands_by = scanner == Scanner::Local && self.section().socket(scanner).is_some();
        needs.contains(&true)
            && lock(queue).route_summary().filters.iter().any(|it| stands_by || needs[it.0 as usize])
    }

    fn note_probe(&self, scanner: Scanner, result: Result<Signatures, ScanError>) {
        let mut all = lock(&self.health);
        lock(&self.answered).extend(result.is_ok().then_some(scanner));
        let health = all.entry(scanner).or_default();
        let scanner = scanner.word();
        match (result, health.why_down.is_some()) {
            (Ok(Signatures { published_unix_s: signatures_unix_s, opens_rar, .. }), true) => {
                tracing::info!(scanner, "filter: a scanner works again");
                *health = Health { signatures_unix_s, opens_rar, ..Health::default() };
            }
            (Ok(Signatures { published_unix_s: signatures_unix_s, opens_rar, .. }), false) => {
                health.signatures_unix_s = signatures_unix_s;
                health.opens_rar = opens_rar;
                health.probes_since += u32::from(health.why_avoided().is_some());
            }
            (Err(why), was_down) => {
                if !was_down {
                    tracing::warn!(scanner, %why, "filter: a scanner is down");
                }
                health.why_down = Some(why.to_string());
            }
        }
    }
}

/// Probes a scanner. Only clamd has signatures.
async fn probe(scanner: Scanner, socket: &Path) -> Result<Signatures, ScanError> {
    match scanner {
        Scanner::Local | Scanner::Full => rspamd::probe(socket).await.map(|()| Signatures::default()),
        Scanner::Clamd => clamd::probe(socket).await,
    }
}

#[test]
fn a_scanner_that_failed_on_mail_gets_mail_again_and_stays_a_problem() {
    let scanners = Scanners::default();
    let failing = Health { failures: 3, last_failure: Some("is silent".into()), ..Health::default() };
    lock(&scanners.health).insert(Scanner::Local, failing);
    for probes in 1..=TRIAL_AFTER_PROBES {
        scanners.note_probe(Scanner::Local, Ok(Signatures::default()));
        let health = &scanners.health()[&Scanner::Local];
        assert_eq!(
            (health.why_avoided().is_some(), health.fault().is_some()),
            (probes < TRIAL_AFTER_PROBES, true)
        );
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn no_mail_passes_a_scanner_that_is_still_starting() {
    let start = || {
        let scanners = Scanners::default();
        scanners.configure(&FilterSection {
            local: "a".into(),
            clamd: "b".into(),
            ..FilterSection::default()
        });
        scanners.note_probe(Scanner::Local, Ok(Signatures::default()));
        scanners.note_probe(Scanner::Clamd, Err(ScanError::Silent));
        scanners
    };
    let slow = start();
    let broken = start();
    let waits = |scanners: &Scanners| scanners.is_waited_for(Profile::Local, IfAway::Pass);
    assert!(waits(&slow));
    slow.note_probe(Scanner::Clamd, Ok(Signatures::default()));
    assert!(!waits(&slow) && waits(&broken));
    tokio::time::advance(START_TIME).await;
    assert!(!waits(&broken) && broken.is_waited_for(Profile::Local, IfAway::Wait));
}
