//! Pure. Checks an ID token (OpenID Connect Core §3.1.3.7).
//!
//! The token must come straight from the token endpoint: TLS then stands for its signature.

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use super::settings::Sso;
use crate::person::Identity;
use crate::{Timestamp, secret};

/// Allowed difference between the issuer's clock and ours.
const SKEW_S: f64 = 30.0;
/// Longest subject (Core §2).
const SUBJECT_BYTES_MAX: usize = 255;

/// Returns the identity that `token` proves.
///
/// # Errors
/// Its fault, to follow the words "the token".
pub fn identity(token: &str, sso: &Sso, nonce: &str, now: Timestamp) -> Result<Identity, &'static str> {
    const MALFORMED: &str = "is malformed or encrypted";
    let [header, claims, signature] = Vec::from_iter(token.splitn(4, '.'))[..] else { return Err(MALFORMED) };
    let read =
        |part: &str| serde_json::from_slice::<Value>(&BASE64URL_NOPAD.decode(part.as_bytes()).ok()?).ok();
    let (header, claims) = read(header).zip(read(claims)).ok_or(MALFORMED)?;
    let now_s = now.0 as f64;
    let us = json!(sso.client_id);
    let subject = claims["sub"].as_str().unwrap_or_default();
    // A token for several audiences must say that it was issued to us.
    let is_ours = match (claims["aud"].as_array(), claims.get("azp")) {
        (_, Some(party)) if *party != us => false,
        (Some(all), party) => all.contains(&us) && (all.len() == 1 || party.is_some()),
        (None, _) => claims["aud"] == us,
    };
    let checks = [
        (
            !signature.is_empty()
                && header["alg"].as_str().is_some_and(|it| !it.eq_ignore_ascii_case("none")),
            "is not signed",
        ),
        (claims["iss"] == *sso.issuer, "is from another issuer"),
        (is_ours, "is for another client"),
        (claims["exp"].as_f64().is_some_and(|end_s| now_s < end_s + SKEW_S), "has expired"),
        (claims["nbf"].as_f64().is_none_or(|start_s| start_s <= now_s + SKEW_S), "is not valid yet"),
        (claims["nonce"].as_str().is_some_and(|it| secret::equal(it, nonce)), "belongs to another login"),
        ((1..=SUBJECT_BYTES_MAX).contains(&subject.len()), "names nobody"),
    ];
    match checks.into_iter().find(|(holds, _)| !holds) {
        Some((_, fault)) => Err(fault),
        None => Ok(Identity { issuer: sso.issuer.clone(), subject: subject.into() }),
    }
}
