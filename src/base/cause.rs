//! Pure. Puts errors of the system and of the TLS library into plain words.
//!
//! The rewording works on text, because these errors also arrive within chains of other errors and
//! from other nodes. The tests pin the library's wording.

use std::fmt::Display;

/// Rewords the text after a marker. Returns the replacement for both, and the bytes that it used.
type Rule = fn(&str) -> Option<(String, usize)>;

const RULES: [(&str, Rule); 13] = [
    (" (os error ", |rest| Some((String::new(), rest.find(')')? + 1))),
    ("invalid peer certificate: ", |rest| named("invalid peer certificate: ", rest)),
    ("under the authority of TLSA: ", |rest| named("under the authority of TLSA: ", rest)),
    ("received fatal alert: ", |rest| named("received fatal alert: ", rest)),
    ("peer is incompatible: ", |rest| named("peer is incompatible: ", rest)),
    ("peer misbehaved: ", |rest| named("peer misbehaved: ", rest)),
    ("keys may not be consistent: ", |rest| named("", rest)),
    ("received corrupt message of type ", |rest| Some((NOT_TLS.into(), debug_len(rest)?))),
    ("DnsName(", unwrapped),
    ("IpAddress(", unwrapped),
    ("certificate expired: verification time ", |rest| dated("certificate expired on", "after ", rest)),
    ("certificate not valid yet: verification time ", |rest| {
        dated("certificate not valid before", "before ", rest)
    }),
    (" message: got ", |rest| {
        let (got, wanted) = rest.split_once(" when expecting ")?;
        let names = wanted.split(" or ").map_while(debug_len).map(|len| len + " or ".len());
        Some((" message".into(), got.len() + " when expecting".len() + names.sum::<usize>().checked_sub(3)?))
    }),
];

const NOT_TLS: &str = "the other side does not speak TLS here";
const NO_VERSION: &str = "no common TLS version; those before 1.2 are never used";
const NO_CIPHER: &str = "no common cipher; ECDHE with AES-GCM or ChaCha20 is needed";

/// Whole phrases and their replacements.
const PHRASES: [(&str, &str); 3] = [
    (
        "peer closed connection without sending TLS close_notify: \
         https://docs.rs/rustls/latest/rustls/manual/_03_howto/index.html#unexpected-eof",
        "the other side closed the connection without ending TLS",
    ),
    ("tls handshake eof", "the other side closed the connection"),
    ("unexpected error: ", ""),
];

/// Parts of the library's names for errors, with their meanings. The first match wins.
const MEANINGS: [(&str, &str); 22] = [
    ("UnknownIssuer", "no trusted authority issued it"),
    ("CaUsedAsEndEntity", "it is self-signed or an authority's own, and not trusted"),
    ("UnsupportedCertVersion", "it has the outdated X.509 version 1, and is not trusted"),
    ("NotValidForName", "certificate not valid for name of the host"),
    ("NotValidYet", "certificate not valid yet"),
    ("CertificateExpired", "the other side says that our certificate has expired"),
    ("Expired", "certificate expired"),
    ("BadSignature", "a signature is wrong, or made by an RSA key below 2048 bits"),
    ("UnsupportedSignatureAlgorithm", "it is signed by an unsupported algorithm, such as SHA-1"),
    ("BadEncoding", "it is malformed"),
    ("Eku", "it is not meant for this purpose"),
    ("KeyMismatch", "the key does not belong to the certificate"),
    ("UnknownCA", "the other side does not trust the authority of our certificate"),
    ("CertificateRequired", "the other side demands a client certificate"),
    ("BadCertificate", "the other side does not accept our certificate"),
    ("CertificateUnknown", "the other side does not accept our certificate"),
    ("HandshakeFailure", "handshake failure; the other side wants another cipher, or a client certificate"),
    ("Version", NO_VERSION),
    ("Tls12NotOffered", NO_VERSION),
    ("Tls13Required", NO_VERSION),
    ("NoCipherSuitesInCommon", NO_CIPHER),
    ("InsufficientSecurity", NO_CIPHER),
];

/// Returns the text of `error` without error numbers, names of types and Unix times.
pub fn plain(error: impl Display) -> String {
    let mut text = error.to_string();
    for (marker, rule) in RULES {
        let mut from = 0;
        while let Some(start) = text[from..].find(marker).map(|at| from + at) {
            from = start + marker.len();
            if let Some((words, used)) =
                rule(&text[from..]).filter(|(_, used)| text.is_char_boundary(from + used))
            {
                text.replace_range(start..from + used, &words);
                from = start + words.len();
            }
        }
    }
    PHRASES.iter().fold(text, |text, (phrase, words)| text.replace(phrase, words))
}

