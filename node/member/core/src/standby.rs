//! Changes the role of a store, and moves a standby from one point to the next. [`crate::partition::standby`] has the states of each partition.
//!
//! ```text
//!  follow       Claim ─▶ (Enter) ─▶ Begin ─▶ the records ─▶ Commit
//!  promote      Claim ─▶ a record in the archive ─▶ (the locks) ─▶ Promote
//!  hand over    Claim ─▶ Close ─▶ a last point and a record in the archive
//!  cancel       Claim ─▶ a record in the archive ─▶ Open
//! ```
//!
//! [`next`] compares the states of all partitions with a [`Goal`], and returns the commands that are missing. The caller sends them,
//! and calls it again with the replies. No process keeps any state, so each one can stop at any time.
//!
//! # Invariants
//!
//! - A partition commits a point only after all have sealed it. So a point that any partition has committed is readable in all.
//! - A run decides only after it has claimed all partitions. No earlier run can change them after that. If one partition has
//!   committed a point, or is promoted, the run completes that in all others. Otherwise it takes the point back.
//! - A partition is promoted only after all have the same point, and none has a part of another one.

use annulus_types::id::{MomentId, PartitionId};

use crate::bugs::{Bug, planted};
use crate::partition::keyspace::Planned;
use crate::partition::standby::{Action, Command, Point, Reason, Role, Stage, Status};

/// The state that a run wants. All goals except the first one need a completed `Claim` of the same run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// All partitions are in the run, and no point or promotion of an earlier run is unfinished.
    Claim,
    /// The store is a standby. Without `discards`, it must be one already, or be empty.
    Enter {
        discards: bool,
    },
    /// All partitions accept the records of a point. `keyspaces` has the partition of each.
    Begin {
        point: Point,
        keyspaces: Vec<(PartitionId, Planned)>,
    },
    /// The point of the run is the current one.
    Commit,
    /// The store is a primary, with versions above this one.
    Promote(u64),
    Close(Reason),
    /// A switchover is cancelled.
    Open,
}

/// The result of [`next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Send(Vec<(PartitionId, Command)>),
    Done,
    Failed(Failure),
}

/// The reason why a run can't reach its goal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("another command has taken over")]
    Interrupted,
    #[error("the store has keys or locks")]
    NotEmpty,
    #[error("the store has an unfinished restore")]
    Restoring,
    #[error("the role of the store does not allow this step")]
    WrongRole,
    #[error("a keyspace differs from its summary in the archive")]
    Mismatch,
}

/// Returns the point that all partitions can read.
pub fn point(statuses: &[Status]) -> Option<&Point> {
    let newest = statuses.iter().filter_map(|status| status.role.point()).max_by_key(|point| point.id)?;
    let is_readable = |status: &Status| {
        status.role.point() == Some(newest) || stage_of(status, newest.id) == Some(Stage::Sealed) || {
            status.role == Role::Primary && status.promoted_version > newest.version
        }
    };
    statuses.iter().all(is_readable).then_some(newest)
}

/// Returns the next step of a run. `statuses` has all partitions, in order. Each is from a linearizable read, or from the reply to
/// the latest command.
pub fn next(run: u64, goal: &Goal, statuses: &[Status]) -> Step {
    let store = Store { run, statuses };
    if store.any(|status| status.run > run | 1) {
        return Step::Failed(Failure::Interrupted);
    }
    if *goal != Goal::Claim && store.any(|status| status.run < run) {
        return Step::Failed(Failure::Interrupted);
    }
    match goal {
        Goal::Claim => store.claim(),
        Goal::Enter { discards } => store.enter(*discards),
        Goal::Begin { point, keyspaces } => store.begin(point, keyspaces),
        Goal::Commit => store.commit(),
        Goal::Promote(version) => store.promote(*version),
        Goal::Close(reason) => store.close(*reason),
        Goal::Open => store.open(),
    }
}

struct Store<'a> {
    run: u64,
    statuses: &'a [Status],
}

