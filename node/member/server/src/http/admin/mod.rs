//! The routes below `/admin/v1` that show and change the store: its members, its policy and its keyspaces.

pub(super) mod all_partitions;
pub(super) mod bootstrap;
pub(super) mod check;
pub(super) mod evict;
pub(super) mod history;
pub(super) mod keyspaces;
mod map_group;
pub(super) mod members;
pub(super) mod plan;
pub(super) mod policy;
pub(super) mod recovery;
