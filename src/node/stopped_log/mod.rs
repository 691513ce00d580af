//! Reads the mail in a log that no node has open: for an export, a recovery, or after a fork.
//!
//! | file | content |
//! | --- | --- |
//! | `survivor` | the queue that a directory's checkpoint and entries yield |
//! | `inventory` | its messages, verified; also those that damage has cut off from the queue |

pub mod inventory;
pub mod survivor;
