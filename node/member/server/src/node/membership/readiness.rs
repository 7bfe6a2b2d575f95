//! The reasons why a member is not ready, as its status reports them.

use annulus_core::map::Map;
use annulus_core::membership::Unsettled;
use annulus_core::recovery::{Phase, Rejection};

use crate::router::WAITS_FOR_STORE;
use crate::runtime::Links;

/// Maximum number of members that a reason names.
const MAX_NAMED: usize = 8;

pub(super) fn describe(unsettled: Unsettled, links: &Links, map: Option<&Map>) -> String {
    match unsettled {
        Unsettled::NoMap => WAITS_FOR_STORE.to_owned(),
        Unsettled::Removed => "this member was removed from its store".to_owned(),
        Unsettled::Behind { replicas, of } => {
            let peers = links.states();
            let up = peers.iter().filter(|(_, up)| *up).count();
            let down = map.iter().flat_map(|map| &map.members).filter(|member| peers.contains(&(member.id, false)));
            let down = Vec::from_iter(down.take(MAX_NAMED).map(|member| member.name.as_str())).join(", ");
            let down = if down.is_empty() { down } else { format!(", but not to {down}") };
            format!(
                "{replicas} of {of} replicas have no leader or are behind it (the member list counts as one); links to {up} of {} other members are up{down}",
                peers.len()
            )
        }
        Unsettled::Creating { replicas, of } => {
            format!("{replicas} of {of} replicas of this member are still being created")
        }
        Unsettled::Joining => "this member is joining, and has not received all its replicas yet".to_owned(),
    }
}

/// Returns the reason why a member in this phase of a recovery is not ready.
pub(super) fn phase_obstacle(phase: Phase) -> Option<String> {
    match phase {
        Phase::Normal => None,
        Phase::Paused(_) => {
            Some("this member is paused for a recovery; if that was interrupted, run it again".to_owned())
        }
        Phase::GivenUp => Some(Rejection::GivenUp.to_string()),
    }
}
