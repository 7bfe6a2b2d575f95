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

use crate::codec::{Reader, Result, Result as CodecResult, Writer, read_member};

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

impl Configure {
    /// Encodes the epoch and the step.
    pub fn write(&self, writer: &mut Writer) {
        writer.u64(self.epoch);
        match self.step {
            Step::Fence => writer.u8(1),
            Step::AddLearner(id) => {
                writer.u8(2);
                writer.u64(id.get());
            }
            Step::RemoveLearner(id) => {
                writer.u8(3);
                writer.u64(id.get());
            }
            Step::Swap { add, remove } => {
                writer.u8(4);
                writer.option(add, |writer, id| writer.u64(id.get()));
                writer.option(remove, |writer, id| writer.u64(id.get()));
            }
            Step::LeaveJoint => writer.u8(5),
        }
    }

    /// Decodes the epoch and the step.
    pub fn read(reader: &mut Reader) -> CodecResult<Self> {
        let epoch = reader.u64()?;
        let step = match reader.u8()? {
            1 => Step::Fence,
            2 => Step::AddLearner(read_member(reader)?),
            3 => Step::RemoveLearner(read_member(reader)?),
            4 => Step::Swap { add: reader.option(read_member)?, remove: reader.option(read_member)? },
            5 => Step::LeaveJoint,
            id => return Err(reader.unknown(id)),
        };
        Ok(Self { epoch, step })
    }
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

/// Writes a log position.
pub fn write_position(writer: &mut Writer, position: LogPosition) {
    writer.u64(position.index);
    writer.u64(position.term);
}

/// Reads a log position.
pub fn read_position(reader: &mut Reader) -> Result<LogPosition> {
    Ok(LogPosition { index: reader.u64()?, term: reader.u64()? })
}

/// Writes the voters and learners.
pub fn write_conf_state(writer: &mut Writer, conf: &ConfState) {
    for ids in [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next] {
        writer.list(ids, |writer, id| writer.u64(*id));
    }
    writer.bool(conf.auto_leave);
}

/// Reads the voters and learners.
pub fn read_conf_state(reader: &mut Reader) -> Result<ConfState> {
    Ok(ConfState {
        voters: reader.list(Reader::u64)?,
        learners: reader.list(Reader::u64)?,
        voters_outgoing: reader.list(Reader::u64)?,
        learners_next: reader.list(Reader::u64)?,
        auto_leave: reader.bool()?,
        ..ConfState::default()
    })
}

/// Writes a configuration.
pub fn write_configuration(writer: &mut Writer, configuration: &Configuration) {
    write_conf_state(writer, &configuration.state);
    writer.u64(configuration.epoch);
}

/// Reads a configuration.
pub fn read_configuration(reader: &mut Reader) -> Result<Configuration> {
    Ok(Configuration { state: read_conf_state(reader)?, epoch: reader.u64()? })
}

/// Reads the old encoding of a configuration, which has no epoch.
pub fn read_configuration_without_epoch(reader: &mut Reader) -> Result<Configuration> {
    Ok(Configuration { state: read_conf_state(reader)?, epoch: 0 })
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

/// Writes the term and vote of a removed replica.
pub fn write_tombstone(writer: &mut Writer, tombstone: Tombstone) {
    writer.u64(tombstone.term);
    writer.u64(tombstone.vote);
}

/// Reads the term and vote of a removed replica.
pub fn read_tombstone(reader: &mut Reader) -> Result<Tombstone> {
    Ok(Tombstone { term: reader.u64()?, vote: reader.u64()? })
}
