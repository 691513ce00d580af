//! Counts what comes of TLS, and reports it to the domains that want to hear of it: once a day, over HTTPS (RFC 8460 §5.4).
//!
//! Each node reports what it delivered itself. A restart forgets what was counted since midnight.

use std::net::IpAddr;
use std::sync::{Mutex, Weak};
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::Full;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Uri};
use tokio::time::timeout;

use super::https;
use super::report::{AppliedTlsPolicy, Counts, ReportHeader, SessionAddresses, TlsFailure, collectors};
use crate::clock;
use crate::deliver::engine::{DeliveryConfig, DeliveryEngine};
use crate::deliver::host::resolve::{Host, RejectedHost};
use crate::sync::lock;

/// How often it is looked whether a day is over.
const LOOK: Duration = Duration::from_secs(10);
/// Reports go out within this time of midnight (UTC), not all at once from everybody (RFC 8460 §4.1).
const SPREAD_S: u64 = 4 * 3600;
/// Days that wait for that.
const DAYS_MAX: usize = 2;
/// A report is taken within this time or not at all.
const PATIENCE: Duration = Duration::from_secs(30);
/// Reports under way.
const AT_ONCE: usize = 8;
/// What was not taken is sent again after these pauses, about a day in all (RFC 8460 §5.5).
const AGAIN_S: [u64; 4] = [600, 3600, 5 * 3600, 17 * 3600];

struct Days {
    today: (u64, Counts),
    over: Vec<(u64, Counts)>,
}

/// What was counted and is not yet told.
pub struct TlsReportCounts {
    days: Mutex<Days>,
    /// When reports go out, seconds after midnight.
    at_s: u64,
}

impl Default for TlsReportCounts {
    fn default() -> TlsReportCounts {
        let days = Days { today: (clock::unix_s() / 86_400, Counts::default()), over: Vec::new() };
        TlsReportCounts { days: Mutex::new(days), at_s: u64::from(clock::random()) % SPREAD_S }
    }
}

impl TlsReportCounts {
    /// Counts a session with a host, if it is the MX of a domain.
    pub(crate) fn note(&self, host: &Host, from: Option<IpAddr>, result: Result<(), TlsFailure>) {
        if let Some(applied) = &host.applied {
            self.count(applied, &host.name, [from, Some(host.address.ip())], result);
        }
    }

    /// Counts a session that could not begin for want of what its TLS policy takes.
    pub(crate) fn note_refused(&self, refused: &RejectedHost) {
        if let Some((applied, failure)) = &refused.told {
            self.count(applied, &refused.name, [None; 2], Err(*failure));
        }
    }

    fn count(
        &self,
        applied: &AppliedTlsPolicy,
        host: &str,
        ends: SessionAddresses,
        result: Result<(), TlsFailure>,
    ) {
        let mut days = lock(&self.days);
        days.turn(clock::unix_s() / 86_400);
        days.today.1.note(applied, host, ends, result);
    }

    /// Days that are over and to be told now.
    fn due(&self, now_s: u64) -> Vec<(u64, Counts)> {
        let mut days = lock(&self.days);
        days.turn(now_s / 86_400);
        let is_due = |day: u64| now_s >= (day + 1) * 86_400 + self.at_s;
        days.over.extract_if(.., |(day, _)| is_due(*day)).collect()
    }
}

impl Days {
    fn turn(&mut self, today: u64) {
        if today != self.today.0 {
            let over = std::mem::replace(&mut self.today, (today, Counts::default()));
            self.over.push(over);
            self.over.drain(..self.over.len().saturating_sub(DAYS_MAX));
        }
    }
}

/// Sends reports for as long as there is delivery.
pub async fn run(delivery: Weak<DeliveryEngine>) {
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(setup) = delivery.upgrade().map(|delivery| delivery.setup()) else { return };
        for (day, counts) in setup.dialer.reports.due(clock::unix_s()) {
            if setup.settings.tls_reports {
                tokio::spawn(send(delivery.clone(), day, counts));
            }
        }
    }
}

/// A report, and who wants it, once that is known.
struct PendingReport {
    domain: String,
    uri: Option<String>,
    report: String,
}

