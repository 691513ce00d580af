//! Pure. The forms that a session has sent lately, so that a reload repeats no change.
//!
//! A reload thus creates no second API key, and resets no account again. An invitation's page keeps
//! showing the same secret of the second factor in the same browser.

use super::error::{ServiceError, ServiceResult};
use super::kind::Kind;
use super::record::Key;
use super::secret;
use super::session::Session;
use super::transaction::Transaction;

/// Forms that are remembered for a session. A further one pushes the oldest out.
const FORMS_MAX: usize = 100;
/// Digits of the hash of a form's id that are kept.
const HASH_CHARS: usize = 16;

/// Notes that `session` sends the form `id`. Fails with [`ServiceError::Changed`] if it has before.
pub fn add(tx: &mut Transaction<'_>, session: &Session, id: &str) -> ServiceResult<()> {
    let key = Key::<Vec<String>>::new(Kind::SentForms, &session.id);
    let mut sent = tx.get(&key)?.unwrap_or_default();
    let hash = secret::hash(id)[..HASH_CHARS].to_string();
    if sent.contains(&hash) {
        return Err(ServiceError::Changed);
    }
    sent.insert(0, hash);
    sent.truncate(FORMS_MAX);
    tx.put_until(&key, &sent, session.expires_at)
}
