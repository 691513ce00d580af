//! Pure. Recognises encrypted mail as it streams by, which rspamd does only in part.
//!
//! | in any part | is encrypted |
//! | --- | --- |
//! | `application/pkcs7-mime`, also with `x-` | unless it is `signed-data` or `certs-only` |
//! | `multipart/encrypted` | always |
//! | a first line that begins a PGP message, plain or in base64 | always |
//!
//! The result chooses a mark. Encrypted mail is scored too, so feigning it gains nothing.
//!
//! The same pass finds attached RAR archives, for a node whose rspamd does not report them, and
//! `signed-data`, which clamd does not open.

/// Bytes of a line, and of a `Content-Type` field, that are looked at.
const LOOKED_AT_MAX: usize = 1000;
const PGP_STARTS: [&[u8]; 2] = [b"-----BEGIN PGP MESSAGE-----", b"LS0tLS1CRUdJTiBQR1AgTUVTU0FHRS0tLS0t"];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Header,
    /// Within the field `Content-Type`.
    ContentType,
    /// Before a part's first line of text.
    BodyStart,
    Body,
}

/// The state of the search.
#[derive(Default)]
pub struct Detector {
    place: Place,
    line: Vec<u8>,
    /// The part's `Content-Type` in lower case, without blanks and quotes.
    content_type: String,
    has_parts: bool,
    is_found: bool,
    has_rar: bool,
    has_signed_data: bool,
}

impl Detector {
    /// Takes the next bytes of the message.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && (self.has_parts || self.place != Place::Body) {
            let end = memchr::memchr(b'\n', bytes);
            let (line, rest) = bytes.split_at(end.map_or(bytes.len(), |end| end + 1));
            self.line.extend_from_slice(&line[..line.len().min(LOOKED_AT_MAX - self.line.len())]);
            if end.is_some() {
                self.end_line();
            }
            bytes = rest;
        }
    }

    /// True if a part so far is a RAR archive in base64.
    pub fn has_rar(&self) -> bool {
        self.has_rar
    }

    /// True if a part so far lies within its S/MIME signature.
    pub fn has_signed_data(&self) -> bool {
        self.has_signed_data
    }

    /// Returns true if a part is encrypted.
    pub fn finish(mut self) -> bool {
        self.end_line();
        self.is_found
    }

    fn end_line(&mut self) {
        let mut buffer = std::mem::take(&mut self.line);
        let line = buffer.trim_ascii_end();
        let value = line.split_at_checked(13).filter(|(name, _)| name.eq_ignore_ascii_case(b"content-type:"));
        self.place = match (self.place, value) {
            (Place::Header | Place::ContentType, _) if line.is_empty() => self.end_header(),
            (Place::ContentType, _) if line[0].is_ascii_whitespace() => self.add_to_type(line),
            (Place::Header | Place::ContentType, Some((_, value))) => self.add_to_type(value),
            (Place::Header | Place::ContentType, None) => Place::Header,
            (Place::BodyStart, _) if line.is_empty() => Place::BodyStart,
            (place, _) => {
                self.is_found |=
                    place == Place::BodyStart && PGP_STARTS.iter().any(|it| line.starts_with(it));
                self.has_rar |= place == Place::BodyStart && line.starts_with(b"UmFyIRoH");
                if self.has_parts && line.starts_with(b"--") { Place::Header } else { Place::Body }
            }
        };
        buffer.clear();
        self.line = buffer;
    }

    fn add_to_type(&mut self, bytes: &[u8]) -> Place {
        let kept = bytes.iter().filter(|byte| byte.is_ascii_graphic() && **byte != b'"');
        let room = LOOKED_AT_MAX - self.content_type.len();
        self.content_type.extend(kept.take(room).map(|byte| char::from(byte.to_ascii_lowercase())));
        Place::ContentType
    }

    fn end_header(&mut self) -> Place {
        let field = std::mem::take(&mut self.content_type);
        let kind = field.split([';', '(']).next().unwrap_or_default();
        let is_readable =
            ["smime-type=signed-data", "smime-type=certs-only"].iter().any(|it| field.contains(it));
        self.has_parts |= kind.starts_with("multipart/");
        let is_smime = matches!(kind, "application/pkcs7-mime" | "application/x-pkcs7-mime");
        self.is_found |= kind == "multipart/encrypted" || is_smime && !is_readable;
        self.has_signed_data |= is_smime && field.contains("smime-type=signed-data");
        if kind == "message/rfc822" { Place::Header } else { Place::BodyStart }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_is_found_however_the_message_is_cut() {
        let within = |part: &str| {
            format!("Content-Type: multipart/mixed; boundary=b\n\n--b\n\nHello\n--b\n{part}\n--b--\n")
        };
        for (part, expected) in [
            ("Content-Type: application/pkcs7-mime; smime-type=enveloped-data\n\nMIAG", true),
            ("content-TYPE:\n Application/X-PKCS7-MIME;\n\tname=smime.p7m\n\nMIAG", true),
            ("Content-Type: application/pkcs7-mime;\n smime-type=\"signed-data\"\n\nMIAG", false),
            ("Content-Type: application/pkcs7-mime; smime-type=certs-only\n\nMIAG", false),
            ("Content-Type: application/pkcs7-signature\n\nMIAG", false),
            ("Content-Type: multipart/encrypted; boundary=c\n\n--c", true),
            ("Content-Type: message/rfc822\n\nContent-Type: multipart/encrypted\n\nx", true),
            ("Subject: x\n\n\n-----BEGIN PGP MESSAGE-----", true),
            ("Subject: x\n\nLS0tLS1CRUdJTiBQR1AgTUVTU0FHRS0tLS0tCg==\n", true),
            ("Subject: x\n\n-----BEGIN PGP SIGNED MESSAGE-----\n", false),
            ("Subject: multipart/encrypted\n\nIt begins with\n-----BEGIN PGP MESSAGE-----\n", false),
            ("Subject: x\n\nContent-Type: multipart/encrypted\n\n", false),
        ] {
            for (message, step) in [(part.into(), 1), (part.into(), 999), (within(part), 7)] {
                let mut detector = Detector::default();
                message
                    .replace('\n', "\r\n")
                    .as_bytes()
                    .chunks(step)
                    .for_each(|bytes| detector.update(bytes));
                assert_eq!(detector.finish(), expected, "{message}");
            }
        }
    }
}
