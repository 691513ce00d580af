//! Pure. Deletes the sessions and links of mailbox users who may no longer log in.
//!
//! Such a record is refused while its mailbox is unlisted. It must be gone before the mailbox is
//! listed again, because the address may then be somebody else's.

use std::collections::BTreeSet;

use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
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

/// Deletes the sessions and links of `domain` that have lapsed, or whose name is among `ended`.
///
/// The caller repeats it until it writes nothing.
pub fn end_some(tx: &mut Transaction<'_>, domain: &str, ended: &BTreeSet<&str>) -> ServiceResult<()> {
    let ending = format!("@{domain}\"");
    let mut lapsed = Vec::new();
    let finder = Finder::new(&ending);
    for kind in [Kind::Session, Kind::LoginLink] {
        let logins = Prefix::<Login>::new(kind, "");
        for (name, bytes) in tx.scan(logins.as_str(), None).filter(|(_, bytes)| finder.find(bytes).is_some())
        {
            if lapsed.len() == DELETIONS_MAX {
                break;
            }
            let Login { subject } = decode(bytes)?;
            let is_ended = |address: &str| {
                Mailbox::parse_international(address)
                    .is_ok_and(|it| ended.contains(&*mailboxes::name(it.local())))
            };
            if matches!(&subject, Subject::Mailbox { address, .. } if is_ended(address))
                || matches!(Principal::of_subject(tx, &subject), Err(ServiceError::Unauthenticated))
            {
                lapsed.push(logins.key(name));
            }
        }
    }
    lapsed.iter().for_each(|key| tx.delete(key));
    Ok(())
}
