//! An authenticator app (RFC 6238: SHA-1, 30 seconds, six digits).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;

use crate::tools::wait_for;

/// The second factor of one person.
#[derive(Debug)]
pub struct Totp {
    /// The key in base32, without spaces.
    pub key: String,
    last_step: AtomicU64,
}

impl Totp {
    /// Takes the key as the panel shows it.
    pub fn new(key: &str) -> Totp {
        Totp { key: key.replace(' ', "").to_uppercase(), last_step: AtomicU64::new(0) }
    }

    /// The present time step.
    pub fn step() -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970").as_secs() / 30
    }

    /// The code of a time step.
    pub fn code_at(&self, step: u64) -> String {
        let key = data_encoding::BASE32_NOPAD.decode(self.key.as_bytes()).expect("a key in base32");
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &key), &step.to_be_bytes());
        let word = &tag.as_ref()[usize::from(tag.as_ref()[19] & 15)..];
        format!("{:06}", u32::from_be_bytes([word[0] & 0x7f, word[1], word[2], word[3]]) % 1_000_000)
    }

    /// An unused code. Two come at once, since the panel accepts the next step; a third waits.
    pub fn next_code(&self) -> String {
        let step = Totp::step().max(self.last_step.load(Ordering::SeqCst) + 1);
        self.last_step.store(step, Ordering::SeqCst);
        wait_for("the next TOTP step", || step <= Totp::step() + 1);
        self.code_at(step)
    }
}
