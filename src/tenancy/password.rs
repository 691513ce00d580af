//! Pure. The rules for a new password, and its hash.

use std::collections::BTreeSet;

use argon2::{Algorithm, Argon2, Params, Version};
use data_encoding::BASE64_NOPAD;

/// Fewest characters of a password.
pub const CHARS_MIN: usize = 12;
const CHARS_MAX: usize = 256;
const DISTINCT_CHARS_MIN: usize = 5;

/// Cost of Argon2id. Stored hashes depend on both values.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;

/// Checks a new password for the account `address`. The error is a message for its owner.
pub fn check(password: &str, address: &str) -> Result<(), String> {
    let length = password.chars().count();
    if !(CHARS_MIN..=CHARS_MAX).contains(&length) {
        return Err(format!("Use {CHARS_MIN} to {CHARS_MAX} characters. This password has {length}."));
    }
    if password.chars().collect::<BTreeSet<_>>().len() < DISTINCT_CHARS_MIN {
        return Err(format!("Use at least {DISTINCT_CHARS_MIN} different characters."));
    }
    if password.to_lowercase().contains(address) {
        return Err("Choose a password that does not contain your address.".into());
    }
    Ok(())
}

/// Hashes a password, which occupies a core for tens of milliseconds. Fails if `salt` has fewer
/// than 8 bytes.
pub fn hash(password: &str, salt: &[u8]) -> Option<String> {
    let params = Params::new(MEMORY_KIB, PASSES, 1, None).ok()?;
    let mut output = [0; 32];
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon2.hash_password_into(password.as_bytes(), salt, &mut output).ok()?;
    Some(format!("argon2id,m={MEMORY_KIB},t={PASSES}${}", BASE64_NOPAD.encode(&output)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weak_passwords_are_refused() {
        for weak in ["", "äöüäöüéèêàâ", "abababababababab", "1Oncall@example.org", &"abcde".repeat(52)]
        {
            assert!(check(weak, "oncall@example.org").is_err(), "{weak}");
        }
        assert_eq!(check("twelve chars", "oncall@example.org"), Ok(()));
    }

    #[test]
    fn the_hash_is_standard_argon2id_with_fixed_costs() {
        // As the reference implementation computes it.
        let expected = "argon2id,m=19456,t=2$cZH/5KrKPoNdSquxRe5P3XQptYcPBAzBKVhC1Xum3Qg";
        assert_eq!(hash("twelve chars", b"saltsalt").unwrap(), expected);
    }
}
