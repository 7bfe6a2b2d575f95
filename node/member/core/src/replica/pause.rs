//! A replica during a [recovery](crate::recovery). Only the log that was given to the WAL counts: Raft's newer entries were never sent.

use annulus_types::id::MemberId;
use bytes::Bytes;

use crate::group::Step;
use crate::map::change;
use crate::partition::{Command, Entry, keyspace, restore};
use crate::recovery::GroupCopy;
use crate::replica::Replica;
use crate::replica::machine::Machine;
use crate::replica::recover::Recovering;
use crate::replica::round::{LeaderChange, Round};
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Ends the leadership and responds to all waiting requests. After this, the replica must get no inputs and must not be drained.
    pub(crate) fn pause(&mut self, round: &mut Round) {
        self.abandon(round);
        self.sending.clear();
        let term = self.term();
        self.node.raft.become_follower(term, raft::INVALID_ID);
        round.leaders.push(LeaderChange { group: self.group, leader: None, term });
    }

    /// Describes this copy; `None` if it has received nothing yet, or is damaged.
    pub(crate) fn survey(&self, now: Instant) -> Option<GroupCopy> {
        if self.lacks_records() {
            return None;
        }
        let log = self.node.store();
        let ids = |ids: &[u64]| ids.iter().copied().filter_map(MemberId::new).collect::<Vec<_>>();
        let mut voters = ids(&log.conf_state().voters);
        let mut voter_sets = vec![ids(&log.conf_state().voters_outgoing), voters.clone()];
        for step in log.unapplied().filter_map(|entry| self.configuration_step(entry.data.clone())) {
            if let Step::Swap { add, remove } = step {
                voters.retain(|id| Some(*id) != remove && Some(*id) != add);
                voters.extend(add);
                voter_sets.push(voters.clone());
            }
        }
        voter_sets.retain(|voters| !voters.is_empty());
        let contact = if self.leads() { Some(now) } else { self.election.last_contact };
        let age_ms = contact.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX));
        // After a restart without a leader, the log can have much that is not applied.
        let bytes = self.machine.bytes() + log.unapplied().map(|entry| entry.data.len() as u64).sum::<u64>();
        let bases = log.unapplied().filter_map(|entry| self.new_version_base(entry.data.clone()));
        let version_base = bases.fold(self.version_at(0), u64::max);
        Some(GroupCopy { last: log.last(), voter_sets, age_ms, bytes, version_base })
    }

    /// Returns the version base of an entry that finishes a restore.
    fn new_version_base(&self, entry: Bytes) -> Option<u64> {
        let Machine::Partition(_) = &self.machine else { return None };
        match Entry::decode(entry).ok()?.command {
            Command::Restore(restore::Command::Finish { version_base, .. })
            | Command::Keyspace(_, keyspace::Command::Load(keyspace::Load::Finish { version_base, .. })) => {
                Some(version_base)
            }
            _ => None,
        }
    }

    fn configuration_step(&self, entry: Bytes) -> Option<Step> {
        match &self.machine {
            Machine::Map(_) => match change::Entry::decode(entry).ok()? {
                change::Entry::Configure(configure) => Some(configure.step),
                change::Entry::Change(_) | change::Entry::Policy(_) => None,
            },
            Machine::Partition(_) => match Entry::decode(entry).ok()?.command {
                Command::Configure(configure) => Some(configure.step),
                _ => None,
            },
        }
    }

    /// The replica as a restart would read it, so that a rebase and its replay run the same code.
    pub(crate) fn into_recovering(mut self, state: &mut dyn State) -> Recovering {
        self.write_back(state);
        let mut recovering = Recovering::new(self.group, None);
        recovering.generation = self.generation;
        recovering.log = std::mem::take(self.node.mut_store());
        recovering
    }
}
