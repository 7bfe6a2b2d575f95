//! Addresses of members.

use annulus_client::MemberId;
use annulus_client::node::MemberSpec;

use super::model::Cluster;
use crate::resources::{ADMIN_PORT, CLIENT_PORT, PEER_PORT, member_address};

/// Default weight of a member. The weight determines its share of the partitions.
const WEIGHT: u32 = 100;

/// Returns a member's entry for the member list of the store.
///
/// Its addresses are DNS names of the headless Service, because a pod's IP changes with each restart. With IPs in the
/// map, a store could not recover from a power cut without its operator. The operator itself contacts members by their
/// pod IPs, so that it does not depend on DNS.
pub fn spec(cluster: &Cluster, name: &str, id: MemberId, zone: &str, weight: Option<u32>) -> MemberSpec {
    let address = |port| member_address(&cluster.name, &cluster.namespace, name, port);
    MemberSpec {
        id: id.to_string(),
        name: name.to_owned(),
        zone: zone.to_owned(),
        weight: weight.unwrap_or(WEIGHT),
        client_address: address(CLIENT_PORT),
        peer_address: address(PEER_PORT),
        admin_address: address(ADMIN_PORT),
    }
}
