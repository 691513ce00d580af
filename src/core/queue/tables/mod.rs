//! Pure. The replicated state other than messages, and the list of tables that have their own rows.
//!
//! | file | content |
//! | --- | --- |
//! | `small_tables` | written whole at each checkpoint: time, recent ids, pauses, pieces, tags |
//! | `routes`, `pauses` | each domain's settings, their lookup and their changes; paused domains |
//! | `route_summary` | what is derived from all routes |
//! | `table` | `trait Table`, for tables that are checkpointed row by row |
//! | `mailboxes`, `greylist`, `audit`, `revocations`, `sts_policies` | one such table each |
//! | `records`, `change_results`, `traffic` | such tables that the state machine changes itself |
//! | `record_partitions`, `recent_keys` | the bounds of the records; those that changed last |
//! | `sending` | customers' outgoing recipients, reached limits and refusals |
//! | `settings_journal` | the recent changes of a fleet's settings |
//! | `last_changes` | the last change of each of those settings |
//! | `restore_state` | whether a restore is awaited or under way |
//! | `models` | the bodies of the filter's learned models |
//! | `forks` | mail that was saved from another history, and the reports of that |
//! | `saved` | `trait SavedTable`, for tables that are backed up |
//! | `checkpointed_map` | a map of expiring rows, to build tables from |
//! | `row_codec` | the encoding of rows |
//!
//! To add a table, implement `Table` in a new file, append a `Command` variant with a new feature
//! level, and add a line to `row_tables!` below. The state machine does not change.

pub mod audit;
mod change_results;
pub(super) mod checkpointed_map;
pub mod forks;
pub mod greylist;
pub mod last_changes;
pub mod mailboxes;
pub mod models;
pub mod pauses;
pub mod recent_keys;
pub mod record_partitions;
pub mod records;
pub mod restore_state;
pub mod revocations;
pub mod route_summary;
pub mod routes;
pub(super) mod row_codec;
mod saved;
pub mod sending;
pub mod settings_journal;
pub(super) mod small_tables;
pub mod sts_policies;
pub(super) mod table;
pub mod traffic;

use holdfast_cluster::{Delta, LogIndex, RowSource, SnapshotChunk};

use self::saved::SavedTable;
use self::table::{TABLE_ROWS_FROM, Table};
use super::answer::CommandResult;
use super::command::Command;
use super::fleet::marks;
use super::message::ClusterTime;
use super::service_state::StateItems;

/// Copies a `saved` table for a backup, and leaves an `unsaved` one out. No other word compiles.
macro_rules! save {
    (saved, $type:ty, $table:expr, $now:expr) => {
        Some((!<$type>::IS_FIRST, $table.save($now)))
    };
    (unsaved, $type:ty, $table:expr, $now:expr) => {
        None
    };
}

/// Defines `RowTables` from lines of `saved field: Table => Command::Variant { fields }`. A table
/// that is not backed up begins with `unsaved`. One without a command of its own has no arrow.
macro_rules! row_tables {
    ($($backup:ident $name:ident: $table:ty $(=> Command::$variant:ident { $($field:ident),+ })?,)+) => {
        /// All tables with their own rows. Each method forwards to its namesake in [`Table`].
        #[derive(Default)]
        pub(crate) struct RowTables {
            $(pub(crate) $name: $table,)+
        }

        const _: () = {
            let mut free_from = TABLE_ROWS_FROM;
            $(
                assert!(free_from <= <$table>::KEYS.start, "row keys overlap or are out of order");
                free_from = <$table>::KEYS.end;
            )+
            assert!(free_from > TABLE_ROWS_FROM);
        };

        impl RowTables {
            /// Returns true also for a command of no table.
            pub(crate) fn admits(&self, command: Command, no_room: bool) -> bool {
                match command {
                    $($(Command::$variant { $($field),+ } => self.$name.admits(&($($field,)+), no_room),)?)+
                    _ => true,
                }
            }

            /// Returns `None` for a command of no table.
            pub(crate) fn apply(
                &mut self,
                at: LogIndex,
                now: ClusterTime,
                command: Command,
            ) -> Option<CommandResult> {
                match command {
                    $($(Command::$variant { $($field),+ } => {
                        Some(self.$name.apply(at, now, ($($field,)+)))
                    })?)+
                    _ => None,
                }
            }

            pub(crate) fn expire(&mut self, now: ClusterTime) {
                $(self.$name.expire(now);)+
            }

            /// Appends each table's changes to `delta`.
            pub(crate) fn delta(&mut self, delta: &mut Delta) {
                $(
                    let (rows, gone) = self.$name.delta();
                    delta.rows.extend(rows);
                    delta.gone.extend(gone);
                )+
            }

            pub(crate) fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + use<> {
                std::iter::empty()$(.chain(self.$name.snapshot()))+
            }

            /// Copies the tables that are backed up.
            pub(crate) fn save(&self, now: ClusterTime) -> StateItems {
                let tables = [$(save!($backup, $table, self.$name, now)),+];
                let mut tables: Vec<(bool, StateItems)> = tables.into_iter().flatten().collect();
                tables.sort_by_key(|(is_later, _)| *is_later);
                Box::new(tables.into_iter().flat_map(|(_, items)| items))
            }

            pub(crate) fn load(rows: Option<&dyn RowSource>) -> Result<RowTables, String> {
                Ok(RowTables { $($name: <$table>::load(rows)?,)+ })
            }

            pub(crate) fn describe_row(row: &[u8]) -> Option<String> {
                [$(<$table>::describe_row),+].iter().find_map(|describe| describe(row))
            }
        }
    };
}

// In the order of their row keys. Counts and cursors of mail are not backed up.
row_tables! {
    saved mailboxes: mailboxes::Mailboxes => Command::Mailboxes { domain, change, only_if },
    unsaved greylist: greylist::Greylist => Command::Greylist { triplets, networks },
    saved routes: routes::Routes,
    saved audit: audit::AuditLog => Command::Audit { events },
    saved revocations: revocations::Revocations => Command::Revoke { revocation },
    saved records: records::PanelRecords,
    unsaved change_results: change_results::ChangeResults,
    unsaved traffic: traffic::Traffic,
    unsaved marks: marks::Marks,
    unsaved sending: sending::Sending => Command::Refusals { by_customer },
    unsaved settings_journal: settings_journal::SettingsJournal,
    unsaved last_changes: last_changes::LastChanges,
    unsaved restore: restore_state::RestoreTable,
    unsaved models: models::Models,
    unsaved forks: forks::Forks => Command::Fork { step },
    saved policies: sts_policies::SharedStsPolicies => Command::Policy { fetched },
}