/// Sends a day's reports, as long as there is delivery.
async fn send(delivery: Weak<DeliveryEngine>, day: u64, counts: Counts) {
    let known = delivery.upgrade().map(|delivery| (delivery.setup(), delivery.cluster.id()));
    let Some((setup, node)) = known else { return };
    let (organization, contact) = (&setup.settings.hostname, &setup.settings.postmaster);
    let reports = counts.reports(&ReportHeader { organization, contact, day, node }).into_iter();
    let letters =
        reports.map(|(domain, report)| PendingReport { domain, uri: None, report: report.to_string() });
    drop(setup);
    let send_one = |letter| {
        let setup = delivery.upgrade().map(|delivery| delivery.setup());
        async move {
            match setup {
                Some(setup) => left_of(&setup, letter).await,
                None => Vec::new(),
            }
        }
    };
    persistently(letters.collect(), send_one).await;
}

/// Tries all of them, and after each pause what is left of them.
async fn persistently<T, Tried: Future<Output = Vec<T>>>(mut all: Vec<T>, attempt: impl Fn(T) -> Tried) {
    for pause in AGAIN_S.into_iter().map(Some).chain([None]) {
        let tried = futures_util::stream::iter(all).map(&attempt).buffer_unordered(AT_ONCE);
        all = tried.map(futures_util::stream::iter).flatten().collect().await;
        match pause {
            Some(pause) if !all.is_empty() => tokio::time::sleep(Duration::from_secs(pause)).await,
            _ => return,
        }
    }
}

/// Sends a report to all who want it; what is left to be sent later.
async fn left_of(setup: &DeliveryConfig, letter: PendingReport) -> Vec<PendingReport> {
    let PendingReport { domain, uri, report } = &letter;
    let uris = match uri {
        Some(uri) => vec![uri.clone()],
        None => match setup.resolve.texts(&format!("_smtp._tls.{domain}")).await {
            Ok(records) => collectors(&records),
            Err(why) => {
                tracing::warn!(domain, why, "it is not known who wants a report on TLS");
                return vec![letter];
            }
        },
    };
    let mut left = Vec::new();
    for uri in uris {
        let sent = timeout(PATIENCE, post(setup, &uri, report.clone())).await;
        match sent.unwrap_or_else(|_| Err(anyhow::Error::msg("no answer in time"))) {
            Ok(()) => tracing::info!(domain, uri, "told what came of TLS"),
            Err(why) => {
                tracing::warn!(domain, uri, why = format!("{why:#}"), "no report on TLS could be sent");
                left.push(PendingReport { domain: domain.clone(), uri: Some(uri), report: report.clone() });
            }
        }
    }
    left
}

async fn post(setup: &DeliveryConfig, uri: &str, report: String) -> anyhow::Result<()> {
    let uri: Uri = uri.parse()?;
    let host = uri.host().context("no host")?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::post(path)
        .header(CONTENT_TYPE, "application/tlsrpt+json")
        .body(Full::new(Bytes::from(report)))?;
    let (dns, tls) = setup.resolve.means();
    let answer = https::ask((host, uri.port_u16().unwrap_or(443)), request, 0, dns, tls).await?;
    ensure!(answer.status().is_success(), "HTTP status {}", answer.status());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_was_not_taken_is_sent_again_for_a_day() {
        let (began, tried) = (clock::now(), Mutex::new(Vec::new()));
        let attempt = async |letter| {
            let hours = clock::now().duration_since(began).as_secs() / 3600;
            tried.lock().unwrap().push((letter, hours));
            if letter == "never" || letter == "later" && hours == 0 { vec![letter] } else { vec![] }
        };
        persistently(vec!["never", "at once", "later"], attempt).await;
        let of =
            |letter| tried.lock().unwrap().iter().filter(|(one, _)| *one == letter).map(|t| t.1).collect();
        let hours: [Vec<u64>; 3] = ["never", "at once", "later"].map(of);
        assert_eq!(hours, [vec![0, 0, 1, 6, 23], vec![0], vec![0, 0, 1]]);
    }

    #[test]
    fn a_day_is_told_once_after_it_is_over() {
        let day = clock::unix_s() / 86_400;
        let reports = TlsReportCounts { at_s: 3600, ..TlsReportCounts::default() };
        let due = |at_s: u64| reports.due(at_s).into_iter().map(|(day, _)| day).collect::<Vec<_>>();
        let midnight = (day + 1) * 86_400;
        assert_eq!(due(midnight - 1), [0; 0]);
        assert_eq!(due(midnight + 3599), [0; 0]);
        assert_eq!(due(midnight + 3600), [day]);
        assert_eq!(due(midnight + 7200), [0; 0]);
        (1..10).for_each(|later| assert!(due(midnight + later * 86_400).len() <= 1));
    }
}
