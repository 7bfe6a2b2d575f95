//! Checks of a partition: the replicated part. `replica/checks/mod.rs` compares the replicas.
//!
//! ```text
//!  Count … Count                    the tallies include more and more of the existing records
//!  Request ─▶ Start ─▶ Finish       every replica hashes its records as of `Start`; `Finish` has the verdict
//! ```

pub(super) mod apply;
mod audit;
pub mod codec;
pub(super) mod command;

pub use audit::Audit;
pub use command::{Applied, CHECK_LEVEL, COUNT_BYTES, Command, Finding, Progress, Report, Request, Status, Verdict};
