//! The faults that a node inflicts on itself in a drill. Each heals without a supervisor.
//!
//! | file | content |
//! | --- | --- |
//! | `faults` | checking and causing a fault |
//! | `lifeline` | the dead man's switch |
//! | `helpers` | the programs that hold the lifeline for a crashed or frozen node |
//!
//! `Cause` in `src/tools/drill/catalog.rs` words how each fault is caused. A crash or a restart
//! uses `exec`, so the node keeps its process id, and neither its supervisor nor a loss of the page
//! cache is tested. A liveness probe may still restart it, which interrupts the drill. Discarding
//! bytes does not test TCP's retransmission timers.
//!
//! Beats come twice a second, so a fault ends at once when the command dies, and after 4 s if the
//! network fails. A crashed node then needs its usual time to start. The leader removes the drill's
//! route and mail after 6 s. If a frozen node's helper gets SIGKILL, an operator must send the node
//! SIGCONT.

pub(super) mod faults;
pub mod helpers;
pub mod lifeline;
