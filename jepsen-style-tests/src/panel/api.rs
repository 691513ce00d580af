//! Client for the JSON API. Paths are given without `/api/v1`.

use serde_json::Value;

use super::http::{Endpoint, Request, Response};

/// A client with an API key.
#[derive(Clone, Debug)]
pub struct Api {
    endpoint: Endpoint,
    /// The key, `hf_ID_SECRET`. An empty one is not sent.
    pub key: String,
}

impl Api {
    /// A client that uses `key`.
    pub fn new(endpoint: Endpoint, key: &str) -> Api {
        Api { endpoint, key: key.into() }
    }

    /// The same client, talking to another node.
    pub fn on(&self, node: u64) -> Api {
        let mut api = self.clone();
        api.endpoint.node = node;
        api
    }

    /// The same client, coming from another loopback address such as `127.0.9.1`.
    pub fn from(&self, source: &str) -> Api {
        let mut api = self.clone();
        api.endpoint.source = source.parse().expect("an IP address");
        api
    }

    /// Sends a request with the key.
    pub fn send(&self, mut request: Request) -> Response {
        request.path = format!("/api/v1{}", request.path.trim_start_matches("/api/v1"));
        if !self.key.is_empty() {
            request = request.or_header("Authorization", &format!("Bearer {}", self.key));
        }
        self.endpoint.send(request)
    }

    /// Sends `GET`.
    pub fn get(&self, path: &str) -> Response {
        self.send(Request::new("GET", path))
    }

    /// Sends `POST`; `null` stands for no body.
    pub fn post(&self, path: &str, body: Value) -> Response {
        self.send(Request::new("POST", path).json(&body))
    }

    /// Sends `PUT` with the present version, if the path has one.
    pub fn put(&self, path: &str, body: Value) -> Response {
        self.send(self.with_version(Request::new("PUT", path).json(&body)))
    }

    /// Sends `PATCH` with the present version.
    pub fn patch(&self, path: &str, body: Value) -> Response {
        self.send(self.with_version(Request::new("PATCH", path).json(&body)))
    }

    /// Sends `DELETE` with the present version.
    pub fn delete(&self, path: &str) -> Response {
        self.send(self.with_version(Request::new("DELETE", path)))
    }

    /// Adds `If-Match` with the `ETag` that a `GET` of the request's path returns, if any.
    pub fn with_version(&self, request: Request) -> Request {
        match self.get(request.path.split('?').next().unwrap_or_default()).header("etag") {
            Some(version) => request.header("If-Match", version),
            None => request,
        }
    }
}
