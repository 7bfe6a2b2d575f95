//! A map for tests that don't depend on its details.

use annulus_core::id::{ClusterId, MemberId};
use annulus_core::map::{Map, Member, MemberState};

pub const PARTITIONS: u32 = 8;

/// Returns the first map of a store with three replicas, and with equal members whose ids start at 1.
pub fn with_members(count: u64) -> Map {
    let member = |number: u64| Member {
        id: MemberId::new(number).unwrap(),
        name: format!("member-{number}"),
        client_address: format!("client-{number}:1"),
        peer_address: format!("peer-{number}:1"),
        admin_address: format!("admin-{number}:1"),
        zone: String::new(),
        weight: 100,
        state: MemberState::Active,
    };
    Map::bootstrap(ClusterId([7; 16]), PARTITIONS, 3, (1..=count).map(member).collect()).unwrap()
}
