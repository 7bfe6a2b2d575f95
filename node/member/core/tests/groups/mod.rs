//! A model of a store's groups: the configuration changes and reports of each leader. It follows the map's
//! documentation of a move, and is independent of `replica::reconfiguration`.

#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::id::{GroupId, MemberId};
use annulus_core::map::{GroupReport, Map};
use annulus_core::replica::Configuration;
use raft::eraftpb::ConfState;

/// The leader and configuration of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub leader: MemberId,
    pub term: u64,
    pub voters: BTreeSet<MemberId>,
    /// The other half of a joint configuration; empty: it is not joint.
    pub outgoing: BTreeSet<MemberId>,
    pub learners: BTreeSet<MemberId>,
    /// The highest epoch that it has acted on.
    pub epoch: u64,
}

/// All groups of a store.
#[derive(Debug, Clone, Default)]
pub struct Groups {
    pub groups: BTreeMap<GroupId, Group>,
}

impl Groups {
    /// Creates the groups of an initial map.
    pub fn of(map: &Map) -> Self {
        let create = |group: GroupId| {
            let (voters, leader) = map.group(group).expect("a group of the map");
            let voters = voters.iter().copied().collect();
            let (outgoing, learners) = (BTreeSet::new(), BTreeSet::new());
            (group, Group { leader, term: 2, voters, outgoing, learners, epoch: map.epoch })
        };
        Self { groups: map.groups().map(create).collect() }
    }

    /// Takes one step towards the group's configuration in `map`. Returns `false` if there is nothing to do.
    pub fn act(&mut self, group: GroupId, map: &Map) -> bool {
        let Some(wanted) = map.wanted(group) else { return false };
        let current = self.groups.get_mut(&group).expect("a group of the store");
        let epoch = map.epoch.max(current.epoch);
        if !current.outgoing.is_empty() {
            if !current.voters.contains(&current.leader) {
                return current.hand_over(None);
            }
            current.outgoing.clear();
            current.epoch = epoch;
            return true;
        }
        if map.epoch < current.epoch {
            return false;
        }
        let active_move = wanted.moving.filter(|moving| !moving.cancelled && current.voters == wanted.before);
        let stray =
            current.learners.iter().copied().find(|id| active_move.is_none_or(|moving| moving.add != Some(*id)));
        if let Some(stray) = stray {
            current.learners.remove(&stray);
        } else if let Some(moving) = active_move {
            match moving.add {
                Some(add) if !current.learners.contains(&add) => current.learners.extend([add]),
                _ if moving.remove == Some(current.leader) && current.voters.len() > 1 => {
                    return current.hand_over(moving.remove);
                }
                add => {
                    if add.is_some() && moving.remove.is_some() {
                        current.outgoing = current.voters.clone();
                    }
                    current.learners.retain(|id| Some(*id) != add);
                    current.voters.extend(add);
                    current.voters.retain(|id| Some(*id) != moving.remove);
                }
            }
        } else if wanted.moving.is_none_or(|moving| moving.epoch <= current.epoch) {
            return false;
        }
        current.epoch = epoch;
        true
    }

    /// Returns the group's leader and its report.
    pub fn report(&self, group: GroupId) -> (MemberId, GroupReport) {
        let current = &self.groups[&group];
        let ids = |ids: &BTreeSet<MemberId>| ids.iter().map(|id| id.get()).collect::<Vec<_>>();
        let state = ConfState {
            voters: ids(&current.voters),
            voters_outgoing: ids(&current.outgoing),
            learners: ids(&current.learners),
            ..ConfState::default()
        };
        let configuration = Configuration { state, epoch: current.epoch };
        (
            current.leader,
            GroupReport { group, term: current.term, configuration, behind: Vec::new(), bytes: 1000, sent: None },
        )
    }
}

impl Group {
    fn hand_over(&mut self, leaving: Option<MemberId>) -> bool {
        let successor = self.voters.iter().copied().find(|id| Some(*id) != leaving && *id != self.leader);
        self.leader = successor.expect("another voter");
        self.term += 1;
        true
    }
}
