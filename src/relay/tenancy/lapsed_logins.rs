//! Pure. Deletes the sessions and links of mailbox users who may no longer log in.
//!
//! Such a record is refused while its mailbox is unlisted. It must be gone before the mailbox is
//! listed again, because the address may then be somebody else's.

use memchr::memmem::Finder;
use serde::Deserialize;

use super::error::{ServiceError, ServiceResult};
use super::kind::Kind;
use super::principal::Principal;
use super::record::{Prefix, decode};
use super::session::Subject;
use super::transaction::Transaction;

/// Most records that one change deletes, so that it fits into a log entry.
const DELETIONS_MAX: usize = 500;

/// The field that sessions and links share.
#[derive(Deserialize)]
struct Login {
    subject: Subject,
}

/// Deletes lapsed sessions and links of `domain`. The caller repeats it until it writes nothing.
pub fn end_some(tx: &mut Transaction<'_>, domain: &str) -> ServiceResult<()> {
    let (ending, mut lapsed) = (format!("@{domain}\""), Vec::new());
    let finder = Finder::new(&ending);
    for kind in [Kind::Session, Kind::LoginLink] {
        let logins = Prefix::<Login>::new(kind, "");
        for (name, bytes) in tx.scan(logins.as_str(), None).filter(|(_, bytes)| finder.find(bytes).is_some())
        {
            if lapsed.len() == DELETIONS_MAX {
                break;
            }
            let Login { subject } = decode(bytes)?;
            if matches!(Principal::of_subject(tx, &subject), Err(ServiceError::Unauthenticated)) {
                lapsed.push(logins.key(name));
            }
        }
    }
    lapsed.iter().for_each(|key| tx.delete(key));
    Ok(())
}
