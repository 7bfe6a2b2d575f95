//! `annulus bench`: a closed-loop benchmark. Each client has one request in flight, sent directly to the leader.
//!
//! ```text
//! main ─┬─ thread 1: runtime, client, its share of the loops ─▶ tally ─┐
//!       ├─ thread 2: …                                                 ├─▶ report
//!       └─ watches: Ctrl-C, the progress bar                           ┘
//! ```
//!
//! Threads share only the progress counter, the stop flag and the state of the contended lock (`queue`). Requests are
//! retried only with `--retries`. A failed request is counted by kind, and the loop continues.

#![warn(clippy::print_stderr)]

mod args;
mod keys;
mod load;
mod locks;
mod loops;
mod queue;
mod report;
mod run;
mod tally;
mod txns;

pub use args::Bench;
pub use run::run;
