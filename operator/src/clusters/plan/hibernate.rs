//! Plans a hibernation: stops all pods at the same time, and changes no claim.
//!
//! There is no plan for its end. The store then is unreachable, so `create` gives each claim a pod again.
//!
//! # Why no pod is removed by force
//!
//! A node that seems to be down can still run its member. The next pod would then be a second process on the same volume.

use super::changes::{Plan, Step, Stop, Wait};
use super::gate::Gate;
use super::reasons::why_terminating;
use crate::clusters::model::{Observed, Pod};

pub(super) fn plan(observed: &Observed) -> Plan {
    let pods = observed.members.iter().filter_map(|(name, member)| Some((name, member.pod.as_ref()?)));
    let stop = |(name, pod): (&String, &Pod)| Stop { member: name.clone(), uid: pod.uid.clone(), at_once: false };
    let running = Vec::from_iter(pods.clone().filter(|(_, pod)| !pod.is_deleting).map(stop));
    let step = (!running.is_empty()).then_some(Step::Hibernate { pods: running });
    let wait = pods.min_by_key(|(_, pod)| !pod.node_is_down).filter(|_| step.is_none());
    // The disruption budget must require no pod, because an alert compares it with the ready ones.
    Plan { step, wait: wait.map(|(name, pod)| why_running(name, pod)), evictable: u32::MAX, ..Plan::default() }
}

fn why_running(name: &str, pod: &Pod) -> Wait {
    let Some(node) = pod.node.as_ref().filter(|_| pod.node_is_down) else {
        return why_terminating(name, pod, format!("pod {name} is stopping"));
    };
    let message =
        format!("pod {name} can't stop, because node {node} is down: bring the node back, or delete it if it is lost");
    Wait::new(Gate::NodeDown, Some(name), message)
}
