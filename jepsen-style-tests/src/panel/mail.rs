//! A message that arrived at the test's mail server.

use super::http::ORIGIN;

/// A message, split into header and decoded body.
#[derive(Clone, Debug)]
pub struct Mail {
    /// The header as it arrived.
    pub header: String,
    /// The body without its transfer encoding.
    pub body: String,
}

impl Mail {
    /// Reads a message of one part.
    pub fn parse(octets: &[u8]) -> Mail {
        let text = String::from_utf8_lossy(octets);
        let (header, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let is_encoded = |name: &str| header.to_lowercase().contains(&format!("transfer-encoding: {name}"));
        let body = if is_encoded("base64") {
            data_encoding::BASE64_MIME.decode(body.as_bytes()).expect("valid base64")
        } else if is_encoded("quoted-printable") {
            unquote(&body.replace("=\r\n", ""))
        } else {
            body.into()
        };
        Mail { header: header.into(), body: String::from_utf8_lossy(&body).into_owned() }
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
