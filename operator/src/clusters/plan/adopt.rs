//! Plans for volumes that an earlier StorageCluster with this name left, until their store is identified.
//!
//! Claims of older releases do not name their store. The operator starts their pods, without the Services, and records
//! the store that each member reports. No volume is deleted here.

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::ClusterId;

use super::changes::{Action, Plan, Wait};
use super::create::is_empty;
use super::gate::Gate;
use super::objects::ensure_objects;
use super::reasons::why_silent;
use crate::clusters::model::{Leftovers, Observed};

/// Returns `None` if no volumes need to be examined.
pub(super) fn plan(observed: &Observed) -> Option<Plan> {
    match &observed.cluster.leftovers {
        Leftovers::None => None,
        Leftovers::Unidentified(names) => Some(identify(observed, names)),
        Leftovers::SeveralStores(stores) => Some(Plan::waiting(several(observed, stores))),
    }
}

fn identify(observed: &Observed, names: &BTreeSet<String>) -> Plan {
    let mut plan = Plan::default();
    let (mut pending, mut silent) = (names.len(), None);
    for name in names {
        let member = observed.members.get(name);
        match member.and_then(|member| member.answer.as_ref()).map(|answer| answer.cluster) {
            Some(Some(store)) => plan.actions.push(Action::IdentifyVolume { member: name.clone(), store }),
            Some(None) if member.is_some_and(is_empty) => {
                plan.actions.push(Action::RetireVolume { member: name.clone() });
            }
            _ => {
                ensure_objects(observed, name, false, &mut plan.actions);
                silent = silent.or(Some((name, member)));
                continue;
            }
        }
        pending -= 1;
    }
    let reason = silent.map(|(name, member)| format!(": {}", why_silent(name, member).message)).unwrap_or_default();
    let message = format!(
        "an earlier StorageCluster of this name left volumes; {pending} of their pods have not reported their store yet{reason}. \
         For a new, empty store, set spec.volumeRetention.adopt to Never"
    );
    plan.wait = Some(Wait::new(Gate::VolumesUnidentified, silent.map(|(name, _)| name.as_str()), message));
    plan
}

fn several(observed: &Observed, stores: &BTreeMap<ClusterId, Vec<String>>) -> Wait {
    const LISTED: usize = 4;
    let listed = stores.iter().take(LISTED).map(|(store, claims)| format!("store {store} ({})", claims.join(", ")));
    let more = stores.len().saturating_sub(LISTED);
    let more = if more > 0 { format!(", and {more} more") } else { String::new() };
    let message = format!(
        "earlier StorageClusters of this name left volumes of {} stores: {}{more}. Delete the claims in namespace {} that are no \
         longer needed, or set spec.volumeRetention.adopt to Never for a new, empty store",
        stores.len(),
        listed.collect::<Vec<_>>().join(", "),
        observed.cluster.namespace
    );
    Wait::new(Gate::SeveralStores, None, message)
}
