//! The binary: a balancer for TCP, UDP and HTTP, and the commands to operate it.
//!
//! Owns: the choice of the allocator.
//!
//! Does not know: anything that a program on the library cannot do as well.

use std::process::ExitCode;

use evenkeel::extend::Extensions;

/// Compared with the system's allocator in measurements, it needs fewer cycles per connection, and
/// returns memory after a peak.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    evenkeel::main(Extensions::new())
}
