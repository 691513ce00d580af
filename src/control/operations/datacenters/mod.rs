//! Operations on a fleet's clusters, and each leader's upkeep of its entry in the roster.
//!
//! Each operation first looks at what is already done, so any of them can be repeated.
//!
//! | file | content |
//! | --- | --- |
//! | `facts`, `upkeep` | what a cluster tells of its nodes; keeping that and its contact current |
//! | `joining` | `fleet init` and `fleet add` |
//! | `states` | `fleet open`, `drain`, `take-over`, `remove` and `set` |
//! | `stepping_aside` | passing the mail on without an operator |
//! | `cells` | closing the clusters of a further cell, and removing it |
//! | `conflicts` | `fleet conflicts` |
//! | `status`, `cell_status`, `survey` | the state of all clusters, and its problems; collecting it |

mod cell_status;
mod cells;
pub mod conflicts;
pub mod facts;
pub mod joining;
pub mod states;
pub mod status;
mod stepping_aside;
mod survey;
mod upkeep;
