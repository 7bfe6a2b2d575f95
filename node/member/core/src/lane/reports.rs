//! The reports of a lane to the map group.

use annulus_types::id::GroupId;

use crate::lane::{Error, Lane};
use crate::map::balance::BALANCE_LEVEL;
use crate::map::report::{Disk, Report, Usage};
use crate::message::{Body, PeerMessage};
use crate::replica::Replica;
use crate::state::State;
use crate::time::Instant;

impl<S: State> Lane<S> {
    /// Sets the size of this member's files plus the free space, if it is known.
    pub fn set_disk_size(&mut self, total_bytes: Option<u64>) {
        self.disk_bytes = total_bytes;
    }

    /// Reports the state of the groups that this lane leads to the map group. With `only`, reports just those groups,
    /// and sends nothing if it leads none of them.
    pub(super) fn report(&mut self, now: Instant, only: Option<&[GroupId]>) -> Result<(), Error> {
        let Some(map) = self.map.clone() else { return Ok(()) };
        let can_report = |replica: &Replica| replica.leads() && replica.is_established();
        let is_selected =
            |replica: &&Replica| can_report(replica) && only.is_none_or(|groups| groups.contains(&replica.group()));
        let groups: Vec<_> = self.replicas().filter(is_selected).map(|replica| replica.report(now)).collect();
        if only.is_some() && groups.is_empty() {
            return Ok(());
        }
        let usage = (map.level >= BALANCE_LEVEL).then(|| {
            let sizes = self.replicas().filter(is_selected).map(|replica| (replica.group(), replica.keyspace_bytes()));
            let disk = self.disk_bytes.map(|total_bytes| Disk { free_bytes: self.disk.1, total_bytes });
            Usage { disk, keyspace_bytes: sizes.filter(|(_, bytes)| *bytes > 0).collect() }
        });
        let report = Report { epoch: map.epoch, groups, usage };
        let (me, adding) = (self.settings.member, map.moves.get(&GroupId::MAP).and_then(|moving| moving.add));
        for to in map.map_voters.iter().copied().chain(adding) {
            let message = PeerMessage { group: GroupId::MAP, body: Body::Report(report.clone()) };
            match self.replica_mut(GroupId::MAP) {
                Some(_) if to == me => self.peer(now, me, message)?,
                _ => self.round.sends.push((to, message)),
            }
        }
        Ok(())
    }
}