impl Store<'_> {
    fn any(&self, matches: impl Fn(&Status) -> bool) -> bool {
        self.statuses.iter().any(matches)
    }

    /// Returns the commands of the partitions that need one. The step is `Done` if none does.
    fn send(&self, action: impl Fn(PartitionId, &Status) -> Option<Action>) -> Step {
        let mut commands = Vec::new();
        for (partition, status) in (0..).map(PartitionId).zip(self.statuses) {
            let Some(action) = action(partition, status) else { continue };
            if status.run > self.run {
                return Step::Failed(Failure::Interrupted);
            }
            commands.push((partition, Command { run: self.run, action }));
        }
        if commands.is_empty() { Step::Done } else { Step::Send(commands) }
    }

    fn claim(&self) -> Step {
        if self.any(|status| status.run < self.run) {
            return self.send(|_, status| (status.run < self.run).then_some(Action::Claim));
        }
        let point = point(self.statuses);
        let primary = self.statuses.iter().find(|status| status.role == Role::Primary);
        if let (Some(_), Some(primary)) = (point, primary) {
            return self.promote(primary.promoted_version);
        }
        // Without a common point, this is the first copy, or a recovery has changed some partitions. Nothing is taken back.
        let Some(point) = point else { return Step::Done };
        self.send(|_, status| match status.role.next()?.0.id {
            id if id == MomentId(self.run) => None,
            id if id == point.id && !planted(Bug::StandbyUndoesCommittedPoint) => Some(Action::Commit(id)),
            id => Some(Action::Undo(id)),
        })
    }

    fn enter(&self, discards: bool) -> Step {
        if point(self.statuses).is_some() {
            return Step::Done;
        }
        if self.any(|status| status.is_restoring) {
            return Step::Failed(Failure::Restoring);
        }
        if !discards && !self.any(|status| status.role.is_standby()) && self.any(|status| !status.is_empty) {
            // A client has written since the first partitions were closed, and must not find them closed.
            return match self.send(|_, status| (status.role.reason()? == Reason::Joining).then_some(Action::Open)) {
                Step::Done => Step::Failed(Failure::NotEmpty),
                step => step,
            };
        }
        if self.any(|status| status.role == Role::Primary) {
            return self.send(|_, status| (status.role == Role::Primary).then_some(Action::Close(Reason::Joining)));
        }
        self.send(|_, status| (!status.role.is_standby() || status.role.point().is_some()).then_some(Action::Enter))
    }

    fn begin(&self, new: &Point, keyspaces: &[(PartitionId, Planned)]) -> Step {
        let (id, old) = (MomentId(self.run), point(self.statuses));
        let has_begun = |status: &Status| stage_of(status, id).is_some() || self.has_committed(status);
        let is_ready = |status: &Status| {
            status.role.is_standby() && status.role.point() == old && (old.is_none() || status.role.next().is_none())
        };
        if self.any(|status| !has_begun(status) && !is_ready(status)) {
            return Step::Failed(Failure::WrongRole);
        }
        self.send(|partition, status| {
            let own = keyspaces.iter().filter(|(of, _)| *of == partition).map(|(_, planned)| planned.clone());
            (!has_begun(status)).then(|| Action::Begin { point: Point { id, ..new.clone() }, keyspaces: own.collect() })
        })
    }

    fn commit(&self) -> Step {
        let id = MomentId(self.run);
        if self.any(|status| stage_of(status, id) == Some(Stage::Mismatch)) {
            return Step::Failed(Failure::Mismatch);
        }
        if self.any(|status| stage_of(status, id).is_none() && !self.has_committed(status)) {
            return Step::Failed(Failure::WrongRole);
        }
        let are_sealed = !self.any(|status| stage_of(status, id) == Some(Stage::Loading));
        self.send(|_, status| match stage_of(status, id)? {
            Stage::Loading => Some(Action::Seal),
            _ => are_sealed.then_some(Action::Commit(id)),
        })
    }

    fn has_committed(&self, status: &Status) -> bool {
        status.role.point().is_some_and(|point| point.id == MomentId(self.run))
    }

    fn promote(&self, version: u64) -> Step {
        let point = point(self.statuses).filter(|point| point.version < version);
        let is_promoted = |status: &Status| status.role == Role::Primary && status.promoted_version == version;
        let is_ready =
            |status: &Status| point.is_some() && status.role.point() == point && status.role.next().is_none();
        if self.any(|status| !is_promoted(status) && !is_ready(status)) {
            return Step::Failed(Failure::WrongRole);
        }
        self.send(|_, status| (!is_promoted(status)).then_some(Action::Promote(version)))
    }

    fn close(&self, reason: Reason) -> Step {
        if self.any(|status| status.is_restoring) {
            return Step::Failed(Failure::Restoring);
        }
        let is_allowed = |old| old == reason || old == Reason::HandingOver && reason != Reason::Joining;
        if self.any(|status| status.role.is_standby() || status.role.reason().is_some_and(|old| !is_allowed(old))) {
            return Step::Failed(Failure::WrongRole);
        }
        self.send(|_, status| (status.role.reason() != Some(reason)).then_some(Action::Close(reason)))
    }

    fn open(&self) -> Step {
        if self.any(|status| status.role.reason().is_some_and(|reason| reason != Reason::HandingOver)) {
            return Step::Failed(Failure::WrongRole);
        }
        self.send(|_, status| status.role.reason().map(|_| Action::Open))
    }
}

fn stage_of(status: &Status, id: MomentId) -> Option<Stage> {
    status.role.next().filter(|(point, _)| point.id == id).map(|(_, stage)| *stage)
}
