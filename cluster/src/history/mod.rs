//! Tells two histories of one cluster apart.
//!
//! Raft assumes that a disk never goes back. Nodes that are restored from copies can elect a leader
//! that lacks committed entries, and so *fork* the history. Both branches may use the same terms,
//! so openraft cannot notice that. Nothing of a leader reaches Raft before it has passed the checks
//! here. Decision 32 has the reasons.
//!
//! | file | content |
//! | --- | --- |
//! | `lineage`, `random` | the marks and digests that identify entries |
//! | `comparison` | the exchange with which a leader's connection begins; the checks of its requests |
//! | `dispute` | which of two histories gives way |
//! | `sightings` | the machines that were seen with another history |
//! | `set_aside` | the files of a history that gave way |

pub(crate) mod comparison;
pub(crate) mod dispute;
pub(crate) mod lineage;
pub(crate) mod random;
pub(crate) mod set_aside;
pub(crate) mod sightings;
