//! Hung disks and links that are down, and the steps that must wait for them.
//!
//! A member with a hung disk still sends reports, but stores nothing. A member behind a cut link may send none to the map leader,
//! but works. So contact alone does not show whether a member is lost. A slow member that is ready blocks no step, because a restart with other
//! resources or on another node is often its remedy.

use annulus_client::admin::PlannedMember;

use super::changes::Wait;
use super::gate::Gate;
use crate::clusters::model::{Member, Observed};

/// Returns whether the disk of a member hangs.
pub(super) fn is_hung(observed: &Observed, member: &PlannedMember) -> bool {
    observed.members.get(&member.name).is_some_and(|actual| actual.hung_ms.is_some())
}

/// Returns whether a member takes part in the store, whatever the map leader hears of it. Without contact to others, it is not ready.
pub(super) fn is_working(observed: &Observed, member: &PlannedMember) -> bool {
    let works = |it: &Member| it.hung_ms.is_none() && (it.is_reported_by_peers || it.is_ready_as(member.id));
    observed.members.get(&member.name).is_some_and(works)
}

/// Reports a hung disk. `then` describes the consequence.
pub(super) fn why_hung(name: &str, actual: &Member, then: &str) -> Option<Wait> {
    let message = format!("{}: check the volume and the kernel log of its node; {then}", actual.hung_disk()?.message);
    Some(Wait::new(Gate::HungDisk, Some(name), message))
}

/// Reports a link that is down, unless `restarted` is one of its ends. The ends can need any third member for their majority.
pub(super) fn why_cut(observed: &Observed, restarted: Option<&str>) -> Option<Wait> {
    let mut others = observed.members.iter().filter(|(name, _)| Some(name.as_str()) != restarted);
    others.find_map(|(name, actual)| {
        let link = actual.links_down().find(|link| Some(link.other_member.as_str()) != restarted)?;
        let message =
            format!("{}: check the network between them; no other member restarts until it works", link.message);
        Some(Wait::new(Gate::LinkDown, Some(name), message))
    })
}
