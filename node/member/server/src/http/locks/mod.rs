//! The routes of locks, and the check of the fence of a write.

pub(super) mod fence;
pub(super) mod lock;
pub(super) mod renewals;
pub(super) mod view;
