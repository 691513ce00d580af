//! Customers' directories.
//!
//! | file | content |
//! | --- | --- |
//! | `input` | checks typed settings (pure) |
//! | `manage` | adding, changing, removing, and asking for a run |
//! | `info` | a directory as panel, API and metrics show it |
//! | `schedule` | the leader starts the runs that are due |
//! | `run` | one run: reads, and changes the lists |
//! | `report` | stores a run's end, and tells people (pure) |

pub mod info;
pub mod input;
pub mod manage;
mod report;
mod run;
mod schedule;
