//! Reads the role of a store.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_api::role::{self as api, RoleState};
use annulus_crds::StorageCluster;
use annulus_crds::standby::{Promote, Role, RoleStatus, Standby};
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
        // One partition is enough while nothing changes.
        let (first, known) = (stores.role(at.clone(), true).await.ok()?, before.clone().unwrap_or_default());
        if (name(first.role), promoted_version(&first)) == (known.name, known.promoted_version) {
            return Some(first);
        }
        // One closed partition is enough to know that a switchover has begun.
        stores.role(at, false).await.ok().or(Some(first).filter(|first| first.role == api::Role::HandingOver))
    };
    match timeout(TIMEOUT, request).await {
        Ok(Some(state)) if state.cluster.0 == cluster.id => updated(before, &state),
        _ => before,
    }
}

fn name(role: api::Role) -> Role {
    match role {
        api::Role::Primary => Role::Primary,
        api::Role::Standby => Role::Standby,
        api::Role::HandingOver => Role::HandingOver,
        api::Role::HandedOver => Role::HandedOver,
        api::Role::Replaced => Role::Replaced,
    }
}

fn promoted_version(state: &RoleState) -> Option<i64> {
    i64::try_from(state.promoted_version).ok().filter(|version| *version > 0)
}

fn updated(before: Option<RoleStatus>, state: &RoleState) -> Option<RoleStatus> {
    let known = before.clone().unwrap_or_default();
    let name = match name(state.role) {
        // A new store is empty and closed until its follower starts. Only a promotion makes a standby a primary.
        Role::Primary if known.name == Role::Standby && promoted_version(state) <= known.promoted_version => {
            Role::Standby
        }
        // The archiver must run until it has closed all partitions.
        Role::HandedOver | Role::Replaced if !state.is_uniform => return before,
        name => name,
    };
    let point = state.point.as_ref().filter(|_| name == Role::Standby);
    let time = point.and_then(|point| Timestamp::from_second(i64::try_from(point.time_ms / 1000).ok()?).ok());
    // A promotion that has reached only some partitions does not count yet.
    let keeps_version = name == Role::Standby && before.is_some();
    Some(RoleStatus {
        name,
        primary: point.map(|point| point.store.0.to_string()),
        last_point: time.map(|time| time.to_string()),
        lag_seconds: time.and(known.lag_seconds),
        promoted_version: if keeps_version { known.promoted_version } else { promoted_version(state) },
        copy_of: known.copy_of.filter(|_| name != Role::Standby || known.name == Role::Standby),
    })
}

/// Records the kind of a promotion before its Job starts. The store does not report it, and the spec can be reverted.
pub(super) fn with_promotion(mut role: RoleStatus, resource: &StorageCluster) -> RoleStatus {
    if let Some(Standby { from, promote: Some(promote), .. }) = &resource.spec.standby
        && role.name == Role::Standby
    {
        role.copy_of = (*promote == Promote::Separate).then(|| from.name());
    }
    role
}
