//! Pure. Reads a TSIG key (RFC 8945) as Knot's `keymgr -t` or BIND's `tsig-keygen` writes it.

use data_encoding::BASE64;
use hickory_resolver::proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_resolver::proto::rr::{Name, TSigner};

/// Seconds by which the two clocks may differ (RFC 8945 §10).
const FUDGE_S: u16 = 300;
const REMEDY: &str = "make a key with `keymgr -t holdfast hmac-sha256`";

/// A key, in the words of its file. It has no `Debug`, because it holds the secret.
pub struct TsigKey {
    /// The key's name.
    pub name: String,
    /// Such as `hmac-sha256`.
    pub algorithm: String,
    /// The secret, in Base64.
    pub secret: String,
    pub(super) signer: TSigner,
}

impl TsigKey {
    /// Reads the first key in `text`.
    ///
    /// # Errors
    /// What is missing or wrong, and the remedy. The text never has the secret.
    pub fn parse(text: &str) -> Result<TsigKey, String> {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let lines = lines.filter(|line| !line.trim_start().starts_with(['#', '/']));
        let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"':;{}".contains(c)));
        let words = Vec::from_iter(words.filter(|word| !["", "-"].contains(word)));
        let after = |name: &str| words.windows(2).find(|pair| pair[0] == name).map(|pair| pair[1].to_owned());
        let missing = |what: &str| format!("it has no {what}; {REMEDY}");
        let name = after("id").or_else(|| after("key")).ok_or_else(|| missing("key name"))?;
        let algorithm = after("algorithm").ok_or_else(|| missing("algorithm"))?.to_ascii_lowercase();
        let secret = after("secret").ok_or_else(|| missing("secret"))?;
        let kind = match &*algorithm {
            "hmac-sha256" => TsigAlgorithm::HmacSha256,
            "hmac-sha384" => TsigAlgorithm::HmacSha384,
            "hmac-sha512" => TsigAlgorithm::HmacSha512,
            _ => return Err(format!("its algorithm is not hmac-sha256, -sha384 or -sha512; {REMEDY}")),
        };
        let bytes =
            BASE64.decode(secret.as_bytes()).map_err(|_| format!("its secret is not Base64; {REMEDY}"))?;
        let signer =
            Name::from_ascii(&name).ok().and_then(|name| TSigner::new(bytes, kind, name, FUDGE_S).ok());
        let signer = signer.ok_or_else(|| format!("its name is no domain name; {REMEDY}"))?;
        Ok(TsigKey { name, algorithm, secret, signer })
    }
}

#[test]
fn both_formats_are_read_and_no_error_shows_the_secret() {
    let knot = "# hmac-sha256:holdfast:c2VjcmV0\nkey:\n  - id: holdfast\n    algorithm: hmac-sha256\n    secret: c2VjcmV0\n";
    let bind = "key \"holdfast\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0\";\n};\n";
    for text in [knot, bind, &format!("\u{feff}{}", knot.replace('\n', "\r\n")), &bind.replace('\n', " ")] {
        let key = TsigKey::parse(text).unwrap();
        assert_eq!((&*key.name, key.signer.key()), ("holdfast", &b"secret"[..]));
    }
    for text in ["", "c2VjcmV0", &knot.replace("sha256", "md5"), &bind.replace("V0", "V0!")] {
        let why = TsigKey::parse(text).err().unwrap();
        assert!(why.contains("keymgr") && !why.contains("c2Vj"), "{why}");
    }
}
