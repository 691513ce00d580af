//! The requests to an issuer. Each passes the guard, and an error is a sentence for people.

use bytes::Bytes;
use data_encoding::BASE64;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_tenancy::sso::attempt::Attempt;
use holdfast_tenancy::sso::settings::{Endpoints, Sso};
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Request, Uri};
use serde_json::Value;

use crate::directory::order::quoted;

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const ANSWER_BYTES_MAX: usize = 256 << 10;
const URL_BYTES_MAX: usize = 1000;

pub(super) fn form(pairs: &[(&str, &str)]) -> String {
    serde_urlencoded::to_string(pairs).expect("pairs of strings")
}

fn is_https(url: &str) -> bool {
    let has_host = |uri: Uri| uri.authority().is_some_and(|it| !it.as_str().contains('@'));
    url.len() <= URL_BYTES_MAX
        && url.starts_with("https://")
        && !url.contains('#')
        && url.parse().is_ok_and(has_host)
}

async fn call(delivery: &DeliveryEngine, request: Builder, body: String) -> Result<Value, String> {
    let request =
        request.header(ACCEPT, "application/json").body(Full::new(Bytes::from(body))).map_err(quoted)?;
    let answer = Box::pin(delivery.call_customer(request, ANSWER_BYTES_MAX)).await.map_err(quoted)?;
    let json: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    match json["error_description"].as_str().or(json["error"].as_str()) {
        Some(why) => Err(quoted(why)),
        None if answer.status() == 200 => Ok(json),
        None => Err(format!("it answered {}", answer.status())),
    }
}

/// Returns the issuer as it spells itself, and its endpoints (OpenID Connect Discovery §4).
pub(super) async fn discover(delivery: &DeliveryEngine, typed: &str) -> Result<(String, Endpoints), String> {
    let base = typed.trim().trim_end_matches(DISCOVERY_PATH).trim_end_matches('/');
    if !is_https(base) || base.contains('?') {
        return Err("Enter the issuer's https URL, such as https://login.example.org.".into());
    }
    let found = call(delivery, Request::get(format!("{base}{DISCOVERY_PATH}")), String::new()).await;
    let found = found.map_err(|why| format!("We cannot read the issuer's configuration: {why}."))?;
    let url = |name: &str| {
        let url = found[name].as_str().filter(|url| is_https(url)).map(String::from);
        url.ok_or_else(|| format!("The issuer's configuration has no https URL as `{name}`."))
    };
    let issuer = url("issuer")?;
    if issuer.trim_end_matches('/') != base {
        return Err(format!(
            "That server calls itself `{}`. Enter that URL if it is your organization's.",
            quoted(issuer)
        ));
    }
    let methods = found["token_endpoint_auth_methods_supported"].as_array();
    let posts_secret = methods.is_some_and(|all| all.iter().all(|it| it != "client_secret_basic"));
    Ok((
        issuer,
        Endpoints {
            authorization: url("authorization_endpoint")?,
            token: url("token_endpoint")?,
            posts_secret,
        },
    ))
}

/// Exchanges `code` for an ID token.
pub(super) async fn redeem(
    delivery: &DeliveryEngine,
    attempt: &Attempt,
    redirect_uri: &str,
    code: &str,
) -> Result<String, String> {
    let Sso { client_id, client_secret, endpoints, .. } = &attempt.sso;
    let mut request =
        Request::post(&endpoints.token).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let mut fields = vec![
        ("grant_type", "authorization_code"),
        ("code", code),
        ("redirect_uri", redirect_uri),
        ("code_verifier", &attempt.verifier),
    ];
    if endpoints.posts_secret {
        fields.extend([("client_id", client_id.as_str()), ("client_secret", client_secret)]);
    } else {
        // Both halves are form-encoded first (RFC 6749 §2.3.1).
        let pair = form(&[(client_id, client_secret)]).replace('=', ":");
        request = request.header(AUTHORIZATION, format!("Basic {}", BASE64.encode(pair.as_bytes())));
    }
    let answer = call(delivery, request, form(&fields)).await?;
    answer["id_token"].as_str().map(String::from).ok_or("it sent no ID token".into())
}
