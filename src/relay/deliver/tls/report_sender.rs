//! Sends daily TLS reports over HTTPS to the domains that ask for them (RFC 8460 §5.4).
//!
//! A domain asks by a `_smtp._tls` TXT record with `rua=https:`, and each node that delivered to
//! its MX reports. Policies that could not be fetched or used are included. Routes with `none` or
//! `require` look up no policies, and so report nothing. Those with `verify` report only on the
//! policies that they look up.

use std::sync::Weak;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::StreamExt;
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use http_body_util::Full;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Uri};
use tokio::time::timeout;

use super::https;
use super::report::{DailyCounts, ReportHeader, collectors};
use crate::deliver::config::DeliveryConfig;
use crate::deliver::engine::DeliveryEngine;

/// Interval between checks for a day that is due.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Time allowed for posting one report.
const POST_TIMEOUT: Duration = Duration::from_secs(30);
/// Most reports sent at once.
const CONCURRENT_REPORTS: usize = 8;
/// Pauses before the retries of a report, about a day in all (RFC 8460 §5.5).
const RETRY_PAUSES_S: [u64; 4] = [600, 3600, 5 * 3600, 17 * 3600];

/// Sends reports until the engine is dropped.
pub async fn run(delivery: Weak<DeliveryEngine>, job: BackgroundJob) {
    loop {
        job.rest(POLL_INTERVAL).await;
        let Some(config) = delivery.upgrade().map(|delivery| delivery.config()) else { return job.finish() };
        for (day, counts) in config.dialer.reports.due(clock::unix_s()) {
            if config.settings.tls_reports {
                tokio::spawn(send(delivery.clone(), day, counts));
            }
        }
    }
}

/// An unsent report. `uri` is `None` until the domain's collectors are known.
struct PendingReport {
    domain: String,
    uri: Option<String>,
    report: String,
}

/// Sends one day's reports, unless the engine is dropped.
async fn send(delivery: Weak<DeliveryEngine>, day: u64, counts: DailyCounts) {
    let known = delivery.upgrade().map(|delivery| (delivery.config(), delivery.node_id()));
    let Some((config, node)) = known else { return };
    let organization = &config.settings.hostname;
    let contact = &config.settings.postmaster;
    let reports = counts.reports(&ReportHeader { organization, contact, day, node }).into_iter();
    let pending =
        reports.map(|(domain, report)| PendingReport { domain, uri: None, report: report.to_string() });
    drop(config);
    let send_one = |pending| {
        let config = delivery.upgrade().map(|delivery| delivery.config());
        async move {
            match config {
                Some(config) => send_to_collectors(&config, pending).await,
                None => Vec::new(),
            }
        }
    };
    with_retries(pending.collect(), send_one).await;
}

/// Runs `attempt` on each item, and after each pause again on the items it returned.
async fn with_retries<T, Tried: Future<Output = Vec<T>>>(mut all: Vec<T>, attempt: impl Fn(T) -> Tried) {
    for pause in RETRY_PAUSES_S.into_iter().map(Some).chain([None]) {
        let tried = futures_util::stream::iter(all).map(&attempt).buffer_unordered(CONCURRENT_REPORTS);
        all = tried.map(futures_util::stream::iter).flatten().collect().await;
        match pause {
            Some(pause) if !all.is_empty() => tokio::time::sleep(Duration::from_secs(pause)).await,
            _ => return,
        }
    }
}

/// Posts a report to its collectors, and returns the copies to retry.
async fn send_to_collectors(config: &DeliveryConfig, pending: PendingReport) -> Vec<PendingReport> {
    let PendingReport { domain, uri, report } = &pending;
    let uris = match uri {
        Some(uri) => vec![uri.clone()],
        None => match config.resolver.texts(&format!("_smtp._tls.{domain}")).await {
            Ok(records) => collectors(&records),
            Err(why) => {
                tracing::warn!(domain, why, "it is not known who wants a report on TLS");
                return vec![pending];
            }
        },
    };
    let mut left = Vec::new();
    for uri in uris {
        let sent = timeout(POST_TIMEOUT, post(config, &uri, report.clone())).await;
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

async fn post(config: &DeliveryConfig, uri: &str, report: String) -> anyhow::Result<()> {
    let uri: Uri = uri.parse()?;
    let host = uri.host().context("no host")?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::post(path)
        .header(CONTENT_TYPE, "application/tlsrpt+json")
        .body(Full::new(Bytes::from(report)))?;
    let (dns, tls) = config.resolver.dns_and_tls();
    let answer = https::ask((host, uri.port_u16().unwrap_or(443)), request, 0, dns, tls, None).await?;
    ensure!(answer.status().is_success(), "HTTP status {}", answer.status());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_upload_is_retried_for_a_day() {
        let began = clock::now();
        let tried = Mutex::new(Vec::new());
        let attempt = async |pending| {
            let hours = clock::now().duration_since(began).as_secs() / 3600;
            tried.lock().unwrap().push((pending, hours));
            if pending == "never" || pending == "later" && hours == 0 { vec![pending] } else { vec![] }
        };
        with_retries(vec!["never", "at once", "later"], attempt).await;
        let of =
            |pending| tried.lock().unwrap().iter().filter(|(one, _)| *one == pending).map(|t| t.1).collect();
        let hours: [Vec<u64>; 3] = ["never", "at once", "later"].map(of);
        assert_eq!(hours, [vec![0, 0, 1, 6, 23], vec![0], vec![0, 0, 1]]);
    }
}
