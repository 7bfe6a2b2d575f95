//! Reads the role of a store.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_api::role::{self as api, RoleState};
use annulus_crds::StorageCluster;
use annulus_crds::standby::{Role, RoleStatus};
use k8s_openapi::jiff::Timestamp;
use tokio::time::timeout;

use super::addresses::addresses;
use crate::clusters::model::{Cluster, Leftovers, Member, Store};
use crate::stores::Stores;

/// The format level from which a store has a role.
const MIN_LEVEL: u16 = 16;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the role that the store reports, or else the last known one.
pub(super) async fn read(
    stores: &dyn Stores,
    resource: &StorageCluster,
    cluster: &Cluster,
    members: &BTreeMap<String, Member>,
    store: &Store,
) -> Option<RoleStatus> {
    let before = resource.status.as_ref().and_then(|status| status.role.clone());
    if !cluster.was_made && members.values().flat_map(|it| &it.volume).all(|volume| volume.mark.is_none()) {
        let is_new = cluster.leftovers == Leftovers::None && !cluster.continues_earlier_store();
        let standby = RoleStatus { name: Role::Standby, ..RoleStatus::default() };
        return (is_new && resource.spec.standby.is_some()).then_some(standby);
    }
    let view = match store {
        Store::Known(view) if view.plan.format_level >= MIN_LEVEL => view,
        _ => return before,
    };
    let at = addresses(cluster, members, Some(view));
    let request = async {
        // One partition is enough for a store that was a primary, and still is one.
        if before.as_ref().is_none_or(|before| before.name == Role::Primary) {
            let state = stores.role(at.clone(), true).await.ok()?;
            if state.role == api::Role::Primary {
                return Some(state);
            }
        }
        stores.role(at, false).await.ok()
    };
    match timeout(TIMEOUT, request).await {
        Ok(Some(state)) if state.cluster.0 == cluster.id => updated(before, &state),
        _ => before,
    }
}

fn updated(before: Option<RoleStatus>, state: &RoleState) -> Option<RoleStatus> {
    let promoted_version = i64::try_from(state.promoted_version).ok().filter(|version| *version > 0);
    let known = before.clone().unwrap_or_default();
    let name = match state.role {
        // A new store is empty and closed until its follower starts. Only a promotion makes a standby a primary.
        api::Role::Primary if known.name == Role::Standby && promoted_version <= known.promoted_version => {
            Role::Standby
        }
        api::Role::Primary => Role::Primary,
        api::Role::Standby => Role::Standby,
        api::Role::HandingOver => Role::HandingOver,
        // The archiver must run until it has closed all partitions.
        _ if !state.is_uniform => return before,
        api::Role::HandedOver => Role::HandedOver,
        api::Role::Replaced => Role::Replaced,
    };
    let point = state.point.as_ref().filter(|_| name == Role::Standby);
    let time = point.and_then(|point| Timestamp::from_second(i64::try_from(point.time_ms / 1000).ok()?).ok());
    Some(RoleStatus {
        name,
        primary: point.map(|point| point.store.0.to_string()),
        last_point: time.map(|time| time.to_string()),
        lag_seconds: time.and(known.lag_seconds),
        // A promotion that has reached only some partitions does not count yet.
        promoted_version: if name == Role::Standby && before.is_some() {
            known.promoted_version
        } else {
            promoted_version
        },
    })
}
