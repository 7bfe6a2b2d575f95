//! Plans the Jobs of `spec.standby`: the follower, and the promotion. Pure.
//!
//! ```text
//!  no promote        follower
//!  Planned           follower without its delay, and a promotion that waits for the hand-over
//!  Forced, Separate  follower until the first point, then only the promotion
//! ```
//!
//! # Why a forced promotion needs an earlier spec
//!
//! The field stays in Git after a disaster. A store that is created from that manifest must not stop the primary of the archive.

use annulus_crds::StorageCluster;
use annulus_crds::backup::phases::{FAILED, PENDING};
use annulus_crds::standby::phases::{FOLLOWING, PROMOTED, PROMOTING};
use annulus_crds::standby::{Promote, Role, Standby, StandbyStatus};

use super::outcome::{Run, State, Step, starting};
use super::report::Cause;
use crate::custom_resources::roles::role;

/// Reason why a standby with an alias is not promoted.
pub(super) const DIFFERS: &str = "DiffersFromPrimary";
/// The flags in the errors of the commands, and the fields that replace them.
const FIELDS: [(&str, &str); 6] = [
    ("pass --discard-writes ", "set spec.standby.discardWrites: "),
    ("pass --store ", "set spec.standby.store: "),
    ("pass its id with --store", "set spec.standby.store to its id"),
    ("--store", "spec.standby.store"),
    ("promote with --separate", "set spec.standby.promote: Separate"),
    ("--key-file", "encryptionSecret"),
];

/// The options of the Jobs that must exist.
#[derive(Default)]
pub(super) struct Wanted {
    pub(super) follower: Option<Vec<String>>,
    pub(super) promoter: Option<Vec<String>>,
}

/// One Job of a role.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) is_wanted: bool,
    pub(super) run: Option<Run>,
    /// Reason why the Job can't be created.
    pub(super) blocker: Option<Cause>,
    /// Otherwise an existing Job is stopped.
    pub(super) may_run: bool,
}

impl Slot {
    /// Returns the next change of the Job. A Job that has succeeded stays, unless `repeats`.
    pub(super) fn step(&self, repeats: bool) -> Option<Step> {
        let Some(run) = &self.run else { return (self.is_wanted && self.blocker.is_none()).then_some(Step::Start) };
        let is_over = match run.state {
            State::Succeeded(_) => repeats,
            State::Failed(_) => true,
            _ => run.is_outdated,
        };
        run.stop().filter(|_| is_over || !self.is_wanted || !self.may_run)
    }

    /// Returns the phase and its cause, unless the Job runs without an error or has succeeded.
    pub(super) fn obstacle(&self) -> Option<(&'static str, Cause)> {
        let Some(run) = self.run.as_ref().filter(|_| self.may_run) else {
            return Some((PENDING, self.blocker.clone().unwrap_or_else(starting)));
        };
        match &run.state {
            State::Running { last_error: Some(error), is_ready: false } | State::Failed(error) => {
                let error = FIELDS.iter().fold(error.clone(), |text, (flag, field)| text.replace(flag, field));
                Some((FAILED, Cause::new("JobFailed", format!("Job {} has failed, and is retried: {error}", run.name))))
            }
            State::Running { .. } | State::Succeeded(_) => None,
            State::Waiting(_) | State::Stopping => Some((PENDING, run.activity())),
        }
    }

    /// Returns the Unix time at which the Job has succeeded.
    pub(super) fn succeeded_at_s(&self) -> Option<i64> {
        self.run.as_ref().filter(|run| matches!(run.state, State::Succeeded(_))).map(|run| run.since_s)
    }
}

fn has_followed(resource: &StorageCluster, standby: &Standby) -> bool {
    let before = resource.status.as_ref().and_then(|status| status.standby.as_ref());
    role(resource).name == Role::Standby
        && (standby.promote != Some(Promote::Forced) || before.is_some_and(|before| before.has_followed))
}

