//! The files that are compiled into the program.

use axum::body::Body;
use axum::response::Response;
use holdfast_tenancy::logo::Logo;

use super::response;

/// A static file.
pub(super) struct Asset {
    pub(super) path: &'static str,
    media_type: &'static str,
    content: &'static str,
}

pub(super) const STYLESHEET: Asset =
    Asset { path: "/panel.css", media_type: "text/css; charset=utf-8", content: include_str!("panel.css") };
pub(super) const ICON: Asset =
    Asset { path: "/icon.svg", media_type: "image/svg+xml", content: include_str!("icon.svg") };

/// The only script. A page has it only if it has a value to copy, and its policy then names the script's hash.
pub(super) const SCRIPT: &str = include_str!("panel.js");

/// Renders [`SCRIPT`].
pub(super) fn script() -> maud::Markup {
    maud::html! { script { (maud::PreEscaped(SCRIPT)) } }
}

/// Answers a request for the service's logo. Opened by itself, an SVG runs no script.
pub(super) fn logo(logo: &Logo, version: &str) -> Response {
    let mut response = respond(logo.media_type, logo.bytes.clone(), version == logo.version);
    response::add_header(
        &mut response,
        "content-security-policy",
        "default-src 'none'; style-src 'unsafe-inline'; sandbox",
    );
    response
}

fn respond(media_type: &str, content: impl Into<Body>, is_cached: bool) -> Response {
    let mut response = response::build(200, media_type, content);
    if is_cached {
        response::add_header(&mut response, "cache-control", "public, max-age=31536000, immutable");
    }
    response
}

impl Asset {
    /// Returns a link that changes with the content.
    pub(super) fn href(&self) -> String {
        format!("{}?v={}", self.path, self.version())
    }

    /// Answers a request for `version`. During an upgrade that may be another node's, and is not cached.
    pub(super) fn respond(&self, version: &str) -> Response {
        respond(self.media_type, self.content, version == self.version())
    }

    fn version(&self) -> String {
        format!("{:08x}", crc32fast::hash(self.content.as_bytes()))
    }
}
