//! The files that are compiled into the program.

use axum::response::Response;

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

impl Asset {
    /// Returns a link that changes with the content.
    pub(super) fn href(&self) -> String {
        format!("{}?v={}", self.path, self.version())
    }

    /// Answers a request for `version`. During an upgrade that may be another node's, and is not cached.
    pub(super) fn respond(&self, version: &str) -> Response {
        let mut response = response::build(200, self.media_type, self.content);
        if version == self.version() {
            response::add_header(&mut response, "cache-control", "public, max-age=31536000, immutable");
        }
        response
    }

    fn version(&self) -> String {
        format!("{:08x}", crc32fast::hash(self.content.as_bytes()))
    }
}
