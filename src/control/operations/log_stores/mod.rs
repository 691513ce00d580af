//! A node's side of the log stores. A store calls the nodes, and no mail waits for one.
//!
//! | file | content |
//! | --- | --- |
//! | `protocol` | questions to a store, and its answers |
//! | `link` | questions that wait for a store's next call |
//! | `roster` | the known stores, and their state |
//! | `supply` | all that a store fetches |

pub mod link;
pub mod protocol;
pub mod roster;
pub mod supply;
