//! Adds a member again that has set its damaged volume aside.
//!
//! ```text
//!  a member is unreachable ─▶ the map's leader reads the status at its address ─▶ same name, new id, "rejoins"
//!                          ─▶ the new id replaces the old one ─▶ moves copy its replicas
//! ```
//!
//! The map rejects the change while a partition of the old member has no quorum. A store with an operator leaves all this to
//! the operator. A volume that is merely empty is never added: it may only be a disk that is not mounted.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::{Command, Desired, Intent, Map, Member, MemberState};
use tokio::time::sleep;

use super::routing::NodeRouter;
use super::{addresses, quarantine};
use crate::admin_calls::identify;
use crate::router::Router;
use crate::runtime::Shared;

/// Time between two searches for such members.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a request to the map group.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces members by their successors whenever this member leads the map group.
pub(super) async fn add_successors(router: Rc<NodeRouter>) {
    let shared = &router.parts.shared;
    loop {
        sleep(SEARCH_INTERVAL).await;
        let leads = shared.leader(GroupId::MAP) == Some(shared.member);
        let Some(map) = shared.map().filter(|map| map.fence == 0 && leads) else { continue };
        let unreachable = staying(&map).filter(|member| member.id != shared.member && !router.is_linked(member.id));
        for member in unreachable {
            if let Some(successor) = identify::successor(router.parts.security.admin_tls(), member).await {
                replace(&router, &map, member, successor).await;
            }
        }
    }
}

fn staying(map: &Map) -> impl Iterator<Item = &Member> {
    map.members.iter().filter(|member| member.state != MemberState::Leaving)
}

async fn replace(router: &NodeRouter, map: &Map, old: &Member, successor: MemberId) {
    let id = |member: &Member| if member.id == old.id { successor } else { member.id };
    let members = staying(map).map(|member| Desired { id: id(member), ..addresses::desired(member, None) });
    let intent = Intent { fence: 0, epoch: Some(map.epoch), command: Command::Members(members.collect()) };
    let name = &old.name;
    match router.submit(GroupId::MAP, Operation::ChangeMap(intent), TIMEOUT).await {
        Reply::Changed(Ok(_)) => {
            tracing::warn!(name, old = %old.id, new = %successor, "a member with a damaged volume is copied again");
        }
        reply => tracing::debug!(name, ?reply, "the member with a damaged volume is not added yet"),
    }
}

/// Deletes older quarantined volumes once this member has all its replicas.
pub(super) async fn delete_older_volumes(shared: std::sync::Arc<Shared>, data: PathBuf) {
    let is_active = |map: &Map| map.member(shared.member).is_some_and(|member| member.state == MemberState::Active);
    if shared.map_changes().wait_for(|map| map.as_deref().is_some_and(is_active)).await.is_ok()
        && let Ok(Err(error)) = tokio::task::spawn_blocking(move || quarantine::delete_older(&data)).await
    {
        tracing::warn!(%error, "an older quarantined volume can't be deleted");
    }
}
