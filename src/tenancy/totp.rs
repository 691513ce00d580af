//! Pure. Time-based one-time passwords (RFC 6238) with the parameters that every app supports:
//! HMAC-SHA-1, six digits, steps of 30 seconds.

use aws_lc_rs::{constant_time, hmac};
use data_encoding::BASE32_NOPAD;

/// The key length that RFC 4226 §4 recommends.
pub const KEY_BYTES: usize = 20;
const STEP_S: u64 = 30;

/// The secret that a person's authenticator app shares with the cluster.
pub struct TotpKey(pub [u8; KEY_BYTES]);

impl TotpKey {
    /// Parses the output of [`TotpKey::base32`].
    pub fn parse(text: &str) -> Option<TotpKey> {
        BASE32_NOPAD.decode(text.as_bytes()).ok()?.try_into().ok().map(TotpKey)
    }

    /// Returns the key as apps accept it.
    pub fn base32(&self) -> String {
        BASE32_NOPAD.encode(&self.0)
    }

    /// Returns the `otpauth` URI for a QR code. `account` becomes the entry's name in the app.
    pub fn uri(&self, issuer: &str, account: &str) -> String {
        let encode = |byte: u8| {
            if byte.is_ascii_alphanumeric() || b"-._@".contains(&byte) {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02X}")
            }
        };
        // Apps split the label at a colon, even an encoded one.
        let [issuer, account] =
            [issuer, account].map(|it| String::from_iter(it.replace(':', " ").bytes().map(encode)));
        format!("otpauth://totp/{issuer}:{account}?secret={}&issuer={issuer}", self.base32())
    }

    /// Returns the code that an app shows at `unix_s`.
    pub fn code(&self, unix_s: u64) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &self.0);
        let tag = hmac::sign(&key, &(unix_s / STEP_S).to_be_bytes());
        // Dynamic truncation, RFC 4226 §5.3.
        let part = &tag.as_ref()[usize::from(tag.as_ref()[19] & 0xf)..];
        format!("{:06}", u32::from_be_bytes([part[0] & 0x7f, part[1], part[2], part[3]]) % 1_000_000)
    }

    /// Returns the step of `code` if it is within one step of `unix_s` and later than `used_step`.
    /// The caller stores the result, so that no code works twice (RFC 6238 §5.2).
    pub fn verify(&self, code: &str, unix_s: u64, used_step: u64) -> Option<u64> {
        let typed: String = code.split_whitespace().collect();
        let matches = |step: &u64| {
            let expected = self.code(step * STEP_S);
            constant_time::verify_slices_are_equal(expected.as_bytes(), typed.as_bytes()).is_ok()
        };
        let now = unix_s / STEP_S;
        (now.saturating_sub(1)..=now + 1).filter(matches).max().filter(|step| *step > used_step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: TotpKey = TotpKey(*b"12345678901234567890");

    #[test]
    fn codes_match_the_vectors_of_rfc_6238() {
        for (unix_s, code) in
            [(59, "287082"), (1_111_111_109, "081804"), (1_234_567_890, "005924"), (20_000_000_000, "353130")]
        {
            assert_eq!(KEY.code(unix_s), code);
        }
    }

    #[test]
    fn a_code_works_once_and_within_one_step() {
        let steps = |used| [98, 99, 100, 101, 102].map(|step| KEY.verify(&KEY.code(step * 30), 3010, used));
        assert_eq!(steps(0), [None, Some(99), Some(100), Some(101), None]);
        assert_eq!(steps(100), [None, None, None, Some(101), None]);
        assert_eq!(KEY.verify(" 287 082", 59, 0), Some(1));
        for bad in ["", "28708", "2870820", "+287082"] {
            assert_eq!(KEY.verify(bad, 59, 0), None, "{bad}");
        }
    }

    #[test]
    fn an_account_name_cannot_add_parameters_to_the_uri() {
        assert_eq!(
            KEY.uri("Holdfast", "a?secret=b@example.org"),
            "otpauth://totp/Holdfast:a%3Fsecret%3Db@example.org\
             ?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=Holdfast"
        );
    }
}
