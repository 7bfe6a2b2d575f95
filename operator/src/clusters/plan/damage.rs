//! Damaged replicas, and the steps that must wait for their repair.
//!
//! A member with a damaged replica stays ready, but that replica does not vote. So readiness alone would allow a step that leaves its
//! partition without a quorum, or removes the source of the repair.

use std::collections::BTreeSet;

use annulus_client::MemberId;
use annulus_client::admin::PlannedMember;

use super::changes::Wait;
use super::gate::Gate;
use crate::clusters::model::Observed;
use crate::stores::StoreView;
use crate::text::replicas;

/// The members that have damaged replicas, with the partitions of those replicas. `None` is the map.
#[derive(Debug)]
pub struct Damaged<'a> {
    view: &'a StoreView,
    members: Vec<(&'a PlannedMember, BTreeSet<Option<u32>>)>,
}

impl<'a> Damaged<'a> {
    /// Collects the damage. For a member that does not respond in this round, it uses the previous status.
    pub fn of(observed: &Observed, view: &'a StoreView) -> Self {
        let members = view.plan.members.iter().filter_map(|member| Some((member, partitions(observed, view, member)?)));
        Self { view, members: members.filter(|(_, partitions)| !partitions.is_empty()).collect() }
    }

    /// Returns the names of the members.
    pub fn names(&self) -> impl Iterator<Item = &'a str> {
        self.members.iter().map(|(member, _)| member.name.as_str())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn contains(&self, id: MemberId, partition: Option<u32>) -> bool {
        self.members.iter().any(|(member, partitions)| member.id == id && partitions.contains(&partition))
    }

    /// Returns the reason to wait if `victim` has an undamaged replica of a group in which another replica is damaged. `change` is a
    /// phrase such as "restarting demo-a".
    pub(super) fn check(&self, victim: MemberId, change: &str) -> Result<(), Wait> {
        // The store does not report which members replicate the map.
        let is_needed = |partition: &Option<u32>| {
            let assignment = partition.and_then(|partition| self.view.ring.assignments().get(partition as usize));
            assignment.is_none_or(|it| it.replicas.contains(&victim)) && !self.contains(victim, *partition)
        };
        let found = self.members.iter().find(|(_, partitions)| partitions.iter().any(is_needed));
        found.map_or(Ok(()), |(member, partitions)| Err(wait(member, partitions, change)))
    }

    /// Returns the reason to wait if any replica is damaged.
    pub(super) fn check_all(&self, change: &str) -> Result<(), Wait> {
        self.members.first().map_or(Ok(()), |(member, partitions)| Err(wait(member, partitions, change)))
    }
}

fn partitions(observed: &Observed, view: &StoreView, member: &PlannedMember) -> Option<BTreeSet<Option<u32>>> {
    let Some(answer) = &observed.members.get(&member.name)?.answer else {
        let known = observed.cluster.known.get(&member.name).filter(|known| known.id == Some(member.id))?;
        return Some(known.damaged.clone());
    };
    let integrity = answer.integrity().filter(|_| answer.id == member.id)?;
    let mut listed: BTreeSet<_> = integrity.damage.iter().filter(|it| !it.repaired).map(|it| it.partition).collect();
    // The list has a limit. If it is not complete, every replica of the member may be damaged.
    if integrity.damaged as usize > listed.len() {
        let held =
            (0..).zip(view.ring.assignments()).filter(|(_, assignment)| assignment.replicas.contains(&member.id));
        listed.extend(held.map(|(partition, _)| Some(partition)));
    }
    Some(listed)
}

fn wait(member: &PlannedMember, partitions: &BTreeSet<Option<u32>>, change: &str) -> Wait {
    let replicas = replicas(partitions.iter().map(|partition| partition.map(i64::from)));
    let message = format!(
        "{} has damaged data in {replicas}; {change} waits until the store has repaired it. If that takes long, see the condition \
         DataIntact",
        member.name
    );
    Wait::new(Gate::ReplicaDamaged, Some(&member.name), message)
}
