//! What all commands of the `annulus` binary share: exit codes, arguments, output, and views of a store.
//!
//! Results go to stdout. Progress, warnings and errors go to stderr. [`exit`] defines the exit codes.
//!
//! This crate uses a store only through its client. It does not depend on the member or on Kubernetes.

#![warn(clippy::print_stderr)]

/// Like the standard `eprintln!`, but ignores errors. The standard macro panics if stderr is closed (`annulus dev 2>&1
/// | tee log`, then Ctrl-C), which would abort a command that holds a lock or runs a store.
#[macro_export]
macro_rules! eprintln {
    ($($message:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($message)*);
    }};
}

pub mod check;
pub mod confirm;
pub mod connect;
pub mod credentials;
pub mod exit;
pub mod faults;
pub mod health;
pub mod input;
pub mod integrity;
pub mod keyspaces;
pub mod live;
pub mod locks;
pub mod membership;
pub mod output;
pub mod plan;
pub mod problem;
pub mod progress;
pub mod recovery;
pub mod ring;
pub mod stdout;
pub mod time;
pub mod troubleshooting;
