//! The `annulus` binary. Its code is a library, because Cargo starts a binary only after all its dependencies are finished.

use std::process::ExitCode;

/// The C library's allocator does not return memory after an overload: a member stayed at eight times its normal size.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    annulus::main()
}
