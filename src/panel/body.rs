//! Reads a request's body within bounds of size and time, and takes forms apart.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::extract::{DefaultBodyLimit, FromRequest, Multipart, Request};
use bytes::Bytes;
use holdfast_base::clock;
use holdfast_relay::receive::limits::sessions::{ClientClass, SessionLimits, SessionSlot};
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::OwnedSemaphorePermit;

use super::failure::{Failure, Kind};
use super::input::{FIELDS_MAX, Fields};

/// Largest ordinary body. A larger one gets 413.
pub(super) const BODY_BYTES_MAX: usize = 64 << 10;
/// Largest body of a route that takes uploads.
pub(super) const UPLOAD_BYTES_MAX: usize = 32 << 20;
/// Large bodies in memory at once, in total and for one network. Further ones get 429.
const UPLOADS_MAX: (usize, usize) = (7, 2);
/// Longest pause within a body, and the time that any body may take. A slower one gets 408.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Bytes that earn a body another second.
const BYTES_PER_S_MIN: usize = 64 << 10;
/// Time in which a closing connection must show that a refused body is still coming.
const LINGER: Duration = Duration::from_secs(2);
/// Longest time for discarding a refused body: that of the slowest upload. Then the connection is reset.
const DISCARD_MAX: Duration = Duration::from_secs((UPLOAD_BYTES_MAX / BYTES_PER_S_MIN) as u64 + 30);

/// A file from a form.
pub struct Upload {
    /// The name that the browser gave.
    pub name: String,
    /// The content.
    pub bytes: Bytes,
}

/// A whole body. A large one counts against the uploads until it is dropped.
#[derive(Default)]
pub(super) struct ReceivedBody {
    pub(super) bytes: Bytes,
    _slot: Option<(OwnedSemaphorePermit, SessionSlot)>,
}

/// Bounds the memory of all bodies together.
pub(super) struct BodyReader(Arc<SessionLimits>);

impl BodyReader {
    pub(super) fn new() -> BodyReader {
        BodyReader(Arc::new(SessionLimits::new(UPLOADS_MAX.0, UPLOADS_MAX.1)))
    }

    /// Reads a body. One that is cut short is an error, never a shorter body.
    pub(super) async fn read(
        &self,
        mut body: Body,
        bytes_max: usize,
        client: IpAddr,
    ) -> Result<ReceivedBody, Failure> {
        if body.size_hint().lower() > bytes_max as u64 {
            return Err(too_large(bytes_max));
        }
        let began = clock::now();
        let mut bytes = Vec::new();
        let mut slot = None;
        loop {
            let deadline = deadline(began, bytes.len());
            let data = match tokio::time::timeout_at(deadline.into(), body.frame()).await {
                Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
                Ok(None) => return Ok(ReceivedBody { bytes: bytes.into(), _slot: slot }),
                Ok(Some(Err(_))) => {
                    return Err(Failure::malformed("The request was cut short. Send it again."));
                }
                Err(_) => {
                    return Err(Failure::new(
                        Kind::TooSlow,
                        "The request arrived too slowly. Send it again.",
                    ));
                }
            };
            let length = bytes.len() + data.len();
            if length > bytes_max {
                return Err(too_large(bytes_max));
            }
            if length > BODY_BYTES_MAX && slot.is_none() {
                let free = self.0.acquire_permit().zip(self.0.acquire_slot(client, ClientClass::Untrusted));
                let busy =
                    || Failure::new(Kind::TooMany, "Too many uploads are under way. Try again shortly.");
                slot = Some(free.ok_or_else(busy)?);
            }
            bytes.extend_from_slice(&data);
        }
    }
}

/// Returns the time by which more of a body must arrive.
fn deadline(began: Instant, received_bytes: usize) -> Instant {
    let earned = Duration::from_secs((received_bytes / BYTES_PER_S_MIN) as u64);
    (began + earned).min(clock::now()) + PAUSE_MAX
}

/// Discards input for as long as it comes at a body's pace. Many clients read no answer before
/// they have sent everything.
pub(super) async fn discard(stream: &mut (impl AsyncRead + Unpin)) {
    let began = clock::now();
    let mut buffer = vec![0; 16 << 10];
    let mut total = 0;
    let mut until = began + LINGER;
    while let Ok(Ok(length @ 1..)) = tokio::time::timeout_at(until.into(), stream.read(&mut buffer)).await {
        total += length;
        until = deadline(began, total).min(began + DISCARD_MAX);
        if until <= clock::now() {
            return;
        }
    }
}

fn too_large(bytes_max: usize) -> Failure {
    let limit = match bytes_max >> 20 {
        0 => format!("{} KiB", bytes_max >> 10),
        mib => format!("{mib} MiB"),
    };
    Failure::new(Kind::TooLarge, format!("This request may have at most {limit}. Send less at a time."))
}

/// Returns a `Content-Type` in lower case and without parameters.
pub(super) fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// The fields of a posted form, and its files by field name.
pub(crate) type PostedForm = (Fields, Vec<(String, Upload)>);

/// Reads a form in either encoding that browsers use. Any other body has no fields.
pub async fn parse_form(content_type: &str, bytes: Bytes) -> Result<PostedForm, Failure> {
    match media_type(content_type).as_str() {
        "application/x-www-form-urlencoded" => Ok((Fields::parse(&bytes)?, Vec::new())),
        "multipart/form-data" => {
            let form = parse_multipart(content_type, bytes).await;
            form.ok_or_else(|| Failure::malformed("The upload is damaged or incomplete. Send it again."))
        }
        _ => Ok(PostedForm::default()),
    }
}

async fn parse_multipart(content_type: &str, bytes: Bytes) -> Option<PostedForm> {
    let mut request = Request::builder().header("content-type", content_type).body(Body::from(bytes)).ok()?;
    DefaultBodyLimit::disable().apply(&mut request);
    let mut parts = Multipart::from_request(request, &()).await.ok()?;
    let (mut fields, mut files) = PostedForm::default();
    for _ in 0..FIELDS_MAX {
        let Some(part) = parts.next_field().await.ok()? else { return Some((fields, files)) };
        let field = part.name()?.to_string();
        let file_name = part.file_name().map(str::to_string);
        let bytes = part.bytes().await.ok()?;
        match file_name {
            // Browsers send an empty part if no file was chosen.
            Some(name) if name.is_empty() && bytes.is_empty() => {}
            Some(name) => files.push((field, Upload { name, bytes })),
            None => fields.0.push((field, String::from_utf8_lossy(&bytes).into_owned())),
        }
    }
    None
}
