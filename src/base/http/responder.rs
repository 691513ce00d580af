//! Pure. Answers one request with plain text, from its first line. The connection then closes.

/// The media type of a response that names no other.
const TEXT: &str = "text/plain";

/// A response.
pub struct Response {
    /// The status code and its phrase.
    pub status: &'static str,
    /// The media type.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

impl Response {
    /// Returns a response of one line.
    pub fn line(status: &'static str, text: impl std::fmt::Display) -> Response {
        Response { status, content_type: TEXT, body: format!("{text}\n") }
    }
}

/// Returns the bytes that answer `request_line`. `page` gets the path, without any query.
pub fn respond(request_line: &str, page: impl FnOnce(&str) -> Response) -> String {
    let mut words = request_line.split_whitespace();
    let method = words.next();
    let path = words.next().and_then(|target| target.split('?').next());
    let Response { status, content_type, body } = match method {
        Some("GET" | "HEAD") => page(path.unwrap_or_default()),
        _ => Response::line("405 Method Not Allowed", "GET"),
    };
    let length = body.len();
    let body = if method == Some("HEAD") { "" } else { &body };
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}
