//! Stand-ins for DNS and the scanners, which the simulated network lacks.
//!
//! Each holds for the whole process, so only a test with a process of its own may set it.

use std::sync::OnceLock;

use holdfast_authentication::zone::Zone;
use tokio::io::DuplexStream;

/// Answers the lookups of senders' TXT records.
pub static SENDERS_ZONE: OnceLock<Zone> = OnceLock::new();

/// Gets the far end of each connection to a scanner.
pub static SCANNER: OnceLock<fn(DuplexStream)> = OnceLock::new();
