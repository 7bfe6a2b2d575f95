//! Decides whether a request may run, and records it.

pub(super) mod audited;
pub(super) mod caller;
pub(super) mod gate;
pub(super) mod quota;
pub(super) mod visit;
