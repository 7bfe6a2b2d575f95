//! Chooses the members that get the operator's requests.

use std::collections::BTreeMap;

use crate::clusters::model::{Cluster, Member};
use crate::clusters::plan::is_reachable;
use crate::resources::{ADMIN_PORT, CLIENT_PORT};
use crate::stores::{NodeAddress, StoreView, address};

/// Returns the addresses of the store's responding members, the healthiest first. A request tries them in this order. Uses pod IPs,
/// which need no DNS.
pub fn addresses(cluster: &Cluster, members: &BTreeMap<String, Member>, view: Option<&StoreView>) -> Vec<NodeAddress> {
    let is_ours = |member: &Member| member.answer.as_ref().is_some_and(|it| it.cluster == Some(cluster.id));
    let mut ours = Vec::from_iter(members.iter().filter(|(_, member)| is_ours(member)));
    ours.sort_by_cached_key(|(name, member)| {
        let is_unheard = match view {
            Some(view) => !view.plan.members.iter().any(|it| Some(it.id) == member.id() && is_reachable(it)),
            None => cluster.known.get(*name).is_some_and(|known| known.unheard_since_s.is_some() || known.has_left),
        };
        // A ready member knows the leader. A starting one may not.
        (member.hung_ms.is_some(), is_unheard, !member.is_ready(), !member.faults.is_empty(), !member.has_volume())
    });
    let ips = ours.into_iter().filter_map(|(_, member)| member.pod.as_ref()?.ip.clone());
    ips.map(|ip| NodeAddress { client: address(&ip, CLIENT_PORT), admin: address(&ip, ADMIN_PORT) }).collect()
}
