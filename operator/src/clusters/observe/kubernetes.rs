//! Converts pods and claims into the members of the model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_crds::{annotations, labels};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod as KubePod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;
use kube::api::ObjectMeta;
use kube::runtime::reflector::ObjectRef;

use super::{identity, resize, trouble, volume_changes};
use crate::clusters::model::{Cluster, Leftovers, Member, Pod, Trouble, TroubleKind, Volume, VolumeHistory};
use crate::kubernetes::caches::Caches;
use crate::kubernetes::nodes::is_node_down;
use crate::resources;

/// Annotation that marks the default storage class.
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// Number of ordinals, counting down from the highest, that are tried to match an object without an ordinal annotation.
const ORDINALS_SEARCHED: u64 = 10_000;

/// Time that a kubelet gets to remove a pod after the end of its grace period.
const OVERDUE_SECONDS: i64 = 60;

/// Annotation of a claim that Kubernetes has passed to a provisioner.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// Provisioning that takes no longer than this needs no explanation.
const PROVISIONING_SECONDS: i64 = 120;

/// Returns the cluster name in an object's labels.
pub(super) fn instance(meta: &ObjectMeta) -> Option<&str> {
    let labels = meta.labels.as_ref()?;
    let is_ours = labels.get(labels::NAME).is_some_and(|name| name == labels::APP);
    labels.get(labels::INSTANCE).filter(|_| is_ours).map(String::as_str)
}

/// Pods and claims, sorted by whether they belong to members.
pub(super) struct Found {
    pub(super) members: BTreeMap<String, Member>,
    /// Names of unrelated objects.
    pub(super) taken: BTreeSet<String>,
    /// UIDs of pods that the resource owns but that are not members, by name.
    pub(super) strays: BTreeMap<String, String>,
}

pub(super) fn members(
    cluster: &Cluster,
    caches: &Caches,
    pods: &[Arc<KubePod>],
    volumes: &[Arc<PersistentVolumeClaim>],
    now_s: i64,
) -> Found {
    let (mut members, mut taken) = (BTreeMap::<String, Member>::new(), BTreeSet::new());
    let mut strays = BTreeMap::new();
    let names = Names::of(cluster, volumes.iter().map(|it| &it.metadata).chain(pods.iter().map(|it| &it.metadata)));
    for volume in volumes {
        match names.identify(&volume.metadata) {
            Some((ordinal, is_marked)) => {
                let member = members.entry(volume.name_any()).or_default();
                let volume = Volume { lacks_marks: !is_marked, ..self::volume(cluster, caches, volume, now_s) };
                (member.ordinal, member.volume) = (ordinal, Some(volume));
            }
            None => drop(taken.insert(volume.name_any())),
        }
    }
    for pod in pods {
        let owners = pod.owner_references();
        let is_owned = owners.iter().any(|owner| owner.uid == cluster.uid);
        // A pod without a controller is still ours. A pod with another controller is not.
        let is_ours = is_owned || !owners.iter().any(|owner| owner.controller == Some(true));
        match names.identify(&pod.metadata).filter(|_| is_ours) {
            Some((ordinal, is_marked)) => {
                let member = members.entry(pod.name_any()).or_default();
                let pod = Pod { lacks_marks: !is_marked || !is_owned, ..self::pod(cluster, caches, pod, now_s) };
                (member.ordinal, member.pod) = (ordinal, Some(pod));
            }
            None => {
                if is_owned && pod.metadata.deletion_timestamp.is_none() {
                    strays.insert(pod.name_any(), pod.uid().unwrap_or_default());
                }
                taken.insert(pod.name_any());
            }
        }
    }
    // A name that belongs to a member is never also counted as taken or stray.
    taken.retain(|name| !members.contains_key(name));
    strays.retain(|name, _| !members.contains_key(name));
    Found { members, taken, strays }
}

/// Names of members, which are derived from the identity of the store.
struct Names<'a> {
    cluster: &'a Cluster,
    store: String,
    /// The highest number that a member was created with.
    last: u64,
}

