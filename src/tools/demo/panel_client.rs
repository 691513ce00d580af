//! The demonstration's client of the panel. It uses the same forms and API as anybody else.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use holdfast_base::http::client;
use holdfast_cluster::net;
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_relay::deliver::tls::client::{CertificateCheck, ClientTls};
use http_body_util::Full;
use hyper::{Request, Response};
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio_rustls::TlsConnector;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A browser or an API client of one node.
#[derive(Default)]
pub(super) struct PanelClient {
    /// The node, as `127.0.0.1:PORT`.
    pub(super) address: String,
    pub(super) api_key: String,
    /// The last `Set-Cookie` line of each cookie.
    pub(super) cookies: BTreeMap<String, String>,
}

impl PanelClient {
    pub(super) fn new(address: &str) -> PanelClient {
        PanelClient { address: address.into(), ..PanelClient::default() }
    }

    /// Gets a page, and follows no redirect.
    pub(super) async fn get(&mut self, path: &str) -> anyhow::Result<Response<String>> {
        self.send("GET", path, &[], String::new()).await
    }

    /// Submits the form on `page` that has the first of `fields`, and returns the next page.
    pub(super) async fn submit(&mut self, page: &str, fields: &[(&str, &str)]) -> anyhow::Result<String> {
        let form = page.split("<form").find(|form| form.contains(&format!("name=\"{}\"", fields[0].0)));
        let form = form.with_context(|| format!("no form has the field {}", fields[0].0))?;
        let action = between(form, "action=\"", "\"").context("the form has no target")?;
        let inputs = form.split("<input").filter_map(|rest| Some(rest.split_once('>')?.0));
        let mut values: BTreeMap<&str, &str> = inputs
            .filter(|input| !matches!(between(input, "type=\"", "\""), Some("checkbox" | "radio")))
            .filter_map(|input| between(input, "name=\"", "\"").zip(between(input, "value=\"", "\"")))
            .collect();
        values.extend(fields.iter().copied());
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let response = self.send("POST", action, &headers, serde_urlencoded::to_string(values)?).await?;
        ensure!(response.status().as_u16() < 400, "the panel answered a form with {}", response.status());
        Ok(response.into_body())
    }

    /// Calls the API. A change names the present version.
    pub(super) async fn api(&mut self, method: &str, path: &str, body: Value) -> anyhow::Result<Value> {
        let path = format!("/api/v1{path}");
        let bearer = format!("Bearer {}", self.api_key);
        let mut headers = vec![("authorization", bearer.as_str()), ("content-type", "application/json")];
        let present;
        if matches!(method, "PUT" | "PATCH") {
            present = self.send("GET", &path, &headers, String::new()).await?;
            headers
                .extend(present.headers().get("etag").and_then(|tag| Some(("if-match", tag.to_str().ok()?))));
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.send(method, &path, &headers, body).await?;
        ensure!(response.status().is_success(), "{method} {path}: {}", response.body().trim());
        Ok(serde_json::from_str(response.body()).unwrap_or_default())
    }

    async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> anyhow::Result<Response<String>> {
        let origin = format!("https://{}", self.address);
        let cookies =
            Vec::from_iter(self.cookies.values().filter_map(|line| line.split(';').next())).join("; ");
        let mut request = Request::builder().method(method).uri(path.strip_prefix(&origin).unwrap_or(path));
        for (name, value) in
            [("host", &*self.address), ("origin", &*origin), ("cookie", &*cookies)].iter().chain(headers)
        {
            request = request.header(*name, *value);
        }
        let exchange = Box::pin(exchange(&self.address, request.body(Full::new(body.into()))?));
        let response =
            tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.context("the panel does not answer")??;
        for line in response.headers().get_all("set-cookie").iter().filter_map(|line| line.to_str().ok()) {
            self.cookies.extend(line.split_once('=').map(|(name, _)| (name.to_string(), line.to_string())));
        }
        Ok(response)
    }
}

async fn exchange(address: &str, request: Request<Full<Bytes>>) -> anyhow::Result<Response<String>> {
    let tls = ClientTls::new(Vec::new())?.config(&CertificateCheck::Any, TlsMin::default())?;
    let stream = net::connect(address).await?;
    let stream = TlsConnector::from(tls).connect(ServerName::try_from("127.0.0.1")?, stream).await?;
    let (head, body) = client::exchange(stream, request, RESPONSE_BYTES_MAX).await?.into_parts();
    Ok(Response::from_parts(head, String::from_utf8(body.into())?))
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Returns the first text within the element `id`, without blanks.
pub(super) fn text_of(page: &str, id: &str) -> anyhow::Result<String> {
    let (_, rest) =
        page.split_once(&format!("id=\"{id}\"")).with_context(|| format!("the page lacks {id}"))?;
    let text = rest.split('<').filter_map(|tag| Some(tag.split_once('>')?.1)).find(|text| !text.is_empty());
    Ok(text.unwrap_or_default().replace(' ', ""))
}
