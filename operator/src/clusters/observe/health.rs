//! Reads the findings of a store from one member.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_api::health::Health;
use tokio::time::timeout;

use crate::clusters::model::{Cluster, Member};
use crate::resources::ADMIN_PORT;
use crate::stores::{Stores, address};

/// A member waits 1.5 seconds for the report of a frozen one.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// Number of members that are asked within that time, one after the other. During an upgrade, only some report the health.
const MAX_ASKED: usize = 3;

/// Asks settled members first, because one that is cut off has a wrong picture.
pub(super) async fn read(stores: &dyn Stores, cluster: &Cluster, members: &BTreeMap<String, Member>) -> Option<Health> {
    let is_in_store =
        |member: &&Member| member.answer.as_ref().is_some_and(|answer| answer.cluster == Some(cluster.id));
    let mut members = Vec::from_iter(members.values().filter(is_in_store));
    members.sort_by_key(|member| (!member.is_settled(), !member.is_ready()));
    let ips = members.iter().filter_map(|member| member.pod.as_ref()?.ip.as_ref());
    let addresses = Vec::from_iter(ips.take(MAX_ASKED).map(|ip| address(ip, ADMIN_PORT)));
    let asking = async {
        for address in addresses {
            if let Some(health) = stores.health(address).await {
                return Some(health);
            }
        }
        None
    };
    timeout(TIMEOUT, asking).await.ok()?
}
