//! A message that arrived at the test's mail server.

use super::http::ORIGIN;

/// A message, split into header and decoded body.
#[derive(Clone, Debug)]
pub struct Mail {
    /// The header as it arrived.
    pub header: String,
    /// The plain text without its transfer encoding.
    pub body: String,
    /// The same of the HTML part; empty if there is none.
    pub html: String,
}

impl Mail {
    /// Reads a message. A body of the type `multipart/mixed` or `multipart/report` is left whole.
    pub fn parse(octets: &[u8]) -> Mail {
        let text = String::from_utf8_lossy(octets);
        let (header, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let part = |index: usize| {
            let boundary = header.split("boundary=\"").nth(1).and_then(|it| it.split('"').next());
            let parts = format!("\r\n{body}");
            let part = parts.split(&format!("\r\n--{}", boundary.expect("a boundary"))).nth(index + 1);
            Mail::parse(part.expect("a part").trim_start().as_bytes()).body
        };
        let has = |words: &str| header.to_lowercase().contains(words);
        let (body, html) = if has("content-type: multipart/alternative") {
            (part(0).into(), part(1))
        } else if has("content-type: multipart/related") {
            (part(0).into(), String::new())
        } else if has("transfer-encoding: base64") {
            (data_encoding::BASE64_MIME.decode(body.as_bytes()).expect("valid base64"), String::new())
        } else if has("transfer-encoding: quoted-printable") {
            (unquote(&body.replace("=\r\n", "")), String::new())
        } else {
            (body.into(), String::new())
        };
        Mail { header: header.into(), body: String::from_utf8_lossy(&body).into_owned(), html }
    }

    /// The first link to the panel.
    pub fn link(&self) -> String {
        let link = self.body.split_whitespace().find(|word| word.starts_with(ORIGIN));
        link.unwrap_or_else(|| panic!("no link in {self:?}")).into()
    }
}

fn unquote(text: &str) -> Vec<u8> {
    let mut parts = text.split('=');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).expect("valid quoted-printable"));
        bytes.extend(part[2..].bytes());
    }
    bytes
}
