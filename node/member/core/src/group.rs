//! Types that all replicas of a Raft group share, and their encodings: log positions, configurations and configuration
//! steps.
//!
//! # Why the member id is the Raft id
//!
//! Raft is unsafe if a voter forgets its votes. A member id is a random 64-bit number that is generated with the
//! volume, so an empty volume is always a different voter, even under the same member name. The cost is that a lost
//! volume requires a membership change instead of a restart.

use std::collections::BTreeSet;

use annulus_types::id::MemberId;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};

use crate::codec::{Codec, Omitted, Reader, Result, Writer, encodings};

/// The index and term of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
}

/// The voters and learners of a group, with the map epoch of the last change.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Configuration {
    pub state: ConfState,
    /// Highest map epoch of any applied step.
    pub epoch: u64,
}

/// An entry that changes a group's configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Configure {
    /// The epoch of the map that the leader acted on.
    pub epoch: u64,
    pub step: Step,
}

/// A single change of a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Changes only the epoch.
    Fence,
    AddLearner(MemberId),
    RemoveLearner(MemberId),
    /// Promotes a learner, removes a voter, or both. Doing both enters a joint configuration.
    Swap {
        add: Option<MemberId>,
        remove: Option<MemberId>,
    },
    /// Leaves the joint configuration.
    LeaveJoint,
}

impl Step {
    /// Converts the step for raft-rs. Returns `None` if the Raft configuration does not change.
    pub(crate) fn for_raft(self) -> Option<ConfChangeV2> {
        let single =
            |kind, id: MemberId| ConfChangeSingle { change_type: kind, node_id: id.get(), ..Default::default() };
        let mut change = ConfChangeV2::default();
        let changes = match self {
            Self::Fence => return None,
            Self::AddLearner(id) => vec![single(ConfChangeType::AddLearnerNode, id)],
            Self::RemoveLearner(id) => vec![single(ConfChangeType::RemoveNode, id)],
            Self::Swap { add, remove } => {
                let add = add.map(|id| single(ConfChangeType::AddNode, id));
                let remove = remove.map(|id| single(ConfChangeType::RemoveNode, id));
                if add.is_some() && remove.is_some() {
                    // Only our own `LeaveJoint` entry leaves the joint configuration.
                    change.set_transition(ConfChangeTransition::Explicit);
                }
                add.into_iter().chain(remove).collect()
            }
            Self::LeaveJoint => Vec::new(),
        };
        change.set_changes(changes.into());
        Some(change)
    }
}

/// The term and vote of a removed replica, kept so that the member never votes twice in one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tombstone {
    /// Highest term that the replica has seen.
    pub term: u64,
    /// The candidate that it voted for in that term, or 0.
    pub vote: u64,
}

encodings! {
    struct LogPosition { index: u64, term: u64 }
    struct Tombstone { term: u64, vote: u64 }
    struct Configuration { state: ConfState, epoch: u64 }
    /// The old encoding of a configuration.
    pub(crate) struct WithoutEpoch for Configuration { state: ConfState, epoch: Omitted }
    struct ConfState {
        voters: Vec<u64>, learners: Vec<u64>, voters_outgoing: Vec<u64>, learners_next: Vec<u64>, auto_leave: bool,
        unknown_fields: Omitted, cached_size: Omitted,
    }
    struct Configure { epoch: u64, step: Step }
    enum Step {
        1 => Fence,
        2 => AddLearner(id: MemberId),
        3 => RemoveLearner(id: MemberId),
        4 => Swap { add: Option<MemberId>, remove: Option<MemberId> },
        5 => LeaveJoint,
    }
}

/// Returns whether the configuration is valid and contains `member`, if one is given.
pub(super) fn is_valid_conf_state(conf_state: &ConfState, member: Option<MemberId>) -> bool {
    let ConfState { voters, learners, voters_outgoing, learners_next, auto_leave, .. } = conf_state;
    let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
    let lists = [voters, learners, voters_outgoing, learners_next];
    let distinct = lists.into_iter().all(|ids| set(ids).len() == ids.len() && !ids.contains(&0));
    let [voters, learners, outgoing, next] = lists.map(|ids| set(ids));
    let named = |id: u64| voters.contains(&id) || learners.contains(&id) || outgoing.contains(&id);
    distinct
        && !voters.is_empty()
        && learners.is_disjoint(&voters)
        && learners.is_disjoint(&outgoing)
        && next.is_disjoint(&voters)
        && next.is_subset(&outgoing)
        // With `auto_leave`, raft-rs would append an entry type that our logs do not allow.
        && !auto_leave
        && member.is_none_or(|member| named(member.get()))
}

// Entry points for the record of a group.

pub(crate) fn write_position(writer: &mut Writer, position: LogPosition) {
    LogPosition::write(writer, &position);
}

pub(crate) fn read_position(reader: &mut Reader) -> Result<LogPosition> {
    LogPosition::read(reader)
}

pub(crate) fn write_configuration(writer: &mut Writer, configuration: &Configuration) {
    Configuration::write(writer, configuration);
}

pub(crate) fn read_configuration(reader: &mut Reader) -> Result<Configuration> {
    Configuration::read(reader)
}

pub(crate) fn write_tombstone(writer: &mut Writer, tombstone: Tombstone) {
    Tombstone::write(writer, &tombstone);
}

pub(crate) fn read_tombstone(reader: &mut Reader) -> Result<Tombstone> {
    Tombstone::read(reader)
}

pub(crate) fn read_configuration_without_epoch(reader: &mut Reader) -> Result<Configuration> {
    WithoutEpoch::read(reader)
}
