//! Pure. The replicated state other than messages, and the list of tables that have their own rows.
//!
//! | file | content |
//! | --- | --- |
//! | `small_tables` | written whole at each checkpoint: time, recent ids, pauses, pieces, tags |
//! | `routes`, `pauses` | each domain's settings, their lookup and their changes; paused domains |
//! | `table` | `trait Table`, for tables that are checkpointed row by row |
//! | `mailboxes`, `greylist`, `audit`, `revocations`, `sts_policies` | one such table each |
//! | `records`, `change_results`, `traffic` | such tables that the state machine changes itself |
//! | `checkpointed_map` | a map of expiring rows, to build tables from |
//! | `row_codec` | the encoding of rows |
//!
//! To add a table, implement `Table` in a new file, append a `Command` variant with a new feature
//! level, and add a line to `row_tables!` below. The state machine does not change.

pub mod audit;
mod change_results;
mod checkpointed_map;
pub mod greylist;
pub mod mailboxes;
pub mod pauses;
pub mod records;
pub mod revocations;
pub mod routes;
pub(super) mod row_codec;
pub(super) mod small_tables;
pub mod sts_policies;
pub(super) mod table;
pub mod traffic;

use holdfast_cluster::{Delta, LogIndex, RowSource, SnapshotChunk};

use self::table::{TABLE_ROWS_FROM, Table};
use super::answer::CommandResult;
use super::command::Command;
use super::message::ClusterTime;

/// Defines `RowTables` from lines of `field: Table => Command::Variant { fields }`. A table
/// without a command of its own has no arrow.
macro_rules! row_tables {
    ($($name:ident: $table:ty $(=> Command::$variant:ident { $($field:ident),+ })?,)+) => {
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

            pub(crate) fn load(rows: Option<&dyn RowSource>) -> Result<RowTables, String> {
                Ok(RowTables { $($name: <$table>::load(rows)?,)+ })
            }

            pub(crate) fn describe_row(row: &[u8]) -> Option<String> {
                [$(<$table>::describe_row),+].iter().find_map(|describe| describe(row))
            }
        }
    };
}

// In the order of their row keys.
row_tables! {
    mailboxes: mailboxes::Mailboxes => Command::Mailboxes { domain, change, only_if },
    greylist: greylist::Greylist => Command::Greylist { triplets, networks },
    routes: routes::Routes,
    audit: audit::AuditLog => Command::Audit { events },
    revocations: revocations::Revocations => Command::Revoke { revocation },
    records: records::Records,
    change_results: change_results::ChangeResults,
    traffic: traffic::Traffic,
    policies: sts_policies::SharedStsPolicies => Command::Policy { fetched },
}