/// Explains an error that prints only its name, such as `UnknownIssuer`.
pub fn meaning(name: &str) -> String {
    if let Some((_, meaning)) = MEANINGS.iter().find(|(part, _)| name.contains(part)) {
        return (*meaning).into();
    }
    let inner = name.trim_start_matches("Other(").trim_start_matches("OtherError(");
    let letters = inner.chars().take_while(char::is_ascii_alphanumeric);
    let spaced = letters.flat_map(|c| [c.is_ascii_uppercase().then_some(' '), Some(c.to_ascii_lowercase())]);
    spaced.flatten().collect::<String>().trim_start().into()
}

fn named(prefix: &str, rest: &str) -> Option<(String, usize)> {
    let len = debug_len(rest)?;
    Some((format!("{prefix}{}", meaning(&rest[..len])), len))
}

/// Measures the value at the start of `text`: a capitalised name, with its fields if it has any.
fn debug_len(text: &str) -> Option<usize> {
    text.chars().next().filter(char::is_ascii_uppercase)?;
    let name = text.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(text.len());
    if !text[name..].starts_with('(') && !text[name..].starts_with(" {") {
        return Some(name);
    }
    let mut depth = 0;
    let end = text.bytes().position(|byte| {
        depth += i32::from(b"({".contains(&byte)) - i32::from(b")}".contains(&byte));
        depth == 0 && b")}".contains(&byte)
    });
    Some(end? + 1)
}

fn unwrapped(rest: &str) -> Option<(String, usize)> {
    let (inner, _) = rest.split_once(')')?;
    Some((inner.trim_matches(['"', '\\']).into(), inner.len() + 1))
}

/// Replaces the library's three numbers with the date that follows `word`.
fn dated(words: &str, word: &str, rest: &str) -> Option<(String, usize)> {
    let (before, after) = rest.split_once(word)?;
    let time = chrono::DateTime::from_timestamp(after.split(' ').next()?.parse().ok()?, 0)?;
    Some((
        format!("{words} {}", time.format("%Y-%m-%d %H:%M UTC")),
        before.len() + word.len() + after.find(')')? + 1,
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rustls::pki_types::UnixTime;
    use rustls::{AlertDescription, CertificateError as Bad, Error, HandshakeType, OtherError};

    use super::*;

    #[test]
    fn no_debug_text_is_left() {
        let day = |n: u64| UnixTime::since_unix_epoch(Duration::from_secs(n * 86_400));
        let other = |error: webpki::Error| Bad::Other(OtherError(Arc::new(error))).into();
        let names = vec!["DnsName(\"a.example\")".into(), "IpAddress(192.0.2.1)".into()];
        let expect_types = vec![HandshakeType::ServerHello, HandshakeType::HelloRetryRequest];
        let cases: [(Error, &str); 12] = [
            (Bad::UnknownIssuer.into(), "certificate: no trusted authority issued it"),
            (other(webpki::Error::CaUsedAsEndEntity), "an authority's own, and not trusted"),
            (other(webpki::Error::PathLenConstraintViolated), "certificate: path len constraint violated"),
            (
                Bad::ExpiredContext { time: day(9), not_after: day(1) }.into(),
                "expired on 1970-01-02 00:00 UTC",
            ),
            (
                Bad::NotValidYetContext { time: day(1), not_before: day(9) }.into(),
                "before 1970-01-10 00:00 UTC",
            ),
            (
                Bad::NotValidForNameContext { expected: "b.example".try_into().unwrap(), presented: names }
                    .into(),
                "only valid for a.example or 192.0.2.1",
            ),
            (Error::AlertReceived(AlertDescription::ProtocolVersion), NO_VERSION),
            (Error::AlertReceived(AlertDescription::InternalError), "alert: internal error"),
            (rustls::PeerIncompatible::NoCipherSuitesInCommon.into(), NO_CIPHER),
            (rustls::InvalidMessage::InvalidContentType.into(), NOT_TLS),
            (rustls::InconsistentKeys::KeyMismatch.into(), "does not belong to the certificate"),
            (
                Error::InappropriateHandshakeMessage { expect_types, got_type: HandshakeType::Finished },
                "unexpected handshake message",
            ),
        ];
        for (error, end) in cases {
            let text = plain(format_args!("node 1: {error}; more"));
            assert!(text.starts_with("node 1: ") && text.ends_with(&format!("{end}; more")), "{text}");
        }
        assert_eq!(plain(std::io::Error::from_raw_os_error(111)), "Connection refused");
        for kept in ["550 5.1.1 no (such) user", "DnsName(", "peer misbehaved: \u{fc}", "a message: got "] {
            assert_eq!(plain(kept), kept);
        }
    }
}
