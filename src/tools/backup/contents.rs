//! Pure. Reads a whole backup, which shows it valid, and counts what it holds.

use std::collections::BTreeSet;
use std::io::Read;

use holdfast_base::tls::operator::Operator;
use holdfast_control::operations::audit_chain::Head;
use holdfast_core::queue::service_state::StateItem;
use holdfast_core::queue::tables::restore_state::BackupId;
use holdfast_core::queue::tagged::Tags;
use holdfast_storage::Keyring;
use holdfast_tenancy::dkim_keys::DkimKeys;
use holdfast_tenancy::is_too_new;
use holdfast_tenancy::kind::Kind;
use serde::Serialize;

use super::file::{BadBackup, Header, Reader};

/// The numbers of things in a backup. Scripts depend on the serialized names.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub routes: u64,
    pub mailboxes: u64,
    pub pauses: u64,
    pub customers: u64,
    pub people: u64,
    pub api_keys: u64,
    pub revocations: u64,
    pub audit_records: u64,
}

/// The summary of a valid backup.
#[derive(Debug)]
pub struct Contents {
    pub header: Header,
    pub id: BackupId,
    pub bytes: u64,
    pub parts: u64,
    pub counts: Counts,
    /// The tags of its routes.
    pub(crate) tags: Tags,
    /// The ids of the wrapping keys that open its DKIM keys.
    pub wrapping_keys: BTreeSet<u32>,
    /// The last record of its audit log.
    pub audit_head: Option<Head>,
    /// True if it revokes the operator who reads it.
    pub revokes_reader: bool,
}

impl Contents {
    /// Reads `input` to its end, on behalf of `operator`.
    pub fn read(
        input: impl Read,
        keys: &Keyring,
        operator: Option<&Operator>,
    ) -> Result<Contents, BadBackup> {
        let mut reader = Reader::open(input)?;
        let mut counts = Counts::default();
        let mut tags = Tags::new();
        let mut wrapping_keys = BTreeSet::new();
        let mut parts = 0;
        let mut audit_head = None;
        let mut revokes_reader = false;
        let [customer, person, api_key] =
            [Kind::Customer, Kind::Person, Kind::ApiKey].map(|kind| kind.key(""));
        while let Some(part) = reader.next_part(keys)? {
            parts += 1;
            for item in part.0 {
                tags.extend(item.required_tags());
                match item {
                    StateItem::Revocation(revoked) => {
                        counts.revocations += 1;
                        revokes_reader |= operator.is_some_and(|it| {
                            it.name == revoked.name && it.issued_unix_ms <= revoked.until_unix_ms
                        });
                    }
                    StateItem::Pause(..) => counts.pauses += 1,
                    StateItem::Route(..) => counts.routes += 1,
                    StateItem::Mailboxes { names, .. } => counts.mailboxes += names.len() as u64,
                    StateItem::Record(record) if record.value.as_deref().is_some_and(is_too_new) => {
                        return Err(BadBackup::Newer(
                            "it has records of the panel that this one cannot read".into(),
                        ));
                    }
                    StateItem::Record(record) => {
                        let value = record.value.filter(|_| Kind::of(&record.key) == Some(Kind::Dkim));
                        let keys = value.and_then(|it| serde_json::from_slice::<DkimKeys>(&it).ok());
                        wrapping_keys.extend(keys.unwrap_or_default().wrapping_keys());
                        counts.customers += u64::from(record.key.starts_with(&customer));
                        counts.people += u64::from(record.key.starts_with(&person));
                        counts.api_keys += u64::from(record.key.starts_with(&api_key));
                    }
                    StateItem::Audit(record) => {
                        counts.audit_records += 1;
                        audit_head = Some(Head::from(&record));
                    }
                    StateItem::Policy(_) => {}
                }
            }
        }
        let (id, bytes) = reader.position();
        Ok(Contents {
            header: reader.header,
            id,
            bytes,
            parts,
            counts,
            tags,
            wrapping_keys,
            audit_head,
            revokes_reader,
        })
    }
}
