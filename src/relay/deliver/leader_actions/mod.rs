//! Results that the leader decides without a transaction.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `expire.rs` | bounces mail older than its lifetime |
//! | `operator.rs` | removes, holds or releases mail on an operator's command |
//! | `operator_bounce.rs` | returns mail on an operator's command |
//! | `return_rejected.rs` | returns rejected mail on a customer's command |
//! | `dsn_upkeep.rs` | sends delay DSNs; drops excess backscatter |
//! | `give_up.rs` | fails claimed recipients and releases them |
//! | `wait_reason.rs` | explains why a recipient waits |

pub(crate) mod dsn_upkeep;
pub(crate) mod expire;
pub(crate) mod give_up;
pub mod operator;
pub mod operator_bounce;
mod return_rejected;
pub(crate) mod wait_reason;
