//! Orders a certificate (RFC 8555), and asks when to renew it (RFC 9773), with our own DNS and TLS.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::dns::Dns;
use holdfast_base::tls::x509::X509;
use holdfast_relay::deliver::tls::client::ClientTls;
use holdfast_relay::deliver::tls::https::{ask_over, connect};
use http_body_util::{BodyExt, Full};
use hyper::header::RETRY_AFTER;
use hyper::{Request, Response, StatusCode};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeStatus,
    ChallengeType, Error, HttpClient, Identifier, Key, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PublicKeyData};
use tokio::time::timeout;

use super::settings::Settings;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 1 << 20;
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// The wait after a 429 without `Retry-After`.
const RATE_LIMIT_PAUSE_S: u64 = 3600;

/// What an order has cost, also if it fails.
#[derive(Default)]
pub(super) struct Cost {
    /// True once the check of a name has failed, or the authority was asked to issue. It limits both.
    pub(super) is_counted: AtomicBool,
    /// The wait that the authority has asked for.
    pub(super) retry_after_s: AtomicU64,
}

#[derive(Clone)]
struct Https {
    dns: Arc<Dns>,
    tls: ClientTls,
    cost: Arc<Cost>,
}

impl Https {
    async fn ask(&self, request: Request<BodyWrapper<Bytes>>) -> anyhow::Result<Response<Bytes>> {
        let (mut head, body) = request.into_parts();
        let host = head.uri.host().context("a URL has no host")?.trim_matches(['[', ']']).to_owned();
        let port = head.uri.port_u16().unwrap_or(443);
        head.uri = head.uri.path_and_query().map_or("/", |path| path.as_str()).parse()?;
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));
        let addresses = self.dns.addresses(&host).await.map_err(|why| anyhow!("{host}: {why}"))?;
        let stream = connect(&addresses, port, &[]).await?;
        let response = ask_over(stream, (&host, port), request, ANSWER_BYTES_MAX, &self.tls).await?;
        self.cost.retry_after_s.fetch_max(retry_after_s(&response, clock::unix_s()), Ordering::Relaxed);
        Ok(response)
    }
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let https = self.clone();
        Box::pin(async move {
            let response = timeout(REQUEST_TIMEOUT, Box::pin(https.ask(request))).await;
            let response = response.unwrap_or_else(|_| Err(anyhow!("the authority does not answer")));
            let (parts, body) = response.map_err(|why| Error::Other(format!("{why:#}").into()))?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Returns the wait that a refusal asks for (RFC 8555 §6.6).
fn retry_after_s(response: &Response<Bytes>, now: u64) -> u64 {
    let default = match response.status() {
        StatusCode::TOO_MANY_REQUESTS => RATE_LIMIT_PAUSE_S,
        StatusCode::SERVICE_UNAVAILABLE => 0,
        _ => return 0,
    };
    let text = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let date = chrono::DateTime::parse_from_rfc2822(text).ok();
    let until_date = date.map(|date| (date.timestamp().max(0) as u64).saturating_sub(now));
    text.trim().parse().ok().or(until_date).unwrap_or(default)
}

async fn account(settings: &Settings, dns: Arc<Dns>, cost: Arc<Cost>) -> anyhow::Result<Account> {
    let https = Box::new(Https { dns, tls: settings.tls.clone(), cost });
    let pkcs8 = &settings.account.pkcs8;
    let key = (Key::from_pkcs8_der(pkcs8.clone_key())?, pkcs8.clone_key().into());
    Ok(Account::builder_with_http(https).create_from_key(key, settings.origin.directory.clone()).await?.0)
}

/// Returns the Unix times between which the authority wants `leaf` renewed, and the pause before asking again.
pub(super) async fn renewal_window(settings: &Settings, leaf: &X509) -> anyhow::Result<([i64; 2], Duration)> {
    let id = CertificateIdentifier::try_from(leaf.der()).map_err(anyhow::Error::msg)?;
    let account = account(settings, Arc::new(Dns::new(&settings.dns)?), Arc::default()).await?;
    let (info, pause) = account.renewal_info(&id).await?;
    Ok(([info.suggested_window.start, info.suggested_window.end].map(|it| it.unix_timestamp()), pause))
}

/// Begins an order. One that names the certificate that it replaces may be exempt from the authority's limits.
async fn new_order(account: &Account, names: &[Identifier], replaced: Option<&X509>) -> Result<Order, Error> {
    if let Some(id) = replaced.and_then(|it| CertificateIdentifier::try_from(it.der()).ok()) {
        match account.new_order(&NewOrder::new(names).replaces(id)).await {
            // The certificate may be another account's, or a failed order may have replaced it already.
            Err(Error::Api(problem)) if problem.status != Some(StatusCode::TOO_MANY_REQUESTS.as_u16()) => {}
            Err(Error::Unsupported(_)) => {}
            result => return result,
        }
    }
    account.new_order(&NewOrder::new(names)).await
}

/// Returns a new chain for `key`, leaf first.
pub(super) async fn certificate(
    settings: &Settings,
    key: &KeyPair,
    replaced: Option<&X509>,
    dns: Arc<Dns>,
    cost: Arc<Cost>,
) -> anyhow::Result<Vec<X509>> {
    let mut params = CertificateParams::new(Vec::from_iter(settings.origin.names.iter().cloned()))?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(key)?;

    let account = account(settings, dns, cost.clone()).await?;
    if let Some(contact) = &settings.contact
        && let Err(why) = account.update_contacts(&[contact.as_str()]).await
    {
        tracing::warn!("the ACME authority does not take [acme] contact: {why}");
    }
    let names = Vec::from_iter(settings.origin.names.iter().cloned().map(Identifier::Dns));
    let mut order = new_order(&account, &names, replaced).await?;
    prove_names(&mut order, &cost).await?;
    cost.is_counted.store(true, Ordering::Relaxed);
    order.finalize_csr(request.der()).await?;
    let chain = X509::parse_all(&order.poll_certificate(&POLLING).await?)?;
    let leaf = chain.first().context("the authority sent no certificate")?;
    ensure!(
        leaf.public_key() == key.subject_public_key_info()
            && settings.origin.names.iter().all(|it| leaf.has_name(it)),
        "the authority sent a certificate for another key or other names"
    );
    Ok(chain)
}

async fn prove_names(order: &mut Order, cost: &Cost) -> anyhow::Result<()> {
    let mut all = order.authorizations();
    while let Some(authorization) = all.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge.context("the authority offers no check by HTTP")?;
        // Another node's order may have begun the same challenge.
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
    }
    let failure = match order.poll_ready(&POLLING).await {
        Ok(OrderStatus::Ready) => return Ok(()),
        Ok(_) => anyhow!("the authority has refused the order"),
        Err(why) => why.into(),
    };
    let failed_check = failed_check(order).await;
    cost.is_counted.store(failed_check.is_some(), Ordering::Relaxed);
    Err(failed_check.map_or(failure, anyhow::Error::msg))
}

/// Words the first failed check of a name.
async fn failed_check(order: &mut Order) -> Option<String> {
    let mut all = order.authorizations();
    while let Some(Ok(mut authorization)) = all.next().await {
        let state = authorization.refresh().await.ok()?;
        if let Some(Problem { detail, .. }) = state.challenges.iter().find_map(|it| it.error.as_ref()) {
            let detail = detail.as_deref().unwrap_or("no reason given");
            return Some(format!(
                "the authority could not check {} at port 80: {detail}",
                state.identifier()
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_asks_for_a_wait() {
        let wait = |status: u16, header: &str| {
            let response = Response::builder().status(status).header(RETRY_AFTER, header);
            retry_after_s(&response.body(Bytes::new()).unwrap(), 60)
        };
        assert_eq!([wait(429, "90"), wait(503, "Thu, 01 Jan 1970 00:02:30 GMT")], [90, 90]);
        assert_eq!([wait(429, "soon"), wait(503, ""), wait(200, "90")], [RATE_LIMIT_PAUSE_S, 0, 0]);
    }
}
