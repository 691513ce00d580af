//! The faults that a node inflicts on itself in a drill. Each heals without a supervisor.
//!
//! | file | content |
//! | --- | --- |
//! | `faults` | checking and causing a fault |
//! | `lifeline` | the dead man's switch |
//! | `helpers` | the programs that hold the lifeline for a crashed or frozen node |

pub(super) mod faults;
pub mod helpers;
pub mod lifeline;
