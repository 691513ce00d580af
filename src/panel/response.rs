//! Builds HTTP responses, and adds the security headers that all of them carry.

use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use data_encoding::BASE64;

use super::input::encode;

const POLICY: &str = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

const SECURITY_HEADERS: [(&str, &str); 9] = [
    ("content-security-policy", POLICY),
    ("strict-transport-security", "max-age=31536000"),
    ("cache-control", "no-store"),
    // Under `no-referrer` browsers would post forms with `Origin: null`.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-robots-tag", "noindex"),
];

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
/// The type of a stranger's file, whose own claim no browser should act on.
pub(super) const BINARY: &str = "application/octet-stream";
pub(super) const JSON: &str = "application/json";

/// Builds a response. An empty `media_type` is left out.
pub(super) fn build(status: u16, media_type: &str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::from_u16(status).expect("a status has three digits");
    if !media_type.is_empty() {
        add_header(&mut response, "content-type", media_type);
    }
    response
}

/// Builds the response with a file that the browser saves and does not show.
pub(super) fn download(name: &str, media_type: &str, bytes: Vec<u8>) -> Response {
    let mut response = build(200, media_type, bytes);
    let encoded = encode(name);
    // Only the second form is decoded by all browsers (RFC 6266).
    let extended = if encoded == name { String::new() } else { format!("; filename*=UTF-8''{encoded}") };
    add_header(
        &mut response,
        "content-disposition",
        &format!("attachment; filename=\"{encoded}\"{extended}"),
    );
    response
}

/// Adds a header, unless its value has a line break or another control character.
pub(super) fn add_header(response: &mut Response, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().append(name, value);
    }
}

/// Lets the page run `script`, and no other.
pub(super) fn allow_script(response: &mut Response, script: &str) {
    let hash = BASE64.encode(digest(&SHA256, script.as_bytes()).as_ref());
    add_header(response, "content-security-policy", &format!("{POLICY}; script-src 'sha256-{hash}'"));
}

/// Adds each security header that the response lacks.
pub(super) fn secure(response: &mut Response) {
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
}
