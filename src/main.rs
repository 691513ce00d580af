//! Holdfast: a mail relay whose queue is a replicated log.
//!
//! A message is acknowledged only when it is on stable storage on at least two nodes that share
//! neither power nor network. It is erased from every node once its destination has taken it.
//! `docs/architecture.md` has the map.

use std::process::ExitCode;

/// Suits memory that one thread allocates and another frees (decision 28).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    holdfast_cli::main(env!("HOLDFAST_COMMIT"))
}
