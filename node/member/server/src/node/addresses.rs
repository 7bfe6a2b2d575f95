//! Updates the map after members have restarted with other addresses.
//!
//! ```text
//!  a member is reached at another address than in the map ──twice in a row──▶ the map gets its advertised addresses
//! ```
//!
//! The operator sets addresses itself, so a map that an operator has changed is never corrected. An address that works
//! is never changed.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::frame::Advertised;
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::{Command, Desired, Intent, Map, Member, MemberState, Refusal};
use tokio::time::sleep;

use crate::peers::Addresses;
use crate::router::Router;
use crate::runtime::Shared;

/// Time between two checks. An operator that has moved a member can set its addresses before the next one.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time until the next check after a change. Another member may have changed the map at the same time.
const RECHECK_DELAY: Duration = Duration::from_millis(500);
/// Timeout of a request to the map group.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The new addresses of members.
type Moved = BTreeMap<MemberId, Advertised>;

/// Corrects the map for as long as the node runs.
pub(super) async fn correct<R: Router>(router: Rc<R>, shared: Arc<Shared>, addresses: Addresses) {
    let (mut seen, mut pause) = (Moved::new(), CHECK_INTERVAL);
    loop {
        sleep(pause).await;
        pause = CHECK_INTERVAL;
        let Some(map) = shared.map().filter(|map| map.fence == 0) else { continue };
        let moved = map.members.iter().filter_map(|member| {
            let advertised = addresses.moved(member.id, &member.peer_address)?;
            Some((member.id, advertised))
        });
        let moved: Moved = moved.collect();
        let confirmed = moved.clone().into_iter().filter(|(member, advertised)| seen.get(member) == Some(advertised));
        let confirmed: Moved = confirmed.collect();
        seen = moved;
        if confirmed.is_empty() {
            continue;
        }
        let command = Command::Members(corrected(&map, shared.member, addresses.own(), confirmed));
        let intent = Intent { fence: 0, epoch: Some(map.epoch), command };
        match router.submit(GroupId::MAP, Operation::ChangeMap(intent), TIMEOUT).await {
            Reply::Changed(Ok(changed)) => {
                tracing::info!(epoch = changed.epoch, "the map has the new addresses of members that have moved");
                pause = RECHECK_DELAY;
            }
            Reply::Changed(Err(Refusal::MapChanged { .. })) => pause = RECHECK_DELAY,
            reply => tracing::debug!(?reply, "the new addresses of members are not in the map yet"),
        }
    }
}

/// All members with the addresses of those that have moved. Two members may have swapped addresses, so this member's own ones are
/// corrected if another one has them now.
fn corrected(map: &Map, own: MemberId, advertised: &Advertised, mut moved: Moved) -> Vec<Desired> {
    let is_taken = |member: &Member| {
        moved.values().any(|moved| {
            moved.client_address == member.client_address
                || moved.peer_address == member.peer_address
                || moved.admin_address == member.admin_address
        })
    };
    if map.member(own).is_some_and(is_taken) {
        moved.insert(own, advertised.clone());
    }
    let staying = map.members.iter().filter(|member| member.state != MemberState::Leaving);
    staying.map(|member| desired(member, moved.remove(&member.id))).collect()
}

/// Returns the attributes of a member, with its new addresses if it has moved.
pub(super) fn desired(member: &Member, moved: Option<Advertised>) -> Desired {
    let now = moved.unwrap_or_else(|| Advertised {
        client_address: member.client_address.clone(),
        peer_address: member.peer_address.clone(),
        admin_address: member.admin_address.clone(),
    });
    Desired {
        id: member.id,
        name: member.name.clone(),
        zone: member.zone.clone(),
        weight: member.weight,
        client_address: now.client_address,
        peer_address: now.peer_address,
        admin_address: now.admin_address,
    }
}

#[cfg(test)]
mod tests {
    use annulus_core::id::ClusterId;

    use super::*;

    fn advertised(host: &str) -> Advertised {
        let address = |port| format!("{host}:{port}");
        Advertised { client_address: address(7070), peer_address: address(7270), admin_address: address(7170) }
    }

    fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    fn map() -> Map {
        let members = (1..=3).map(|number| {
            let Advertised { client_address, peer_address, admin_address } = advertised(&format!("10.0.0.{number}"));
            let (name, zone) = (format!("node-{number}"), String::new());
            let state = MemberState::Active;
            Member { id: id(number), name, zone, weight: 100, state, client_address, peer_address, admin_address }
        });
        Map::bootstrap(ClusterId([7; 16]), 4, 3, members.collect()).unwrap()
    }

    fn hosts(own: &str, moved: &[(u64, &str)], map: &Map) -> Vec<String> {
        let moved = moved.iter().map(|(member, host)| (id(*member), advertised(host))).collect();
        let desired = corrected(map, id(1), &advertised(own), moved).into_iter();
        desired.map(|member| member.peer_address.trim_end_matches(":7270").to_owned()).collect()
    }

    #[test]
    fn only_moved_members_get_new_addresses() {
        let hosts = hosts("not-in-the-map", &[(2, "10.0.0.9")], &map());
        assert_eq!(hosts, ["10.0.0.1", "10.0.0.9", "10.0.0.3"]);
    }

    #[test]
    fn members_can_swap_their_addresses() {
        let hosts = hosts("10.0.0.2", &[(2, "10.0.0.3"), (3, "10.0.0.1")], &map());
        assert_eq!(hosts, ["10.0.0.2", "10.0.0.3", "10.0.0.1"]);
    }

    #[test]
    fn a_leaving_member_is_not_added_again() {
        let mut map = map();
        map.members[2].state = MemberState::Leaving;
        assert_eq!(hosts("a", &[(2, "new-2"), (3, "new-3")], &map), ["10.0.0.1", "new-2"]);
    }
}
