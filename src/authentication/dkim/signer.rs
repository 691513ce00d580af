//! Pure. Our own `DKIM-Signature` field (RFC 6376 §5).

use data_encoding::BASE64;

use super::body::{BodyHash, BodyHasher};
use super::canonical::{Form, header_hash};
use super::signing_key::{KeyError, MODULUS_BYTES_MAX, SigningKey};
use super::tags::dns_name;
use crate::header::{self, Header, RawField};

/// Longest field that [`Signer::sign`] returns.
pub const SIGNATURE_BYTES_MAX: usize = 4096;

/// Longest `h=` before folding. Beyond it, the topmost of the most repeated fields stay unsigned.
const NAMES_BYTES_MAX: usize = 2600;
/// Room for all other tags but `b=`: 253 bytes of names, the time, the body hash and fixed text.
const OTHER_TAGS_BYTES_MAX: usize = 450;
/// Widest line, unless a domain or selector is wider (RFC 5322 §2.1.1).
const COLUMNS_MAX: usize = 78;
/// Characters of `b=` on one line.
const VALUE_COLUMNS: usize = 72;

// Folding adds three bytes to lines of fifty or more, which is less than a fifteenth.
const _: () = assert!(
    (NAMES_BYTES_MAX + OTHER_TAGS_BYTES_MAX + MODULUS_BYTES_MAX.div_ceil(3) * 4) * 16 / 15
        <= SIGNATURE_BYTES_MAX
);

/// Longest field that is signed. Postfix cuts one at 100 KiB, and others do so earlier.
const FIELD_BYTES_MAX: usize = 32_000;

const LABEL: &str = "DKIM-Signature";

/// Fields that we sign, each once more than it occurs, so that none can be added (RFC 6376 §8.15).
const SIGNED: [&str; 16] = [
    "from",
    "sender",
    "reply-to",
    "to",
    "cc",
    "subject",
    "date",
    "message-id",
    "in-reply-to",
    "references",
    "mime-version",
    "content-type",
    "content-transfer-encoding",
    "list-id",
    "list-unsubscribe",
    "list-unsubscribe-post",
];

/// A key, and the name under which it is published.
#[derive(Clone, Copy, Debug)]
pub struct Signer<'a> {
    /// The private key.
    pub key: &'a SigningKey,
    /// The signing domain, in ASCII.
    pub domain: &'a str,
    /// The key's selector within `domain`.
    pub selector: &'a str,
}

impl Signer<'_> {
    /// Checks that selector and domain make a DNS name.
    ///
    /// # Errors
    /// If they do not.
    pub fn check_name(&self) -> Result<(), KeyError> {
        let name = format!("{}._domainkey.{}", self.selector, self.domain);
        dns_name(name.as_bytes()).map(drop).ok_or(KeyError::BadName)
    }

    /// Returns the folded field with its final CRLF, to be put above `header`.
    ///
    /// # Errors
    /// If selector and domain do not make a DNS name, or the cryptographic library fails.
    pub fn sign(&self, header: &Header<'_>, body: &BodyHash, now_unix_s: u64) -> Result<Vec<u8>, KeyError> {
        self.check_name()?;
        let Signer { key, domain, selector } = self;
        let names = names_to_sign(header);
        let mut field = format!("{LABEL}: v=1; a=rsa-sha256; c=relaxed/relaxed; t={now_unix_s};");
        append(&mut field, " ", &format!("d={domain};"));
        append(&mut field, " ", &format!("s={selector};"));
        for (index, name) in names.iter().enumerate() {
            let (gap, tag) = if index == 0 { (" ", "h=") } else { ("", "") };
            let end = if index + 1 == names.len() { ';' } else { ':' };
            append(&mut field, gap, &format!("{tag}{name}{end}"));
        }
        append(&mut field, " ", &format!("bh={};", BASE64.encode(&body.0)));
        let mut field = (field + "\r\n\tb=").into_bytes();

        let unsigned = RawField { label: LABEL.as_bytes(), value: &field[LABEL.len() + 1..] };
        let names: Vec<_> = names.into_iter().map(str::as_bytes).collect();
        let value = BASE64.encode(&key.sign(&header_hash(header, &names, unsigned, Form::Relaxed))?);
        let lines: Vec<_> = value.as_bytes().chunks(VALUE_COLUMNS).collect();
        field.extend(lines.join(&b"\r\n\t"[..]));
        field.extend(b"\r\n");
        Ok(field)
    }

    /// Returns the field for a whole message. One without an empty line is all header.
    ///
    /// # Errors
    /// As [`Signer::sign`].
    pub fn sign_message(&self, message: &[u8], now_unix_s: u64) -> Result<Vec<u8>, KeyError> {
        let (fields, body) = match header::end(message) {
            Some(end) => (&message[..end.fields_bytes], &message[end.body_offset..]),
            None => (message, &[][..]),
        };
        let mut hasher = BodyHasher::new();
        hasher.update(body);
        self.sign(&Header::parse(fields), &hasher.finish(), now_unix_s)
    }
}

/// Returns the names for `h=`. They take turns, so that a flood of one field displaces no other.
fn names_to_sign(header: &Header<'_>) -> Vec<&'static str> {
    let mut wanted = [1_usize; SIGNED.len()];
    for field in header.fields() {
        if let Some(index) = SIGNED.iter().position(|name| field.is(name)) {
            let is_long = field.value.len() > FIELD_BYTES_MAX && !field.is("from");
            wanted[index] = if is_long || wanted[index] == 0 { 0 } else { wanted[index] + 1 };
        }
    }
    let mut names = Vec::new();
    let mut bytes = 0;
    for turn in 0..wanted.into_iter().max().unwrap_or(0) {
        for (name, _) in SIGNED.into_iter().zip(wanted).filter(|(_, times)| *times > turn) {
            bytes += name.len() + 1;
            if bytes > NAMES_BYTES_MAX {
                return names;
            }
            names.push(name);
        }
    }
    names
}

/// Appends `word` after `gap`, or on a new line if this one would exceed `COLUMNS_MAX`.
fn append(field: &mut String, gap: &str, word: &str) {
    let column = field.len() - field.rfind('\n').map_or(0, |at| at + 1);
    field.push_str(if column + gap.len() + word.len() > COLUMNS_MAX { "\r\n\t" } else { gap });
    field.push_str(word);
}
