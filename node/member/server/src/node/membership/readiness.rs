//! Decides whether a member is settled, and whether it should get requests.
//!
//! ```text
//!  starting ── all replicas have caught up ──▶ serving ── most replicas have had no leader for seconds ──▶ starting
//! ```
//!
//! A member forwards the requests for other leaders. So it can serve while some of its replicas elect a leader or move.

use std::sync::atomic::{AtomicBool, Ordering};

use annulus_core::id::MemberId;
use annulus_core::map::Map;

use crate::runtime::Links;

/// Remembers that a member has caught up.
#[derive(Debug, Default)]
pub(super) struct Serving(AtomicBool);

impl Serving {
    /// Returns whether the member can serve. `in_contact` of its `replicas` have had a leader recently.
    pub(super) fn update(&self, is_settled: bool, in_contact: usize, replicas: usize) -> bool {
        let can_serve = is_settled || (self.0.load(Ordering::Relaxed) && in_contact * 2 > replicas);
        self.0.store(can_serve, Ordering::Relaxed);
        can_serve
    }
}

/// Returns the reason why a member is not settled.
pub(super) fn why_not_ready(
    map: Option<&Map>,
    member: MemberId,
    replicas: usize,
    settled: usize,
    links: &Links,
) -> Option<String> {
    let Some(map) = map else {
        return Some("this member belongs to no cluster yet: it waits for its bootstrap, or to be added".to_owned());
    };
    if map.member(member).is_none() {
        return Some("this member was removed from its store".to_owned());
    }
    if settled < replicas {
        let missing = replicas - settled;
        let peers = links.states();
        let up = peers.iter().filter(|(_, up)| *up).count();
        return Some(format!(
            "{missing} of {replicas} replicas have no leader or are behind it (the member list counts as one); links to {up} of {} other members are up",
            peers.len()
        ));
    }
    let votes =
        map.groups().filter(|group| map.group(*group).is_some_and(|(voters, _)| voters.contains(&member))).count();
    if replicas < votes {
        return Some(format!("{} of {votes} replicas of this member are still being created", votes - replicas));
    }
    let is_joining = map.member(member).is_some_and(|member| member.state == annulus_core::map::MemberState::Joining);
    is_joining.then(|| "this member is joining, and has not received all its replicas yet".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_serves_from_its_first_settled_state_until_it_loses_most_leaders() {
        let serving = Serving::default();
        let steps = [(false, 129), (true, 129), (false, 128), (false, 65), (false, 64), (false, 129), (true, 129)];
        let results = steps.map(|(is_settled, in_contact)| serving.update(is_settled, in_contact, 129));
        assert_eq!(results, [false, true, true, true, false, false, true]);
    }
}
