//! HTTP/1.1 over TLS, one request per connection, and what tests ask of a response.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde_json::Value;
use socket2::{Domain, Socket, Type};

use super::form::Form;
use super::html::{self, elements};
use crate::tls::Stream;

/// The one name under which all nodes serve the panel.
pub const HOST: &str = "panel.holdfast.test";
/// The value of `[panel] url`.
pub const ORIGIN: &str = "https://panel.holdfast.test";
const TIMEOUT: Duration = Duration::from_secs(90);

/// A request. `Host` and `Content-Length` are added unless it has them.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The method.
    pub method: String,
    /// The path and query.
    pub path: String,
    /// Header names and values.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Request {
    /// A request for a path, or for a URL of the panel.
    pub fn new(method: &str, path: &str) -> Request {
        let path = path.trim_start_matches(ORIGIN).split('#').next().unwrap_or_default();
        Request { method: method.into(), path: path.into(), ..Request::default() }
    }

    /// The request by which a browser submits a form, with its `Origin`.
    pub fn of_form(form: &Form) -> Request {
        if form.method == "GET" {
            let path = form.action.split(['?', '#']).next().unwrap_or_default();
            return Request::new("GET", &format!("{path}?{}", form.query()));
        }
        let (kind, body) = form.encode();
        Request::new("POST", &form.action).header("Origin", ORIGIN).body(&kind, &body)
    }

    /// Sets or replaces a header.
    pub fn header(self, name: &str, value: &str) -> Request {
        let mut request = self.without(name);
        request.headers.push((name.into(), value.into()));
        request
    }

    /// Removes a header.
    pub fn without(mut self, name: &str) -> Request {
        self.headers.retain(|(header, _)| !header.eq_ignore_ascii_case(name));
        self
    }

    /// Sets the body and its type.
    pub fn body(mut self, content_type: &str, body: &[u8]) -> Request {
        self.body = body.into();
        self.header("Content-Type", content_type)
    }

    /// Sets a JSON body; `null` sets none.
    pub fn json(self, body: &Value) -> Request {
        if body.is_null() { self } else { self.body("application/json", body.to_string().as_bytes()) }
    }

    pub(super) fn or_header(self, name: &str, value: &str) -> Request {
        if find_header(&self.headers, name).is_some() { self } else { self.header(name, value) }
    }

    fn encode(self) -> Vec<u8> {
        let length = self.body.len().to_string();
        let request = self.or_header("Host", HOST).or_header("Content-Length", &length);
        let mut head = format!("{} {} HTTP/1.1\r\n", request.method, request.path);
        head.extend(request.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        [head.as_bytes(), b"Connection: close\r\n\r\n", &request.body].concat()
    }
}

fn find_header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers.iter().find(|(header, _)| header.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

/// The node that a client talks to, and the loopback address that it comes from.
#[derive(Clone, Debug)]
pub struct Endpoint {
    addresses: Vec<SocketAddr>,
    /// The node's id.
    pub node: u64,
    /// The client's address.
    pub source: IpAddr,
}

impl Endpoint {
    /// The first of the nodes that listen at `addresses`, reached from 127.0.0.1.
    pub fn new(addresses: Vec<SocketAddr>) -> Endpoint {
        Endpoint { addresses, node: 1, source: Ipv4Addr::LOCALHOST.into() }
    }

    /// The address of a node's panel.
    pub fn address(&self, node: u64) -> SocketAddr {
        self.addresses[node as usize - 1]
    }

    /// Opens a TLS connection, for tests that write their own bytes.
    pub fn connect(&self) -> io::Result<impl Read + Write + Send + use<>> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(self.source, 0).into())?;
        socket.connect(&self.address(self.node).into())?;
        socket.set_tcp_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Stream::encrypt(socket.into())
    }

    /// Sends a request as it is.
    pub fn try_send(&self, request: Request) -> io::Result<Response> {
        let mut stream = self.connect()?;
        let mut bytes = Vec::new();
        let path = request.path.clone();
        // A server may answer and close before it has read the body, so a response outranks errors.
        let written = stream.write_all(&request.encode()).and_then(|()| stream.flush());
        let read = stream.read_to_end(&mut bytes);
        Response::parse(path, &bytes)
            .ok_or_else(|| written.and(read).err().unwrap_or(io::Error::other("no HTTP response")))
    }

    /// As [`Endpoint::try_send`], where a response must come.
    pub fn send(&self, request: Request) -> Response {
        let what = format!("{} {} on node {}", request.method, request.path, self.node);
        self.try_send(request).unwrap_or_else(|error| panic!("{what}: {error}"))
    }
}

/// A page or an answer of the API.
#[derive(Clone, Debug)]
pub struct Response {
    /// The path and query that were requested.
    pub path: String,
    /// The status code.
    pub status: u16,
    /// Header names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

impl Response {
    fn parse(path: String, bytes: &[u8]) -> Option<Response> {
        let (head, body) = bytes.split_at(memchr::memmem::find(bytes, b"\r\n\r\n")? + 4);
        let head = String::from_utf8_lossy(head);
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let headers = head.lines().skip(1).filter_map(|line| line.split_once(':'));
        let headers: Vec<_> =
            headers.map(|(name, value)| (name.to_lowercase(), value.trim().into())).collect();
        let is_chunked = find_header(&headers, "transfer-encoding").is_some();
        let body = if is_chunked { join_chunks(body)? } else { body.to_vec() };
        // Pages let addresses break, which would hide them from a search of the body.
        Some(Response { path, status, headers, body: String::from_utf8_lossy(&body).replace("<wbr>", "") })
    }

