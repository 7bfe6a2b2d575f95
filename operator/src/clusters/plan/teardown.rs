//! Plans the deletion of a cluster: stops the pods, deletes or retains the claims, then removes the finalizer.

use annulus_crds::storage_cluster::WhenDeleted;

use super::changes::{Action, Plan, Step, Stop};
use super::reasons::why_terminating;
use crate::clusters::model::{Observed, Volume};

pub(super) fn plan(observed: &Observed) -> Plan {
    let (mut pods, mut stopping) = (Vec::new(), None);
    for (name, member) in &observed.members {
        match &member.pod {
            Some(pod) if pod.is_deleting && (!pod.node_is_down || pod.is_let_go) => stopping = Some((name, pod)),
            Some(pod) => {
                pods.push(Stop { member: name.clone(), uid: pod.uid.clone(), at_once: pod.node_is_down });
            }
            None => {}
        }
    }
    if !pods.is_empty() {
        return Plan { step: Some(Step::StopPods { pods }), ..Plan::default() };
    }
    if let Some((name, pod)) = stopping {
        return Plan::waiting(why_terminating(name, pod, format!("pod {name} is stopping")));
    }
    if observed.cluster.spec.volume_retention.when_deleted == WhenDeleted::Delete {
        for (name, member) in &observed.members {
            if let Some(volume) = member.volume.as_ref().filter(|volume| !volume.is_deleting) {
                let step = Step::DiscardVolume { member: name.clone(), uid: volume.uid.clone() };
                return Plan { step: Some(step), ..Plan::default() };
            }
        }
    }
    let is_unlabelled = |volume: &Volume| !volume.is_retained && !volume.is_deleting;
    let kept = observed.members.iter().filter(|(_, member)| member.volume.as_ref().is_some_and(is_unlabelled));
    // A later StorageCluster must not continue a store that has only a part of a backup.
    let is_partial = observed.cluster.spec.restore.is_some();
    let keep = |member| if is_partial { Action::RetireVolume { member } } else { Action::RetainVolume { member } };
    let actions = kept.map(|(name, _)| keep(name.clone())).collect();
    Plan { actions, step: Some(Step::Finish), ..Plan::default() }
}
