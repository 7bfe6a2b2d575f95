//! The number and the size of the keys under prefixes.
//!
//! ```text
//!  annulus usage ─▶ Survey ─▶ Request::Measure ─▶ one page of sizes      reads the keys, but no large value
//!  … --keyspace ──▶ KeyspaceSurvey ─▶ pages of a view, without values
//!  quotas ──────────────────▶ Request::Count ───▶ counters in memory     each write updates them
//! ```
//!
//! Nothing here is replicated or stored. So quotas can change without log entries, and a new leader counts again.

pub mod codec;
pub(super) mod counters;
mod keyspace_survey;
mod largest;
pub(super) mod measure;
pub(super) mod request;
mod survey;

pub use keyspace_survey::KeyspaceSurvey;
pub use largest::{LargeKey, Largest};
pub use request::{
    Amount, Child, Counts, Holds, MAX_HOLDS, MAX_PAGE_KEYS, MAX_PREFIX_BYTES, Page, Query, Request, Response,
};
pub use survey::{Accuracy, Figure, Report, Survey};
