//! Tries the authority's check of each name before an order, because failed checks are limited.
//!
//! It fails if a name has no address, if another server answers, or if only some nodes answer. The
//! node then waits up to an hour for it to pass, and orders anyway.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_base::config::acme::CHALLENGE_PORT;
use holdfast_base::dns::Dns;
use holdfast_base::http::client::exchange;
use holdfast_relay::deliver::tls::https::connect;
use http_body_util::Full;
use hyper::Request;
use hyper::header::HOST;
use tokio::time::timeout;

use super::account::CHALLENGE_PATH;
use super::settings::Settings;

const TOKEN: &str = "holdfast-rehearsal";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Right,
    Wrong,
    Missing,
}

async fn ask(settings: &Settings, name: &str, address: IpAddr) -> Answer {
    let response = async {
        let request = Request::get(format!("{CHALLENGE_PATH}{TOKEN}")).header(HOST, name);
        let request = request.body(Full::new(Bytes::new()))?;
        exchange(connect(&[address], CHALLENGE_PORT, &[]).await?, request, ANSWER_BYTES_MAX).await
    };
    match timeout(ANSWER_TIMEOUT, response).await {
        Ok(Ok(response)) if *response.body() == settings.account.authorization(TOKEN) => Answer::Right,
        // The authority follows a proxy's redirect, which may well lead to us.
        Ok(Ok(response)) if !response.status().is_redirection() => Answer::Wrong,
        _ => Answer::Missing,
    }
}

/// Returns why the authority's check would fail.
///
/// It is no obstacle if no address of an IP version answers: a node behind NAT, or one without IPv6,
/// cannot reach them itself.
pub(super) async fn obstacle(settings: &Settings, dns: &Dns) -> Option<String> {
    let mut answers = BTreeMap::new();
    for name in &settings.origin.names {
        let addresses = match dns.published(name).await {
            Ok(all) => BTreeSet::from_iter(all.into_iter().take(ADDRESSES_MAX)),
            Err(why) => return Some(format!("{name}: {why}; publish its A or AAAA records")),
        };
        let new = Vec::from_iter(addresses.iter().copied().filter(|it| !answers.contains_key(it)));
        let asked = Vec::from_iter(new.iter().map(|address| ask(settings, name, *address)));
        let found = join_all(asked).await;
        answers.extend(new.into_iter().zip(found));
        for address in &addresses {
            let mut alike = addresses.iter().filter(|other| other.is_ipv4() == address.is_ipv4());
            let remedy = match answers[address] {
                Answer::Wrong => {
                    "is no node with our account; stop that server, or give all nodes one key_file"
                }
                Answer::Missing if alike.any(|other| answers[other] == Answer::Right) => {
                    "does not answer; start that node, open the port, or remove the record"
                }
                _ => continue,
            };
            return Some(format!("{name} leads to {address}, whose port {CHALLENGE_PORT} {remedy}"));
        }
    }
    None
}
