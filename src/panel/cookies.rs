//! The panel's cookies, and the form token that is derived from them.
//!
//! The prefix `__Host-` keeps other hosts from setting them. A form token is a MAC under a secret
//! cookie, so every node can check it without shared state.

use aws_lc_rs::hmac;
use axum::http::HeaderMap;
use axum::response::Response;
use data_encoding::BASE64URL_NOPAD;

use super::input;
use super::response::add_header;
use super::ui::Tone;

/// Holds the session's secret.
pub(super) const SESSION: &str = "__Host-session";
/// Holds a random value that protects the forms before login.
pub(super) const VISITOR: &str = "__Host-visitor";
/// Carries a confirmation across a redirect.
pub(super) const NOTICE: &str = "__Host-notice";

/// Longest notice. Browsers drop a cookie above 4 KiB.
const NOTICE_CHARS_MAX: usize = 600;

/// Returns a cookie of the request.
pub(super) fn get<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get_all("cookie").iter().find_map(|header| input::cookie(header.as_bytes(), name))
}

/// Sets a cookie, or deletes it if `value` is empty.
pub(super) fn set(response: &mut Response, name: &str, value: &str) {
    let age = match (name, value) {
        (_, "") => "; Max-Age=0",
        (NOTICE, _) => "; Max-Age=60",
        _ => "",
    };
    add_header(
        response,
        "set-cookie",
        &format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{age}"),
    );
}

/// Leaves a confirmation or a warning for the next screen.
pub(super) fn set_notice(response: &mut Response, tone: Tone, text: &str) {
    let mark = if tone == Tone::Good { '+' } else { '!' };
    let text: String = [mark].into_iter().chain(text.chars().take(NOTICE_CHARS_MAX)).collect();
    set(response, NOTICE, &BASE64URL_NOPAD.encode(text.as_bytes()));
}

/// Returns the notice that the previous response left.
pub(super) fn notice(headers: &HeaderMap) -> Option<(Tone, String)> {
    let marked = String::from_utf8(BASE64URL_NOPAD.decode(get(headers, NOTICE)?.as_bytes()).ok()?).ok()?;
    let (mark, text) = marked.split_at_checked(1)?;
    Some((if mark == "+" { Tone::Good } else { Tone::Warn }, text.into()))
}

/// Returns a new value for [`VISITOR`].
pub(super) fn new_visitor() -> String {
    let mut secret = [0; 24];
    aws_lc_rs::rand::fill(&mut secret).expect("the system provides randomness");
    BASE64URL_NOPAD.encode(&secret)
}

/// Derives the form token of a secret cookie.
pub(super) fn form_token(secret: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    BASE64URL_NOPAD.encode(hmac::sign(&key, b"form token").as_ref())
}

/// True if `token` belongs to the cookie `name`.
pub(super) fn proves(headers: &HeaderMap, name: &str, token: &str) -> bool {
    get(headers, name).map(form_token).is_some_and(|expected| {
        aws_lc_rs::constant_time::verify_slices_are_equal(expected.as_bytes(), token.as_bytes()).is_ok()
    })
}
