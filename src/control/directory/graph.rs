//! Reads the users, groups and mail contacts of a tenant from Microsoft Graph.

use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_relay::deliver::tls::client::ClientTls;
use holdfast_relay::deliver::tls::https;
use holdfast_tenancy::directory::reading::Reading;
use holdfast_tenancy::directory::settings::Graph;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use hyper::{Request, Response};
use serde::Deserialize;
use serde_json::Value;

use super::graph_key;
use super::order::{Order, quoted};

const HTTPS_PORT: u16 = 443;
const ANSWER_BYTES_MAX: usize = 32 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Repetitions of a request whose failure names no wait. The pause doubles from one second.
const RETRIES_MAX: u32 = 4;

#[derive(Deserialize)]
struct Page {
    value: Vec<Object>,
    #[serde(rename = "@odata.nextLink")]
    next: Option<String>,
}

#[derive(Deserialize)]
struct Object {
    mail: Option<String>,
    #[serde(rename = "proxyAddresses")]
    proxies: Option<Vec<String>>,
}

struct Client<'a> {
    order: &'a Order,
    application: &'a Graph,
    tls: ClientTls,
    deadline: Instant,
}

pub(super) async fn read(order: &Order, application: &Graph, time_max: Duration) -> Result<Reading, String> {
    let client = Client { order, application, tls: order.tls()?, deadline: clock::after(time_max) };
    let (mut token, used_old_key) = client.token().await?;
    let mut reading = Reading { used_old_key, ..Reading::default() };
    let origin = format!("https://{}", application.cloud.hosts()[1]);
    for collection in ["users", "groups", "contacts"] {
        let mut next = Some(format!("{origin}/v1.0/{collection}?$select=mail,proxyAddresses&$top=999"));
        while let Some(link) = next {
            let path = link.strip_prefix(&origin).filter(|path| path.starts_with('/'));
            let page = client
                .page(path.ok_or("Microsoft's link to the next page leads to another host.")?, &mut token)
                .await?;
            let page = match (page, collection) {
                (Ok(page), _) => page,
                (Err(_), "contacts") if !application.reads_contacts => {
                    reading.counts.lacks_contacts = true;
                    break;
                }
                (Err(why), _) => {
                    return Err(format!(
                        "The application may not read {collection}. Give it the application permissions User.Read.All, \
                         GroupMember.Read.All and OrgContact.Read.All, and grant admin consent. {why}"
                    ));
                }
            };
            for Object { mail, proxies } in page.value {
                reading.add(
                    &order.targets,
                    mail.into_iter().chain(proxies.into_iter().flatten()),
                    collection == "groups",
                )?;
            }
            next = page.next;
        }
    }
    Ok(reading)
}

/// Returns the status and Microsoft's explanation.
fn explanation(answer: &Response<Bytes>) -> String {
    let body: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    let text = body["error_description"].as_str().or(body["error"]["message"].as_str());
    format!(
        "(HTTP {}{})",
        answer.status().as_u16(),
        text.map(|it| format!(": {}", quoted(it))).unwrap_or_default()
    )
}

impl Client<'_> {
    /// Gets an access token with the newest key that works. Also returns whether that is an old one.
    async fn token(&self) -> Result<(String, bool), String> {
        let Graph { cloud, tenant, client_id, keys, .. } = self.application;
        let [login, graph] = cloud.hosts();
        let path = format!("/{tenant}/oauth2/v2.0/token");
        let mut refusal = String::new();
        for (age, key) in keys.iter().enumerate() {
            let request = || {
                let form = serde_urlencoded::to_string([
                    ("grant_type", "client_credentials"),
                    ("client_id", client_id),
                    ("scope", &format!("https://{graph}/.default")),
                    ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
                    (
                        "client_assertion",
                        &graph_key::assertion(key, client_id, &format!("https://{login}{path}"))?,
                    ),
                ])?;
                Ok(Request::post(&path)
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                    .body(form.into())?)
            };
            let answer = self.send(login, &request).await?;
            let body: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
            match body["access_token"].as_str().filter(|_| answer.status().is_success()) {
                Some(token) => return Ok((token.into(), age > 0)),
                None => refusal = explanation(&answer),
            }
        }
        Err(format!(
            "Microsoft refuses our login. Check the cloud and both ids, and upload our certificate to the application. {refusal}"
        ))
    }

    /// Gets one page. A token that has expired is replaced once. The inner error is a missing permission.
    async fn page(&self, path: &str, token: &mut String) -> Result<Result<Page, String>, String> {
        let get = async |token: &str| {
            let request = || {
                Ok(Request::get(path)
                    .header(AUTHORIZATION, format!("Bearer {token}"))
                    .body(Full::default())?)
            };
            self.send(self.application.cloud.hosts()[1], &request).await
        };
        let mut answer = get(token).await?;
        if answer.status() == 401 {
            *token = self.token().await?.0;
            answer = get(token).await?;
        }
        match answer.status().as_u16() {
            200 => serde_json::from_slice(answer.body())
                .map(Ok)
                .or(Err("Microsoft sent a page that we cannot read.".into())),
            401 | 403 => Ok(Err(explanation(&answer))),
            _ => Err(format!("Microsoft refuses the request. {}", explanation(&answer))),
        }
    }

    /// Makes a request, and repeats it after throttling and passing failures.
    async fn send(
        &self,
        host: &str,
        request: &dyn Fn() -> anyhow::Result<Request<Full<Bytes>>>,
    ) -> Result<Response<Bytes>, String> {
        let mut retries = 0;
        loop {
            let asked = async {
                let stream = self.order.connect(host, HTTPS_PORT).await?;
                https::ask_over(stream, (host, HTTPS_PORT), request()?, ANSWER_BYTES_MAX, &self.tls).await
            };
            let (told_s, failure) = match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
                Ok(Ok(answer)) if answer.status() != 429 && !answer.status().is_server_error() => {
                    return Ok(answer);
                }
                Ok(Ok(answer)) => (
                    answer.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse::<u32>().ok()),
                    format!("Microsoft is throttling us, or is unavailable. {}", explanation(&answer)),
                ),
                Ok(Err(why)) => (None, format!("We cannot reach {host}: {}.", quoted(why))),
                Err(_) => (None, format!("{host} gave no answer within a minute.")),
            };
            let pause = Duration::from_secs(told_s.unwrap_or(1 << retries).max(1).into());
            retries += u32::from(told_s.is_none());
            if retries > RETRIES_MAX || clock::after(pause) >= self.deadline {
                return Err(failure);
            }
            tokio::time::sleep(pause).await;
        }
    }
}
