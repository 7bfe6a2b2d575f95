//! Describes a replica for a [recovery](crate::recovery). Only the log that was given to the WAL counts: Raft's newer entries were never sent.

use annulus_types::id::MemberId;
use bytes::Bytes;

use crate::group::Step;
use crate::map::change;
use crate::partition::{Command, Entry, keyspace, restore, standby};
use crate::recovery::GroupCopy;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::records::machine::Machine;
use crate::time::Instant;

/// Describes this copy; `None` if it has received nothing yet, or is damaged. `last_contact` is that with a leader.
pub fn describe(node: &Node, records: &Records, now: Instant, last_contact: Option<Instant>) -> Option<GroupCopy> {
    if records.are_missing(node) {
        return None;
    }
    let log = node.log();
    let ids = |ids: &[u64]| ids.iter().copied().filter_map(MemberId::new).collect::<Vec<_>>();
    let mut voters = ids(&log.conf_state().voters);
    let mut voter_sets = vec![ids(&log.conf_state().voters_outgoing), voters.clone()];
    for step in log.unapplied().filter_map(|entry| configuration_step(records, entry.data.clone())) {
        if let Step::Swap { add, remove } = step {
            voters.retain(|id| Some(*id) != remove && Some(*id) != add);
            voters.extend(add);
            voter_sets.push(voters.clone());
        }
    }
    voter_sets.retain(|voters| !voters.is_empty());
    let contact = if node.leads() { Some(now) } else { last_contact };
    let age_ms = contact.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX));
    // After a restart without a leader, the log can have much that is not applied.
    let bytes = records.machine().bytes() + log.unapplied().map(|entry| entry.data.len() as u64).sum::<u64>();
    let bases = log.unapplied().filter_map(|entry| new_version_base(records, entry.data.clone()));
    let version_base = bases.fold(records.version_at(0), u64::max);
    Some(GroupCopy { last: log.last(), voter_sets, age_ms, bytes, version_base })
}

/// Returns the version base of an entry that finishes a restore, or raises the versions of a standby.
fn new_version_base(records: &Records, entry: Bytes) -> Option<u64> {
    let Machine::Partition(_) = records.machine() else { return None };
    match Entry::decode(entry).ok()?.command {
        Command::Restore(restore::Command::Finish { version_base, .. })
        | Command::Keyspace(_, keyspace::Command::Load(keyspace::Load::Finish { version_base, .. })) => {
            Some(version_base)
        }
        Command::Standby(standby::Command { action: standby::Action::Promote(version), .. }) => Some(version),
        Command::Standby(standby::Command { action: standby::Action::Begin { point, .. }, .. }) => Some(point.version),
        _ => None,
    }
}

fn configuration_step(records: &Records, entry: Bytes) -> Option<Step> {
    match records.machine() {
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