    /// The first header of this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    /// The `ETag`, with its quotes.
    pub fn etag(&self) -> String {
        self.header("etag").unwrap_or_else(|| panic!("no ETag in {self}")).into()
    }

    /// The body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("no JSON in {self}"))
    }

    /// The string at a JSON pointer such as `/person/id`.
    pub fn string(&self, pointer: &str) -> String {
        let json = self.json();
        let found = json.pointer(pointer).and_then(Value::as_str);
        found.unwrap_or_else(|| panic!("no string at {pointer} in {self}")).into()
    }

    /// Whether it is a page.
    pub fn is_html(&self) -> bool {
        self.header("content-type").is_some_and(|kind| kind.starts_with("text/html"))
    }

    /// The text of a page without markup, or any other body as it is.
    pub fn text(&self) -> String {
        if self.is_html() { html::text(&self.body) } else { self.body.clone() }
    }

    /// The lines to copy that contain `part`, as they stand on the page.
    pub fn lines_with(&self, part: &str) -> String {
        let blocks = self.body.split("<pre><code>").skip(1).filter_map(|it| it.split("</code>").next());
        blocks
            .map(html::unescape)
            .find(|it| it.contains(part))
            .unwrap_or_else(|| panic!("no {part} in {self}"))
    }

    /// The text of the element with this id.
    pub fn text_of(&self, id: &str) -> String {
        let found = elements(&self.body).find(|element| element.attribute("id").as_deref() == Some(id));
        found.unwrap_or_else(|| panic!("no #{id} in {self}")).text()
    }

    /// Whether the page has a script other than the panel's own.
    pub fn has_foreign_script(&self) -> bool {
        const OWN: &str = concat!("<script>", include_str!("../../../src/panel/panel.js"), "</script>");
        html::elements(&self.body.replacen(OWN, "", 1)).any(|it| it.tag == "script")
    }

    /// The codes on the page of new recovery codes.
    pub fn recovery_codes(&self) -> Vec<String> {
        let digits = Vec::from_iter(self.text_of("recovery-codes").chars().filter(char::is_ascii_digit));
        digits.chunks(16).map(String::from_iter).collect()
    }

    /// Text and target of every link.
    pub fn links(&self) -> Vec<(String, String)> {
        let own = self.path.split('?').next().unwrap_or_default();
        let resolve = |href: String| if href.starts_with('?') { format!("{own}{href}") } else { href };
        let anchors = elements(&self.body).filter(|element| element.tag == "a");
        anchors.filter_map(|anchor| Some((anchor.text(), resolve(anchor.attribute("href")?)))).collect()
    }

    /// The target of the link with this text, or else of the first that contains it.
    pub fn link(&self, text: &str) -> String {
        let links = self.links().into_iter().filter(|link| link.0.contains(text));
        links.min_by_key(|link| link.0 != text).unwrap_or_else(|| panic!("no link {text:?} in {self}")).1
    }

    /// Every form, once for each of its buttons.
    pub fn forms(&self) -> Vec<Form> {
        Form::all(&self.body, &self.path)
    }

    /// The form whose button has this text, or else the first whose button contains it.
    pub fn form(&self, button: &str) -> Form {
        let forms = self.forms().into_iter().filter(|form| form.button.contains(button));
        let found = forms.min_by_key(|form| form.button != button);
        found.unwrap_or_else(|| panic!("no button {button:?} in {self}"))
    }

    /// The first form that has this field.
    pub fn form_with(&self, field: &str) -> Form {
        let found = self.forms().into_iter().find(|form| form.has(field));
        found.unwrap_or_else(|| panic!("no field {field:?} in {self}"))
    }

    /// Asserts the status code.
    #[track_caller]
    pub fn assert_status(self, status: u16) -> Response {
        assert!(self.status == status, "expected {status}, got {self}");
        self
    }

    /// Asserts a status code of 2xx.
    #[track_caller]
    pub fn assert_ok(self) -> Response {
        assert!((200..300).contains(&self.status), "expected success, got {self}");
        self
    }

    /// Asserts that [`Response::text`] contains `text`.
    #[track_caller]
    pub fn assert_text(self, text: &str) -> Response {
        assert!(self.text().contains(text), "expected {text:?} in {self}");
        self
    }
}

impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} for {}: {:.3000}", self.status, self.path, self.text())
    }
}

fn join_chunks(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let (line, after) = rest.split_at(memchr::memchr(b'\n', rest)? + 1);
        let size = usize::from_str_radix(str::from_utf8(line).ok()?.trim(), 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.extend(after.get(..size)?);
        rest = after.get(size + 2..)?;
    }
}
