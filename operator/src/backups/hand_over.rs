//! Plans the Jobs of `spec.handOver`: the switchover, and its cancellation. Pure.
//!
//! # Invariants
//!
//! - The status names the schedule before the first Job starts, and until the store is open or replaced. So a cancellation finds
//!   the archive, although the spec no longer names it.
//! - The two Jobs never exist together.

use annulus_crds::StorageCluster;
use annulus_crds::backup::phases::{COMPLETED, FAILED, PENDING, RUNNING};
use annulus_crds::standby::phases::{CANCELLING, WAITING};
use annulus_crds::standby::{HandOverStatus, Role};

use super::outcome::Step;
use super::report::{self, Cause};
use super::standby::Slot;
use crate::custom_resources::roles::{NOT_PRIMARY, role};

/// Time after the end of a Job within which the status gets the new role.
pub(super) const ROLE_DELAY_S: i64 = 30;

/// The work that remains, with the name of its schedule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal<'a> {
    Close(&'a str),
    Open(&'a str),
    None,
}

pub(super) struct Plan {
    pub(super) status: Option<HandOverStatus>,
    pub(super) closer: Option<Step>,
    pub(super) opener: Option<Step>,
}

fn begun(resource: &StorageCluster) -> Option<&str> {
    resource.status.as_ref()?.hand_over.as_ref()?.schedule.as_deref()
}

pub(super) fn goal(resource: &StorageCluster) -> Goal<'_> {
    let wanted = resource.spec.hand_over.as_ref().map(|hand_over| &*hand_over.schedule);
    match (begun(resource), wanted) {
        _ if !matches!(role(resource).name, Role::Primary | Role::HandingOver) => Goal::None,
        (Some(begun), wanted) if wanted != Some(begun) => Goal::Open(begun),
        (_, wanted) => wanted.map_or(Goal::None, Goal::Close),
    }
}

pub(super) fn plan(resource: &StorageCluster, closer: &Slot, opener: &Slot, now_s: i64) -> Plan {
    let role = role(resource).name;
    // A command may have cancelled the switchover that the spec still asks for.
    let is_undone = role == Role::Primary && closer.succeeded_at_s().is_some_and(|at_s| now_s - at_s > ROLE_DELAY_S);
    let alone = |step: Option<Step>, other: &Slot| step.filter(|step| *step != Step::Start || other.run.is_none());
    let (closes, opens) = (alone(closer.step(is_undone), opener), alone(opener.step(false), closer));
    let report = |(phase, Cause { reason, message }): (&str, Cause), schedule: Option<&str>| {
        let (phase, reason, schedule) = (phase.to_owned(), reason.to_owned(), schedule.map(str::to_owned));
        Some(HandOverStatus { phase, reason, message, schedule })
    };
    let stopping = (PENDING, Cause::new("JobStopping", "the Jobs of spec.handOver are stopping"));
    let status = match goal(resource) {
        Goal::Close(schedule) => {
            let schedule = begun(resource).or((closes == Some(Step::Start)).then_some(schedule));
            report(closer.obstacle().unwrap_or_else(|| closing(closer)), schedule)
        }
        Goal::Open(schedule) => match opener.obstacle() {
            None if opener.succeeded_at_s().is_some() => report(stopping, None),
            // The switchover has not closed the store, probably for the same reason.
            Some((FAILED, _)) if role == Role::Primary && is_available(resource) => report(stopping, None),
            Some((FAILED, cause)) => report((FAILED, cause), Some(schedule)),
            Some((_, cause)) => report((CANCELLING, cause), Some(schedule)),
            None => report((CANCELLING, Cause::new(CANCELLING, "the store is being opened again")), Some(schedule)),
        },
        Goal::None if resource.spec.hand_over.is_some() => report(ended(role), None),
        Goal::None if closer.run.is_some() || opener.run.is_some() => report(stopping, None),
        Goal::None => None,
    };
    Plan { status, closer: closes, opener: opens }
}

fn is_available(resource: &StorageCluster) -> bool {
    let available = resource.status.as_ref().and_then(|status| report::find(&status.conditions, "Available"));
    available.is_some_and(|condition| condition.status == "True")
}

fn closing(closer: &Slot) -> (&'static str, Cause) {
    if closer.succeeded_at_s().is_none() {
        return (RUNNING, Cause::new(RUNNING, "the store is stopping its writes, and archiving its last point"));
    }
    let message = "the archive has all writes: set spec.standby.promote: Planned at the standby, or remove spec.handOver to cancel";
    (WAITING, Cause::new("AwaitingPromotion", message))
}

fn ended(role: Role) -> (&'static str, Cause) {
    if role == Role::HandedOver {
        (COMPLETED, Cause::new(COMPLETED, "the standby was promoted with all writes"))
    } else {
        (FAILED, Cause::new(NOT_PRIMARY, format!("the store has the role {role:?}: remove spec.handOver")))
    }
}
