//! The log queue and the process metrics of members, sidecars and the operator.

pub mod log;
pub mod metrics;
