//! Asserts that a plan loses no data and no quorum, before it is applied.

use std::collections::BTreeSet;
use std::sync::Arc;

use annulus_client::MemberId;
use annulus_core::id::GroupId;
use annulus_crds::quantity;
use annulus_crds::storage_cluster::WhenScaled;
use annulus_fake_kubernetes::Cluster;
use annulus_operator::clusters::model::{Observed, Pod};
use annulus_operator::clusters::plan::{Action, Plan, Step};

use crate::nodes::{NAMESPACE, Nodes};

/// The history that the checks need.
pub struct Safety {
    cluster: Cluster,
    nodes: Arc<Nodes>,
    /// Names that a new member must not get.
    used: BTreeSet<String>,
    /// Names of all current and former members of the map.
    joined: BTreeSet<String>,
}

impl Safety {
    pub fn new(cluster: &Cluster, nodes: &Arc<Nodes>) -> Self {
        Self { cluster: cluster.clone(), nodes: Arc::clone(nodes), used: BTreeSet::new(), joined: BTreeSet::new() }
    }

    fn in_map(&self) -> Vec<String> {
        self.nodes.with_store(|store| store.map.members.iter().map(|it| it.name.clone()).collect()).unwrap_or_default()
    }

    /// Records the members of the map.
    pub fn note_members(&mut self) {
        self.joined.extend(self.in_map());
    }

    /// Allows new members to get any name that is not in `names` or in the map.
    pub fn forget_names_except(&mut self, names: Vec<String>) {
        self.used = names.into_iter().chain(self.in_map()).collect();
    }

    pub fn check(&mut self, observed: &Observed, plan: &Plan) {
        let mut created = BTreeSet::new();
        for action in &plan.actions {
            let name = action.member();
            let volume = observed.members.get(name).and_then(|member| member.volume.as_ref());
            match action {
                Action::CreateVolume { .. } => {
                    assert!(self.used.insert(name.to_owned()), "{name} was used before");
                    created.insert(name);
                }
                Action::CreatePod { .. } => {
                    assert!(volume.is_some() || created.contains(name), "the claim is created before the pod");
                    assert!(pod(observed, name).is_none(), "{name} has a pod");
                }
                Action::ClearPod { uid, .. } => assert_has_pod(observed, name, uid),
                Action::ResizeVolume { .. } => {
                    let bytes = quantity::bytes(&observed.cluster.spec.storage.size).expect("it is a size");
                    assert!(volume.expect("a volume to grow").requested_bytes < bytes, "volumes only grow");
                }
                Action::GrowVolume { bytes, .. } => {
                    assert!(volume.expect("a volume to grow").capacity_bytes < *bytes, "volumes only grow");
                }
                Action::MarkVolume { .. } | Action::RetireVolume { .. } => assert!(volume.is_some(), "{action:?}"),
                Action::RecordStorage { .. } => {
                    assert!(volume.expect("a volume").change.is_none(), "an outdated volume stays outdated");
                }
                Action::RetainVolume { .. } => {
                    assert!(observed.cluster.deleting && volume.is_some(), "volumes are kept after a deletion");
                }
                Action::IdentifyVolume { .. } => panic!("every volume names its store"),
                Action::ReclaimVolume { .. } | Action::ReclaimPod { .. } => panic!("these tests remove no labels"),
            }
        }
        if let Some(step) = &plan.step {
            self.check_step(observed, step);
        }
    }

    fn check_step(&self, observed: &Observed, step: &Step) {
        let deleting = observed.cluster.deleting;
        match step {
            Step::Bootstrap { .. } => assert!(self.in_map().is_empty(), "the store is bootstrapped only once"),
            Step::SetMembers { .. } | Step::SetReplicationFactor { .. } | Step::Drain { .. } | Step::Undrain { .. } => {
                assert!(!self.in_map().is_empty(), "there is a store");
            }
            Step::Roll { member, uid } => {
                assert_has_pod(observed, member, uid);
                self.assert_quorums_survive(observed, member);
            }
            Step::DiscardPod { member, uid, .. } => {
                assert_has_pod(observed, member, uid);
                self.assert_holds_nothing(observed, member);
            }
            Step::DiscardVolume { member, .. } => {
                let deletes_volumes = observed.cluster.spec.volume_retention.when_scaled == WhenScaled::Delete;
                assert!(deleting || deletes_volumes || !self.joined.contains(member));
                assert!(observed.members[member].volume.is_some(), "a volume to delete");
                self.assert_holds_nothing(observed, member);
                let is_empty = self.cluster.volume(NAMESPACE, member).is_none_or(|it| !self.nodes.has_joined(&it));
                assert!(pod(observed, member).is_none() || is_empty, "a volume with data is deleted after its pod");
            }
            Step::StopPods { pods } => {
                assert!(deleting);
                pods.iter().for_each(|stop| assert_has_pod(observed, &stop.member, &stop.uid));
            }
            Step::Hibernate { pods } => {
                assert!(observed.cluster.spec.hibernate);
                for stop in pods {
                    assert_has_pod(observed, &stop.member, &stop.uid);
                    assert!(!stop.at_once && !observed.members[&stop.member].holds_deleted_claim(), "{stop:?}");
                }
            }
            Step::Finish => assert!(deleting && self.cluster.list_json("pods", Some(NAMESPACE)).is_empty()),
        }
    }

    /// Asserts that no partition loses its quorum if the pod of `member` stops.
    fn assert_quorums_survive(&self, observed: &Observed, member: &str) {
        let lasting = |except: &str| -> BTreeSet<MemberId> {
            let names = observed.members.keys().filter(|name| *name != except);
            let names = names.filter(|name| pod(observed, name).is_some_and(|pod| !pod.is_deleting));
            names.filter_map(|name| self.nodes.process(name)).map(|(id, _)| id).collect()
        };
        let (mut before, mut after) = (lasting(""), lasting(member));
        let checked = self.nodes.with_store(|store| {
            if store.map.replication_factor == 1 {
                return;
            }
            for ids in [&mut before, &mut after] {
                ids.retain(|id| store.map.member(*id).is_some());
            }
            for group in store.map.groups().filter(|group| *group != GroupId::MAP) {
                assert!(
                    !store.has_quorum(group, &before) || store.has_quorum(group, &after),
                    "{group} has lost its quorum"
                );
            }
        });
        checked.expect("there is a store");
    }

    fn assert_holds_nothing(&self, observed: &Observed, member: &str) {
        let is_needed = self.cluster.volume(NAMESPACE, member).is_some_and(|volume| self.nodes.is_needed(&volume));
        assert!(observed.cluster.deleting || !is_needed, "{member} still holds replicas");
    }
}

fn pod<'a>(observed: &'a Observed, member: &str) -> Option<&'a Pod> {
    observed.members.get(member)?.pod.as_ref()
}

fn assert_has_pod(observed: &Observed, member: &str, uid: &str) {
    assert_eq!(pod(observed, member).expect("a pod to delete").uid, uid);
}
