//! Pure. The ACME account, which all nodes derive from one secret, and its answer to a challenge.
//!
//! The answer depends only on the token and the account (RFC 8555 §8.1). So a node answers the
//! challenges of all others, in any datacenter, without hearing of their orders.

use anyhow::Context;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use data_encoding::BASE64URL_NOPAD;
use holdfast_base::http::responder::{Response, respond};
use holdfast_tenancy::secret::keyed_hash;
use rustls::pki_types::PrivatePkcs8KeyDer;

/// The path of challenges, up to the token.
pub(super) const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// A P-256 key in PKCS #8, up to its 32 secret bytes (RFC 5915).
const PKCS8_HEAD: &[u8] = b"\x30\x41\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
    \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x27\x30\x25\x02\x01\x01\x04\x20";

pub(super) struct AccountKey {
    pub(super) pkcs8: PrivatePkcs8KeyDer<'static>,
    /// The digest of its public half (RFC 7638).
    pub(super) thumbprint: String,
}

impl AccountKey {
    /// Derives the key from the first key in the text of a valid keyring.
    pub(super) fn derive(keyring: &str) -> anyhow::Result<AccountKey> {
        let mut lines = keyring.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        let secret = lines.find(|line| !line.is_empty()).unwrap_or_default().to_ascii_lowercase();
        let pkcs8 = [PKCS8_HEAD, &keyed_hash(secret.as_bytes(), "acme account", b"")].concat();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &pkcs8);
        let pair = pair.ok().context("its first key gives no account; make another")?;
        // The first byte says that both coordinates follow.
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|coordinate| BASE64URL_NOPAD.encode(coordinate));
        let jwk = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
        let thumbprint = BASE64URL_NOPAD.encode(digest(&SHA256, jwk.as_bytes()).as_ref());
        Ok(AccountKey { pkcs8: pkcs8.into(), thumbprint })
    }

    /// Returns the text that proves the account to whoever sent `token`.
    pub(super) fn authorization(&self, token: &str) -> String {
        format!("{token}.{}", self.thumbprint)
    }

    /// Returns the whole response to a request line.
    pub(super) fn answer(&self, request: &str) -> String {
        // Only base64url is echoed, so the answer can carry no markup.
        let is_token = |token: &&str| {
            !token.is_empty()
                && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        respond(request, |path| match path.strip_prefix(CHALLENGE_PATH).filter(is_token) {
            Some(token) => Response { body: self.authorization(token), ..Response::line("200 OK", "") },
            None => Response::line("404 Not Found", "This port only serves certificate checks. Use https://"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_key_decides_the_account_and_only_tokens_are_echoed() {
        let first = "0a".repeat(32);
        let second = "0b".repeat(32);
        let of = |text: &str| AccountKey::derive(text).unwrap();
        let key = of(&first);
        let written = format!("# since May\r\n\r\n {} # new\r\n{second}\r\n", first.to_uppercase());
        assert_eq!(of(&written).thumbprint, key.thumbprint);
        assert_ne!(of(&second).thumbprint, key.thumbprint);
        let ask = |token: &str| key.answer(&format!("GET {CHALLENGE_PATH}{token} HTTP/1.1"));
        assert!(ask("a-Z_9").ends_with(&format!("\r\n\r\na-Z_9.{}", key.thumbprint)));
        for token in ["", "<script>", "a/b", "a.b", "%3c"] {
            assert!(ask(token).starts_with("HTTP/1.1 404"), "{token}");
        }
    }
}
