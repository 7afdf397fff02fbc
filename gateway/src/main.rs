//! The binary `tyr`.
//!
//! This package has no other code, because its optimization level is also that of the link-time
//! optimization. It must be optimized for speed, and `gateway/app` is optimized for size.

use std::process::ExitCode;

/// Fewer page faults and less contention than the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    gateway::run()
}
