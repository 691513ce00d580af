//! Calls a customer's webhook or issuer by HTTPS. It passes the guard, and follows no redirect.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use holdfast_base::clock;
use holdfast_tenancy::notices::contacts::Webhook;
use holdfast_tenancy::notices::webhook::{Call, signature};
use http_body_util::Full;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, Uri};

use super::engine::DeliveryEngine;
use super::host::guard::{Guard, MAIL_PORTS};
use super::tls::https;

/// Time for one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The ports that are open to all webhooks.
const PORTS: [u16; 2] = [443, 8443];
const URL_BYTES_MAX: usize = 2000;

/// Returns host, port and path of a webhook's URL, or its fault.
fn parse(url: &str, guard: &Guard) -> Result<(String, u16, String), String> {
    const FORM: &str = "Write a URL with a host name, such as https://www.example.net/path.";
    let uri: Uri = url.parse().ok().filter(|_| url.len() <= URL_BYTES_MAX).ok_or(FORM)?;
    let authority = uri
        .authority()
        .filter(|it| uri.scheme_str() == Some("https") && !it.as_str().contains('@'))
        .ok_or(FORM)?;
    let host = authority.host().to_ascii_lowercase();
    if !host.rsplit_once('.').is_some_and(|(_, top)| top.starts_with(|c: char| c.is_ascii_alphabetic()))
        || host.starts_with('[')
    {
        return Err(FORM.into());
    }
    let port = if authority.as_str().contains(':') { authority.port_u16().ok_or(FORM)? } else { PORTS[0] };
    if !(PORTS.contains(&port) || guard.may_allow_port(port) && !MAIL_PORTS.contains(&port)) {
        return Err("Use port 443 or 8443.".into());
    }
    Ok((host, port, uri.path_and_query().map_or("/", |path| path.as_str()).into()))
}

impl DeliveryEngine {
    /// Checks a typed URL, and the addresses that its host has now.
    ///
    /// # Errors
    /// The fault, for the customer.
    pub async fn check_webhook(&self, url: &str) -> Result<(), String> {
        let guard = self.guard().await;
        let config = self.config();
        let (host, ..) = parse(url, &guard)?;
        let addresses = config.resolver.dns_and_tls().0.published(&host).await.unwrap_or_default();
        let checked = addresses.into_iter().try_for_each(|address| guard.check_address(address));
        checked.map_err(|why| format!("We cannot call {host}: {why}."))
    }

    /// Posts `call`.
    ///
    /// # Errors
    /// Unless the answer is a 2xx.
    pub async fn call_webhook(&self, webhook: &Webhook, call: &Call) -> anyhow::Result<()> {
        let unix_s = clock::unix_s();
        let request = Request::post(&webhook.url)
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &call.id)
            .header("webhook-timestamp", unix_s)
            .header("webhook-signature", signature(&webhook.secret, &call.id, unix_s, &call.body))
            .body(Full::new(Bytes::from(call.body.clone())))?;
        let answer = self.call_customer(request, 0).await?;
        ensure!(answer.status().is_success(), "it answered {}", answer.status());
        Ok(())
    }

    /// Makes a request to a whole URL that a customer has named.
    ///
    /// # Errors
    /// If the guard forbids it, or no whole answer of at most `answer_bytes_max` comes in time.
    pub async fn call_customer(
        &self,
        mut request: Request<Full<Bytes>>,
        answer_bytes_max: usize,
    ) -> anyhow::Result<Response<Bytes>> {
        let guard = self.guard().await;
        let config = self.config();
        let (host, port, path) = parse(&request.uri().to_string(), &guard).map_err(anyhow::Error::msg)?;
        *request.uri_mut() = path.parse()?;
        let (dns, tls) = config.resolver.dns_and_tls();
        let asked = https::ask((&host, port), request, answer_bytes_max, dns, tls, Some(&guard));
        tokio::time::timeout(CALL_TIMEOUT, asked).await.ok().context("no answer within 15 s")?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_to_a_name_and_a_web_port_is_called() {
        let parsed = |url| parse(url, &Guard::default());
        assert_eq!(
            parsed("https://Hooks.example.net/a?b=c"),
            Ok(("hooks.example.net".into(), 443, "/a?b=c".into()))
        );
        for url in [
            "http://hooks.example.net/",
            "hooks.example.net",
            "https://192.0.2.1/",
            "https://[2001:db8::1]/",
            "https://intranet/",
            "https://user@hooks.example.net/",
            "https://hooks.example.net:25/",
            "https://hooks.example.net:99999/",
            "https://hooks.example.net/a b",
        ] {
            assert!(parsed(url).is_err(), "{url}");
        }
    }
}
