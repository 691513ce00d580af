//! Pure. Verifies the nodes' audit logs: each by itself, against the others, and against a head
//! that was noted earlier.
//!
//! A record's `hash` can be recomputed with standard tools:
//!
//! ```text
//! holdfast audit --records | tail -1 |
//!   jq -r '.number,.previous,.act,.stage,.unix_ms,.node,.operator,.role,.action,.messages' |
//!   sha256sum
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use holdfast_core::queue::tables::audit::{AuditRecord, RECORDS_MAX};

/// A record's number and hash, which vouch for all records up to it. Written `NUMBER:HASH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    number: u64,
    hash: String,
}

impl From<&AuditRecord> for Head {
    fn from(record: &AuditRecord) -> Head {
        Head { number: record.number, hash: record.hash.clone() }
    }
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.number, self.hash)
    }
}

impl FromStr for Head {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Head, Self::Err> {
        let is_hash = |hash: &str| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        let parts = text.split_once(':').filter(|(_, hash)| is_hash(hash));
        let head = parts.and_then(|(number, hash)| {
            Some(Head { number: number.parse().ok()?, hash: hash.to_ascii_lowercase() })
        });
        head.ok_or("write NUMBER:HASH, as `holdfast audit` prints it after `head`")
    }
}

/// Collects the chains of several nodes. A node that is merely behind is no fault.
#[derive(Default)]
pub struct ChainVerifier {
    /// Each record's hash, with the first node that showed it.
    hashes: BTreeMap<u64, (String, u64)>,
}

impl ChainVerifier {
    /// Checks all records of `node`.
    ///
    /// # Errors
    /// The first fault.
    pub fn add(&mut self, node: u64, records: &[AuditRecord]) -> Result<(), String> {
        if let Some(first) = records.first().filter(|first| first.number > 1 && records.len() < RECORDS_MAX) {
            return Err(format!("the records before {} are missing", first.number));
        }
        let mut last = None;
        for record in records {
            if !record.continues(last) {
                return Err(format!("the chain is broken at record {}", record.number));
            }
            last = Some(record);
        }
        for AuditRecord { number, hash, .. } in records {
            let (known, other) = self.hashes.entry(*number).or_insert_with(|| (hash.clone(), node));
            if known != hash {
                return Err(format!("record {number} differs from that of node {other}"));
            }
        }
        Ok(())
    }

    /// Returns the newest head of any node.
    pub fn head(&self) -> Option<Head> {
        self.hashes.last_key_value().map(|(number, (hash, _))| Head { number: *number, hash: hash.clone() })
    }

    /// Checks that the chains continue `noted`.
    ///
    /// # Errors
    /// If its record has changed, is missing, or is too old to be kept.
    pub fn check_noted(&self, noted: &Head) -> Result<(), String> {
        let number = noted.number;
        let newest = self.head().map_or(0, |head| head.number);
        match self.hashes.get(&number) {
            Some((hash, _)) if *hash == noted.hash => Ok(()),
            Some(_) => Err(format!("record {number} does not have the noted hash")),
            None if number > newest => {
                Err(format!("the log ends at record {newest}, before the noted record {number}"))
            }
            None => Err(format!("the noted record {number} is no longer kept: give a later head")),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::queue::tables::audit::{AuditEvent, Stage};

    use super::*;

    fn chain(acts: impl IntoIterator<Item = u64>) -> Vec<AuditRecord> {
        let mut records = Vec::new();
        for act in acts {
            records.push(AuditRecord::after(records.last(), AuditEvent::example(act, Stage::Done)));
        }
        records
    }

    #[test]
    fn any_change_to_an_audit_chain_is_found() {
        let changes: [fn(&mut Vec<AuditRecord>); 12] = [
            |all| all[1].event.act += 1,
            |all| all[1].event.stage = Stage::Failed,
            |all| all[1].event.unix_ms += 1,
            |all| all[1].event.node += 1,
            |all| all[1].event.operator.push('x'),
            |all| all[1].event.role.push('x'),
            |all| all[1].event.action.push('x'),
            |all| all[2].event.messages = 0,
            |all| all[1] = chain([1, 9]).remove(1),
            |all| all.swap(1, 2),
            |all| drop(all.remove(1)),
            |all| drop(all.remove(0)),
        ];
        for (case, change) in changes.iter().enumerate() {
            let mut records = chain(1..=3);
            change(&mut records);
            assert!(ChainVerifier::default().add(1, &records).is_err(), "case {case}");
        }
    }

    #[test]
    fn a_rewritten_audit_chain_differs_from_other_nodes_and_from_a_noted_head() {
        let mut verifier = ChainVerifier::default();
        assert_eq!((verifier.add(1, &chain(1..=2)), verifier.add(2, &chain(1..=3))), (Ok(()), Ok(())));
        assert_eq!(verifier.add(3, &chain([1, 2, 9])).unwrap_err(), "record 3 differs from that of node 2");
        let noted = |acts: &[u64]| verifier.check_noted(&chain(acts.to_vec()).last().unwrap().into()).is_ok();
        assert_eq!([noted(&[1, 2]), noted(&[9, 2]), noted(&[1, 2, 3, 4])], [true, false, false]);
    }

    #[test]
    fn an_audit_chain_verifies_after_its_oldest_records_have_gone() {
        let records = chain(0..RECORDS_MAX as u64 + 2);
        let mut verifier = ChainVerifier::default();
        assert_eq!(verifier.add(1, &records[2..]), Ok(()));
        assert_eq!(verifier.check_noted(&(&records[2]).into()), Ok(()));
        assert!(verifier.check_noted(&(&records[0]).into()).unwrap_err().contains("no longer kept"));
    }
}
