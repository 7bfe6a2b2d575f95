//! Final checks of transactions: none may remain open, and all partitions must agree on the outcomes.

use annulus_core::id::GroupId;
use annulus_core::partition::Partition;
use annulus_core::partition::txn::Name;

use crate::clients::txn_client::Order;
use crate::error::RunError;
use crate::events::{ClientEvent, Event};
use crate::names::members_index;
use crate::node::Member;
use crate::txns::TxnId;
use crate::txns::checks::{self, KnownBy};
use crate::world::World;

/// Maximum number of open transactions in a failure message.
const MAX_SHOWN: usize = 4;

impl World {
    /// Queues a prescribed operation for the last transaction client.
    pub(crate) fn order_txns(&mut self, order: Order) {
        let client = self.first_txn_client() + self.txn_clients.len();
        if let Some(last) = self.txn_clients.last_mut() {
            last.orders.push_back(order);
            self.env.events.after(1000, Event::Client { client: client - 1, what: ClientEvent::Next });
        }
    }

    /// Describes any transaction that is still open in a replica or running on a member.
    pub(crate) fn txns_left(&self) -> Option<String> {
        for member in &self.members {
            let Some(process) = &member.process else { continue };
            if !process.runner.is_empty() {
                return Some(format!("member {} is still running {} transactions", member.index, process.runner.len()));
            }
            for group in self.partitions() {
                let Some((partition, state)) = partition(member, group) else { continue };
                if partition.open_count() > 0 {
                    let open = partition.open_txns(state, partition.clock_ms(), 0, MAX_SHOWN);
                    return Some(format!(
                        "member {}, {group}: {:?}",
                        member.index,
                        open.expect("the state is readable")
                    ));
                }
            }
        }
        None
    }

    fn partitions(&self) -> impl Iterator<Item = GroupId> + use<> {
        (1..=self.map.partitions()).map(GroupId)
    }

    /// Checks every transaction's outcome against the partitions' records.
    pub(crate) fn check_known(&self) -> Result<(), RunError> {
        let holder = |group: GroupId| {
            let (voters, _) = self.map.group(group).expect("a group of the map");
            // A check can find damage after the ring has settled.
            let intact = voters.iter().filter_map(|voter| {
                let member = &self.members[members_index(*voter)];
                Some((member.lane(group)?.replica(group)?.applied().index, partition(member, group)?))
            });
            // A follower with a full overlay can be seconds behind. The next phase compares all replicas.
            intact.max_by_key(|(applied, _)| *applied).expect("the ring has settled").1
        };
        let partitions: Vec<_> = self.partitions().map(|group| (group, holder(group))).collect();
        let known_of = |name: &Name| -> KnownBy {
            let known = partitions.iter().map(|(group, (partition, state))| {
                (*group, partition.known_of(*state, name, partition.clock_ms()).expect("the state is readable"))
            });
            known.filter(|(_, known)| !known.is_empty()).collect()
        };
        for (number, txn) in self.txns.txns.iter().enumerate() {
            let Some(name) = &txn.name else { continue };
            let number = TxnId::try_from(number).expect("few transactions");
            checks::check_known(&self.txns, number, &known_of(name))?;
        }
        Ok(())
    }
}

/// Returns the partition of a member's replica, unless that is missing, blank or damaged.
fn partition(member: &Member, group: GroupId) -> Option<(&Partition, &dyn annulus_core::state::State)> {
    let lane = member.lane(group)?;
    let replica = lane.replica(group).filter(|replica| !replica.is_blank() && !replica.is_damaged())?;
    Some((replica.partition()?, lane.state()))
}
