//! Derives the role of the store from those of its partitions.

use annulus_api::Id;
use annulus_api::role::{LocalRole, Role};
use annulus_core::partition::standby::{self, Reason};

/// Describes the role of one partition.
pub fn of_partition(role: &standby::Role) -> LocalRole {
    let name = match role.reason() {
        None => Role::Primary,
        Some(Reason::HandingOver) => Role::HandingOver,
        Some(Reason::HandedOver) => Role::HandedOver,
        Some(Reason::Replaced) => Role::Replaced,
        Some(Reason::Joining) => Role::Standby,
    };
    let point = role.point();
    LocalRole { name, primary: point.map(|point| Id(point.store)), point_ms: point.map(|point| point.time_ms) }
}

/// Returns the role of several partitions. They are a primary only if all are. A point that one has committed is readable in all.
pub fn combine(roles: impl Iterator<Item = LocalRole>) -> Option<LocalRole> {
    let rank = |name| match name {
        Role::Primary => 0,
        Role::HandingOver => 1,
        Role::HandedOver => 2,
        Role::Replaced => 3,
        Role::Standby => 4,
    };
    roles.max_by_key(|role| (rank(role.name), role.point_ms))
}
