//! The `holdfast` command.

use std::process::ExitCode;

/// Suits memory that one thread allocates and another frees (`docs/dependencies.md`).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    holdfast::cli::main()
}
