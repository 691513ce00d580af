//! Passes a request from a replica to the fleet's primary, with the client's address, and its
//! answer back.
//!
//! The primary makes every check. A large body is read only once the primary has asked for it, so
//! that a stranger cannot make a replica buffer one.
//!
//! While the primary is unreachable, a replica answers 503 and fails `/health`. It still serves
//! `/addresses`, and the cluster page to staff who are logged in.

use std::net::IpAddr;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use holdfast_core::queue::fleet::ClusterNumber;
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};

use super::body::{BODY_BYTES_MAX, BodyReader};
use super::failure::{Failure, Kind};
use super::response::add_header;
use holdfast_control::customers::Service;
use holdfast_control::operations::fleet_call::Parcel;

/// Marks a request that a replica has passed on. It is never passed on again.
#[derive(Clone, Copy)]
pub(super) struct Forwarded {
    /// True if the replica has yet to read the body. The primary asks for it with status 100.
    pub(super) withholds_body: bool,
}

/// Headers by name. Each byte of a value is one character, because a value need not be UTF-8.
type Headers = Vec<(String, String)>;

#[derive(Serialize, Deserialize)]
struct RequestHead {
    client: IpAddr,
    method: String,
    uri: String,
    headers: Headers,
    withholds_body: bool,
}

fn listed(headers: &HeaderMap) -> Headers {
    let text = |value: &HeaderValue| value.as_bytes().iter().copied().map(char::from).collect();
    headers.iter().map(|(name, value)| (name.as_str().into(), text(value))).collect()
}

fn mapped(headers: Headers) -> HeaderMap {
    let header = |(name, value): (String, String)| {
        let bytes = Vec::from_iter(value.chars().filter_map(|c| u8::try_from(c).ok()));
        HeaderName::try_from(name).ok().zip(HeaderValue::try_from(bytes).ok())
    };
    headers.into_iter().filter_map(header).collect()
}

fn no_answer() -> Failure {
    let detail = "The datacenter that keeps the settings gave no answer. Check whether the change took effect \
                  before you repeat it.";
    Failure::new(Kind::Unavailable, detail)
}

/// A replica's way to the primary.
pub(super) struct ToPrimary<'a> {
    pub(super) service: &'a Service,
    pub(super) primary: ClusterNumber,
    pub(super) bodies: &'a BodyReader,
    pub(super) client: IpAddr,
}

impl ToPrimary<'_> {
    /// Returns the primary's response; `None` if it gave none to a request that only reads.
    ///
    /// # Errors
    /// If the body is not read whole, or a change may have taken effect.
    pub(super) async fn pass(
        &self,
        head: &Parts,
        body: Body,
        bytes_max: usize,
    ) -> Result<Option<Response>, Failure> {
        let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= BODY_BYTES_MAX as u64);
        let is_read = matches!(head.method.as_str(), "GET" | "HEAD");
        if is_read || !is_small {
            let has_body = !body.is_end_stream();
            let Some(mut response) = self.call(head, Bytes::new(), !is_read).await else {
                return if is_read { Ok(None) } else { Err(no_answer()) };
            };
            if response.status() != StatusCode::CONTINUE {
                if has_body {
                    add_header(&mut response, "connection", "close");
                }
                return Ok(Some(response));
            }
        }
        let body = self.bodies.read(body, bytes_max, self.client).await?;
        self.call(head, body.bytes.clone(), false).await.map(Some).ok_or_else(no_answer)
    }

    async fn call(&self, head: &Parts, body: Bytes, withholds_body: bool) -> Option<Response> {
        let method = head.method.to_string();
        let uri = head.uri.to_string();
        let headers = listed(&head.headers);
        let call =
            Parcel::new(&RequestHead { client: self.client, method, uri, headers, withholds_body }, body);
        let answer = self.service.pass_on(self.primary, &call).await;
        let answer =
            answer.inspect_err(|why| tracing::debug!("panel: the primary gave no answer: {why}")).ok()?;
        let (status, headers): (u16, Headers) = answer.head().ok()?;
        let mut response = Response::new(Body::from(answer.body));
        *response.status_mut() = StatusCode::from_u16(status).ok()?;
        *response.headers_mut() = mapped(headers);
        Some(response)
    }
}

/// Reads, at the primary, the request that a replica has passed on.
pub(super) fn unpack(call: Parcel) -> Result<Request, String> {
    let RequestHead { client, method, uri, headers, withholds_body } = call.head()?;
    let request = Request::builder().method(method.as_str()).uri(uri).extension(client);
    let request = request.extension(Forwarded { withholds_body }).body(Body::from(call.body));
    let mut request = request.map_err(|why| why.to_string())?;
    *request.headers_mut() = mapped(headers);
    Ok(request)
}

/// Packs the primary's response.
pub(super) async fn pack(response: Response) -> Result<Parcel, String> {
    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(|why| why.to_string())?.to_bytes();
    Ok(Parcel::new(&(head.status.as_u16(), listed(&head.headers)), body))
}