impl<'a> Names<'a> {
    fn of<'b>(cluster: &'a Cluster, metas: impl Iterator<Item = &'b ObjectMeta>) -> Self {
        let mut names = Self { cluster, store: cluster.id.to_string(), last: 0 };
        let last = metas.filter_map(|meta| names.ordinal(meta)).max().unwrap_or_default();
        names.last = last.max(cluster.last_ordinal);
        names
    }

    fn name(&self, ordinal: u64) -> String {
        resources::member_name(&self.cluster.name, &self.store, ordinal)
    }

    /// The number of a member, if the object has one and its name is derived from it.
    fn ordinal(&self, meta: &ObjectMeta) -> Option<u64> {
        let ordinal = meta.annotations.as_ref()?.get(annotations::ORDINAL)?.parse().ok()?;
        let is_named = || meta.name.as_deref() == Some(&*self.name(ordinal));
        (self.is_unidentified(meta) || is_named()).then_some(ordinal)
    }

    /// Whether the pod of this claim has to report its store.
    fn is_unidentified(&self, meta: &ObjectMeta) -> bool {
        let Leftovers::Unidentified(names) = &self.cluster.leftovers else { return false };
        meta.name.as_ref().is_some_and(|name| names.contains(name))
    }

    /// The number of a member, and whether its object has all labels and annotations of a member. Users can remove those. The name
    /// stays, and only this store has it.
    fn identify(&self, meta: &ObjectMeta) -> Option<(u64, bool)> {
        let name = meta.name.as_deref()?;
        let Some(ordinal) = self.ordinal(meta) else {
            let mut numbers = (self.last.saturating_sub(ORDINALS_SEARCHED)..=self.last).rev();
            return numbers.find(|number| self.name(*number) == name).map(|ordinal| (ordinal, false));
        };
        let existing = meta.labels.as_ref();
        let mut wanted = resources::member_labels(&self.cluster.name, name).into_iter();
        Some((ordinal, wanted.all(|(key, value)| existing.is_some_and(|existing| existing.get(&key) == Some(&value)))))
    }
}

/// Returns whether the class with this value of `spec.storage.storageClassName` is known not to exist.
pub(super) fn lacks_class(caches: &Caches, name: &str) -> bool {
    name != "-" && !caches.classes.is_empty() && find_class(caches, Some(name).filter(|it| !it.is_empty())).is_none()
}

/// Returns the class with this name, or else the default class.
fn find_class(caches: &Caches, name: Option<&str>) -> Option<Arc<StorageClass>> {
    match name {
        Some(name) => caches.classes.get(&ObjectRef::new(name)),
        None => caches.classes.find(is_default),
    }
}

fn is_default(class: &StorageClass) -> bool {
    class.annotations().get(DEFAULT_CLASS).is_some_and(|value| value == "true")
}

/// Reports a pending claim whose provisioner has had enough time.
fn why_not_provisioned(claim: &PersistentVolumeClaim, now_s: i64) -> Option<String> {
    let (name, provisioner) = (claim.name_any(), claim.annotations().get(PROVISIONER)?);
    (now_s - claim.creation_timestamp()?.0.as_second() >= PROVISIONING_SECONDS).then(|| {
        format!(
            "the provisioner {provisioner} has created no volume for claim {name}: check that it runs, and see `kubectl describe \
             persistentvolumeclaim {name}`"
        )
    })
}