pub(super) fn wanted(resource: &StorageCluster) -> Wanted {
    let Some(standby) = &resource.spec.standby else { return Wanted::default() };
    let role = role(resource);
    let (is_standby, has_point) = (role.name == Role::Standby, role.last_point.is_some());
    let promotion: Option<&[&str]> = match standby.promote {
        // The status must first record whether the store becomes a copy.
        promote if role.copy_of.is_some() != (promote == Some(Promote::Separate)) => None,
        Some(Promote::Planned) if is_standby => Some(&["--planned", "--wait"]),
        Some(Promote::Forced) if has_point && has_followed(resource, standby) => Some(&[]),
        Some(Promote::Separate) if has_point => Some(&["--separate"]),
        _ => None,
    };
    let is_planned = standby.promote == Some(Promote::Planned);
    let follows = standby.promote.is_none() || (role.name != Role::Primary && (is_planned || promotion.is_none()));
    let options = [
        standby.store.as_ref().map(|store| format!("--store={store}")),
        standby.delay.as_ref().filter(|_| !is_planned).map(|delay| format!("--delay={delay}")),
        standby.discard_writes.map(|number| format!("--discard-writes={number}")),
    ];
    Wanted {
        follower: follows.then(|| options.into_iter().flatten().collect()),
        promoter: promotion.map(|options| options.iter().map(|option| (*option).to_owned()).collect()),
    }
}

/// Returns the status. Without `spec.standby`, it remains until the Jobs are gone.
pub(super) fn status(resource: &StorageCluster, follower: &Slot, promoter: &Slot) -> Option<StandbyStatus> {
    let (phase, Cause { reason, message }) = match &resource.spec.standby {
        Some(standby) => progress(resource, standby, follower, promoter),
        None if follower.run.is_none() && promoter.run.is_none() => return None,
        None => (PENDING, Cause::new("JobStopping", "the Jobs of spec.standby are stopping")),
    };
    Some(StandbyStatus {
        observed_generation: resource.metadata.generation.unwrap_or_default(),
        phase: phase.to_owned(),
        reason: reason.to_owned(),
        message,
        has_followed: resource.spec.standby.as_ref().is_some_and(|standby| has_followed(resource, standby)),
    })
}

fn progress(resource: &StorageCluster, standby: &Standby, follower: &Slot, promoter: &Slot) -> (&'static str, Cause) {
    let role = role(resource);
    let failed = |reason, message: &str| (FAILED, Cause::new(reason, message));
    if role.name == Role::Primary && standby.promote.is_some() {
        return match role.promoted_version {
            Some(_) if role.copy_of.is_some() => (PROMOTED, Cause::new(PROMOTED, "the store is a separate copy")),
            Some(_) => (PROMOTED, Cause::new(PROMOTED, "the store is a primary; you can remove spec.standby")),
            None => failed("NotStandby", "the store is not a standby: remove spec.standby.promote to let it follow"),
        };
    }
    if role.name == Role::Primary && follower.succeeded_at_s().is_some() {
        return failed("NotStandby", "the store was promoted, and is the primary of this archive: remove spec.standby");
    }
    if standby.promote == Some(Promote::Forced) && role.name == Role::Standby && !has_followed(resource, standby) {
        let message = "the store has had promote: Forced since it became a standby, so the value may be left from an earlier \
                       promotion. To stop the primary of the archive, remove the value, wait for the phase Following, and set it again";
        return failed("PromotionUnconfirmed", message);
    }
    if let Some(cause) = promoter.blocker.clone().filter(|cause| cause.reason == DIFFERS) {
        return (FAILED, cause);
    }
    let obstacle = [follower, promoter].into_iter().filter(|slot| slot.is_wanted).find_map(Slot::obstacle);
    if let Some(obstacle) = obstacle {
        return obstacle;
    }
    let is_recent = follower.run.as_ref().is_some_and(|run| matches!(run.state, State::Running { is_ready: true, .. }));
    let logs = follower.run.as_ref().map(|run| format!("see `kubectl logs job/{}`", run.name)).unwrap_or_default();
    if promoter.is_wanted && (!follower.is_wanted || follower.succeeded_at_s().or(promoter.succeeded_at_s()).is_some())
    {
        (PROMOTING, Cause::new(PROMOTING, "the store is becoming a primary"))
    } else if role.last_point.is_none() {
        (
            PENDING,
            Cause::new("FirstCopy", format!("the store is copying the archive, or waits for its first backup; {logs}")),
        )
    } else if !is_recent {
        (
            FOLLOWING,
            Cause::new(
                "Behind",
                format!("the last point is over two minutes late; check the primary's schedule, and {logs}"),
            ),
        )
    } else if promoter.is_wanted {
        (
            PROMOTING,
            Cause::new("AwaitingHandOver", "the store follows, and is promoted when its primary has spec.handOver"),
        )
    } else {
        (FOLLOWING, Cause::new("UpToDate", "the store applies each new point of the archive"))
    }
}
