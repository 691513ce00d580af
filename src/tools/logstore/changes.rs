//! Lists what was changed since some time, so that an operator can repeat it after a restore.
//!
//! The activity names an import of mailboxes with its counts, and not each address. A customer has
//! to repeat that. The last quarter of a minute before the loss is missing from any store.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use holdfast_control::operations::log_stores::protocol::{Change, Changes};
use holdfast_core::queue::tables::audit::{AuditRecord, Stage};
use holdfast_events::trace::rows::row::SERVICE;
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::activity::{Activity, ActivityKind, ActorKind};
use serde::Deserialize;
use serde_json::Value;

use super::store::Store;

/// Most changes in one answer.
const CHANGES_MAX: usize = 10_000;

#[derive(Deserialize)]
struct ActRow {
    time: Time,
    kind: String,
    record: Value,
}

/// Reads a row of `owner`, if it tells of a change that somebody made.
fn change_in(owner: &str, row: &str) -> Option<Change> {
    memchr::memmem::find(row.as_bytes(), b"\"record\":")?;
    let ActRow { time, kind, record } = serde_json::from_str(row).ok()?;
    let customer = (owner != SERVICE).then(|| owner.into());
    if kind == "audit" {
        let event = serde_json::from_value::<AuditRecord>(record).ok()?.event;
        let is_change = event.stage == Stage::Done && !event.action.starts_with("logs manifest");
        return is_change.then_some(Change {
            time,
            customer,
            domain: None,
            by: event.operator,
            text: event.action,
        });
    }
    let entry = serde_json::from_value::<Activity>(record).ok()?.without_envelopes();
    let is_change = entry.kind == ActivityKind::Change && entry.actor.kind != ActorKind::Service;
    is_change.then_some(Change {
        time,
        customer,
        domain: entry.domain,
        by: entry.actor.name,
        text: entry.text,
    })
}

impl Store {
    pub(super) fn changes(&self, since: Time) -> anyhow::Result<Changes> {
        // That puts all rows into files, whose folders name their owners.
        self.spool.split(&[])?;
        let mut all = BTreeSet::new();
        let mut is_cut = false;
        for owner in self.layout.clear_owners()? {
            self.read_all_rows(&owner, since, &mut |_, rows| {
                all.extend(
                    rows.lines().filter_map(|row| change_in(&owner, row)).filter(|it| it.time >= since),
                );
                while all.len() > CHANGES_MAX {
                    all.pop_last();
                    is_cut = true;
                }
                ControlFlow::Continue(())
            })?;
        }
        Ok(Changes { items: all.into_iter().collect(), horizon: self.horizon(), is_cut })
    }
}
