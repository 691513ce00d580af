//! Several datacenters: what a cluster does for the other clusters of its fleet, and asks of them.
//!
//! The rules of custody are pure, in `holdfast_core::queue::fleet`. These files carry them out.
//!
//! | file | content |
//! | --- | --- |
//! | `link`, `wire` | calls between clusters, over mutual TLS; the requests of custody |
//! | `handle`, `context`, `tasks` | [`Fleet`]; what its parts share; their start and stop |
//! | `reports`, `news`, `peers` | what each node hears from the other clusters |
//! | `link_trials` | whether a link is too narrow, or a node cannot be called |
//! | `first_copy`, `copy_backlog` | the copy for which a client's 250 waits; whether the link carries more |
//! | `keeper`, `updates`, `stored` | a keeper's answers; committing rows and drops; its feed of new copies |
//! | `leader_state`, `dispatch`, `pending_updates` | the leader's state; the queue's changes; what each keeper lacks |
//! | `batches`, `bulk` | sending rows and drops; sending whole messages |
//! | `comparison`, `findings` | comparing all rows with a keeper; what a listed copy calls for |
//! | `lease`, `grants` | the right to deliver shared mail, at the home and at a keeper |
//! | `closing`, `takeover`, `sweep` | closing an epoch; a whole takeover or drain; adopting and sharing |
//! | `watermarks`, `corrections` | keeping outdated copies from being adopted |
//! | `settings` | routes, lists and records, the same in all clusters |
//! | `loans` | lending a share of a customer's limits on sending |
//! | `greylist` | the greylist's batches, to and from the other clusters |
//! | `timers`, `upkeep` | the fleet's two timers; standing alone, and takeovers without an operator |

mod batches;
mod bulk;
mod closing;
mod comparison;
mod context;
mod copy_backlog;
mod corrections;
mod dispatch;
mod findings;
mod first_copy;
mod grants;
mod greylist;
mod handle;
mod keeper;
mod leader_state;
mod lease;
pub mod link;
mod link_trials;
mod loans;
mod news;
mod peers;
mod pending_updates;
mod reports;
pub mod settings;
mod stored;
mod sweep;
mod takeover;
mod tasks;
pub mod timers;
mod updates;
mod upkeep;
mod watermarks;
mod wire;

pub use context::{FleetSettings, NoteSource, Reader};
pub use first_copy::FirstCopy;
pub use handle::Closed;
pub use handle::Fleet;
pub use loans::Lender;
pub use peers::Heard;
pub use takeover::TakeOver;
pub use wire::{KeeperProgress, Lent, Report};