fn volume(cluster: &Cluster, caches: &Caches, claim: &PersistentVolumeClaim, now_s: i64) -> Volume {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default();
    let spec = claim.spec.clone().unwrap_or_default();
    // Without a class, volumes are created by an administrator, and no driver resizes them.
    let is_static = spec.storage_class_name.as_deref() == Some("");
    let class = spec.storage_class_name.filter(|name| !name.is_empty());
    let found = find_class(caches, class.as_deref()).filter(|_| !is_static);
    let has_default_class = class.is_some() && found.as_deref().is_some_and(is_default);
    let name = claim.name_any();
    let is_lost = phase == "Lost";
    let knows_classes = !caches.classes.is_empty();
    let is_pending = phase == "Pending" && knows_classes;
    let trouble = match (&class, &found) {
        _ if is_lost => Some(format!("the volume of claim {name} is lost; the operator replaces the member")),
        _ if is_static && phase == "Pending" => Some(format!(
            "claim {name} has no storage class (spec.storage.storageClassName is \"-\"), and no PersistentVolume fits it: create one \
             without a class and with at least the requested size"
        )),
        (Some(class), None) if is_pending => Some(format!(
            "claim {name} needs storage class {class}, which does not exist: create the class, or correct \
             spec.storage.storageClassName"
        )),
        (None, None) if is_pending => Some(format!(
            "claim {name} names no storage class, and the Kubernetes cluster has no default class: mark a class as default, or \
             set spec.storage.storageClassName"
        )),
        _ => why_not_provisioned(claim, now_s).filter(|_| phase == "Pending"),
    };
    let has_volume = matches!(phase, "Bound" | "Lost");
    // Old API servers report no capacity.
    let capacity_bytes = match resize::capacity(claim) {
        0 if has_volume => resize::requested(claim),
        bytes => bytes,
    };
    let may_grow = if is_static { Some(false) } else { found.map(|class| class.allow_volume_expansion == Some(true)) };
    let volume = Volume {
        uid: claim.uid().unwrap_or_default(),
        is_bound: phase == "Bound",
        is_lost,
        requested_bytes: resize::requested(claim),
        capacity_bytes,
        resize_trouble: resize::why_stuck(claim, &cluster.spec.storage, class.as_deref().unwrap_or("(default)"), now_s),
        resized_at_s: resize::number(claim, annotations::RESIZED_AT),
        grown_bytes: resize::grown(claim),
        has_default_requests: claim.annotations().contains_key(annotations::DEFAULT_REQUESTS),
        disk_bytes_before: resize::number(claim, annotations::DISK_BYTES_BEFORE),
        zone: claim.annotations().get(annotations::ZONE).cloned(),
        is_deleting: claim.metadata.deletion_timestamp.is_some(),
        is_retired: claim.annotations().contains_key(annotations::RETIRED),
        mark: claim.annotations().get(annotations::MEMBER_ID).cloned(),
        history: VolumeHistory {
            recoveries: resize::number(claim, annotations::RECOVERIES).unwrap_or_default(),
            has_lost_writes: claim.annotations().contains_key(annotations::LOST_WRITES),
        },
        store: identity::store_of(claim),
        is_retained: claim.labels().contains_key(labels::RETAINED),
        is_kept_by_argo: claim.annotations().contains_key(annotations::KEPT_BY_ARGO[0].0),
        may_grow,
        trouble,
        ..Volume::default()
    };
    volume_changes::compare(volume, claim, has_default_class, &cluster.spec.storage)
}

fn pod(cluster: &Cluster, caches: &Caches, pod: &KubePod, now_s: i64) -> Pod {
    let status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let is = |kind: &str| conditions.iter().any(|condition| condition.type_ == kind && condition.status == "True");
    let node_name = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    let node = node_name.as_ref().and_then(|name| caches.nodes.get(&ObjectRef::<Node>::new(name)));
    let zone = node.as_ref().and_then(|node| node.labels().get(&cluster.spec.topology.zone_key).cloned());
    let phase = status.phase.unwrap_or_default();
    let name = pod.name_any();
    let unscheduled = conditions.iter().find(|it| it.type_ == "PodScheduled" && it.status == "False");
    let containers = status.container_statuses.unwrap_or_default();
    let waiting = containers.iter().find_map(|it| trouble::of_container(pod, it));
    let started = containers.iter().filter_map(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref()).max();
    let unscheduled = unscheduled.and_then(|condition| {
        let text = format!("pod {name} cannot be scheduled: {}", condition.message.as_ref()?);
        Some(Trouble { kind: TroubleKind::Unschedulable, text })
    });
    let node_is_down = node_name.as_ref().is_some_and(|name| is_node_down(caches, name));
    let down = node_is_down.then(|| Trouble {
        kind: TroubleKind::NodeDown,
        text: format!("pod {name} is on node {}, which is down", node_name.clone().unwrap_or_default()),
    });
    Pod {
        uid: pod.uid().unwrap_or_default(),
        template: pod.annotations().get(annotations::TEMPLATE).cloned().unwrap_or_default(),
        ip: status.pod_ip.filter(|ip| !ip.is_empty()),
        node: node_name,
        node_is_down,
        zone,
        is_ready: is("Ready"),
        started_s: started.map(|at| at.0.as_second()),
        has_ended: phase == "Failed" || phase == "Succeeded",
        is_deleting: pod.metadata.deletion_timestamp.is_some(),
        is_let_go: pod.metadata.deletion_grace_period_seconds == Some(0),
        is_overdue: pod
            .metadata
            .deletion_timestamp
            .as_ref()
            .is_some_and(|at| now_s >= at.0.as_second() + OVERDUE_SECONDS),
        trouble: trouble::of_finalizers(pod).or(down).or(unscheduled).or(waiting),
        starting: trouble::starting(pod),
        lacks_marks: false,
    }
}
