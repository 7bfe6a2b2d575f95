//! Conclusions from the spec and the status of a resource, on which several kinds of rounds must agree. Pure.

pub mod backups;
pub(crate) mod hibernation;
pub(crate) mod keyspaces;
pub(crate) mod roles;
pub mod security_settings;
