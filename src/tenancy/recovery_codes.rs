//! Pure. Recovery codes: each stands in once for the second factor, and never for the password.
//!
//! A code has only digits, so it fits the field and the keypad of the second factor.

use super::error::ServiceResult;
use super::person::Person;
use super::secret;
use super::transaction::Transaction;

/// The number of codes that a person gets.
pub const COUNT: usize = 10;
/// Digits of a code, which make 53 bits.
const DIGITS: usize = 16;

/// The way in which a person has shown their second factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Factor {
    /// A code of the app.
    App,
    /// A recovery code.
    RecoveryCode,
}

impl Person {
    fn hash_of_code(&self, typed: &str) -> String {
        secret::hash(&format!(
            "{}/{}",
            self.id,
            String::from_iter(typed.chars().filter(char::is_ascii_digit))
        ))
    }

    /// Replaces the recovery codes, and saves the person. Returns them, for the only time.
    pub fn renew_recovery_codes(&mut self, tx: &mut Transaction<'_>) -> ServiceResult<Vec<String>> {
        let mut draw = || {
            let random = tx.random();
            let digits = format!(
                "{:0DIGITS$}",
                u128::from_be_bytes(std::array::from_fn(|at| random[at])) % 10_u128.pow(DIGITS as u32)
            );
            Vec::from_iter((0..DIGITS).step_by(4).map(|at| &digits[at..at + 4])).join("-")
        };
        let codes = Vec::from_iter((0..COUNT).map(|_| draw()));
        self.recovery_codes = codes.iter().map(|code| self.hash_of_code(code)).collect();
        self.save(tx).map(|()| codes)
    }

    /// Uses up a code of the app or a recovery code, and saves the person. `None` if it is neither.
    pub fn spend_any_code(&mut self, tx: &mut Transaction<'_>, code: &str) -> ServiceResult<Option<Factor>> {
        if self.spend_code(tx, code)? {
            return Ok(Some(Factor::App));
        }
        let hash = self.hash_of_code(code);
        let Some(at) = self.recovery_codes.iter().position(|known| secret::equal(known, &hash)) else {
            return Ok(None);
        };
        self.recovery_codes.remove(at);
        self.save(tx).map(|()| Some(Factor::RecoveryCode))
    }
}
