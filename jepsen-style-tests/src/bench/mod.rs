//! Benchmarks of real processes, driven by `holdfast bench`. The head of each file has its method,
//! and `docs/reference/benchmarks.md` the results.
//!
//! | file | content |
//! | --- | --- |
//! | `figures` | all that the manual publishes, with one build |
//! | `compare`, `cases`, `results`, `plot` | Holdfast beside other systems, by turns |
//! | `authentication`, `filter`, `key_exchange` | the cost of checking and signing; of scanning; of a handshake |
//! | `turns` | the method of those three |
//! | `counts` | flushes, sleeps and bytes read, idle and at a low rate |
//! | `scale`, `quarantine`, `log` | the cost of a long queue; of a full quarantine; of full journals |
//! | `tenants`, `log_store` | the cost of many customers; of fetching their logs |
//! | `cluster`, `load` | three nodes in a given directory; the load generator |
//! | `stores` | NATS and etcd, with their clients |
//! | `disk`, `distance`, `meter` | a file system with a journal; a far server; CPU, memory and medians |

pub mod authentication;
mod cases;
mod cluster;
pub mod compare;
pub mod counts;
mod disk;
mod distance;
pub mod figures;
pub mod filter;
pub mod key_exchange;
pub(crate) mod load;
pub mod log;
pub mod log_store;
pub(crate) mod meter;
mod plot;
pub mod quarantine;
mod results;
pub mod scale;
mod stores;
pub mod tenants;
mod turns;
