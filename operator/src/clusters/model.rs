//! Snapshot of a cluster as plain values. `observe` produces it, and it is the only input of `plan` and `status`.

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::node::Status;
use annulus_client::{ClusterId, MemberId};
use annulus_crds::standby::{Role, RoleStatus};
use annulus_crds::storage_cluster::FaultStatus;
use annulus_crds::{StorageClusterSpec, StorageClusterStatus};
use k8s_openapi::jiff::Timestamp;

use crate::custom_resources::hibernation::has_not_returned;
use crate::custom_resources::security_settings::Settings;
use crate::kubernetes::sidecars::ByVersion;
use crate::resources::Network;
use crate::stores::StoreView;

/// Everything that one round has read about a cluster.
#[derive(Debug, Clone)]
pub struct Observed {
    pub cluster: Cluster,
    /// Members that have a claim or a pod, by name.
    pub members: BTreeMap<String, Member>,
    /// Names that new members cannot use, because an unrelated pod or claim has them.
    pub taken: BTreeSet<String>,
    /// UIDs of pods that this resource owns but that are not members, by name. The operator deletes them.
    pub strays: BTreeMap<String, String>,
    pub store: Store,
    /// The findings of the store. They are only shown.
    pub health: Option<annulus_api::health::Health>,
    /// Steps that the store rejected in this round. The planner skips them.
    pub refused: Vec<Refused>,
    pub sidecars: ByVersion,
    /// Number of pods that ask for a sidecar and run without one.
    pub missing_sidecars: u32,
    /// Zones with nodes that accept members.
    pub zones: BTreeSet<String>,
    /// Whether the Service for clients does not respond. Only checked before the store is available.
    pub is_service_silent: bool,
    /// Unix time.
    pub now_s: i64,
}

/// A step that the store rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// See `Step::name`.
    pub step: &'static str,
    /// Problem type, such as `quorum-at-risk`.
    pub reason: String,
    pub message: String,
}

/// The desired state of a cluster, and the facts remembered in its status.
#[derive(Debug, Clone)]
pub struct Cluster {
    pub namespace: String,
    pub name: String,
    /// UID of the resource, which owns all objects except volumes.
    pub uid: String,
    /// Identity of the store. Names of members are derived from its text form.
    pub id: ClusterId,
    /// Volumes of an earlier resource with this name that still need to be examined.
    pub leftovers: Leftovers,
    /// The generation of the spec.
    pub generation: i64,
    /// The effective spec: `validate` replaces impossible values with the current ones. `restore` and `final_backup`
    /// are set only while the store has to wait for them, and `hibernate` only while its pods must stop.
    pub spec: StorageClusterSpec,
    /// Desired image of the members.
    pub image: String,
    /// Digest of the desired pod template.
    pub template: String,
    /// Initial security settings of new pods; `None`: they get no certificate.
    pub security: Option<Settings>,
    /// Inputs of the NetworkPolicy.
    pub network: Network,
    /// Whether pods name no user, because the platform assigns one.
    pub omits_user: bool,
    /// Size that `spec.storage.autoGrow` has chosen last, according to the claims. `None` if the volumes never grew that way.
    pub grown_bytes: Option<u64>,
    pub volumes: WantedVolumes,
    /// Whether pods get default requests: the store is new, or its claims record that.
    pub has_default_requests: bool,
    /// Members whose pods must not wait for a node without members.
    pub may_share_node: BTreeSet<String>,
    /// The last known role. A new store with `spec.standby` is a standby from the start.
    pub role: Option<RoleStatus>,
    /// Names whose applications the store serves: its own and its alias, unless another store does.
    pub service_names: Vec<String>,
    /// Members to drain: they lose all replicas but remain members.
    pub drain: BTreeSet<String>,
    /// Members that leave first, in this order.
    pub remove: Vec<String>,
    pub deleting: bool,
    /// Highest member ordinal so far, according to the status.
    pub last_ordinal: u64,
    /// Whether the store was bootstrapped, according to the status.
    pub was_made: bool,
    /// Whether the store has not responded since a hibernation, according to the status.
    pub was_hibernated: bool,
    /// Members in the previous status.
    pub known: BTreeMap<String, Known>,
}

/// The volumes that `spec.storage` describes, and the obstacles to them.
#[derive(Debug, Clone, Default)]
pub struct WantedVolumes {
    /// `spec.storage.size` without automatic growth.
    pub spec_size: String,
    /// Whether the storage class is known not to exist.
    pub lacks_class: bool,
    /// Reason why the data does not fit on the volumes that must replace the current ones.
    pub shortage: Option<String>,
    /// Size of new claims while the data does not fit on smaller volumes.
    pub kept_bytes: Option<u64>,
}

/// A change of `spec.storage` that only a new volume can satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeChange {
    Class,
    Smaller,
    /// Only if the storage class does not allow expansion.
    Larger,
}

/// Volumes that an earlier StorageCluster of the same name left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Leftovers {
    /// There is nothing to examine: the store of this resource is known.
    #[default]
    None,
    /// Claims that do not name their store. Their pods report it.
    Unidentified(BTreeSet<String>),
    /// Names of the claims of each store. The user has to choose one.
    SeveralStores(BTreeMap<ClusterId, Vec<String>>),
}

/// Facts about a member from the previous status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Known {
    /// Its identity, if it was a member of the map.
    pub id: Option<MemberId>,
    /// Unix time since which the member is unreachable. If it never joined: since which it is stranded.
    pub unheard_since_s: Option<i64>,
    /// Whether it has left the map.
    pub has_left: bool,
    /// Partitions whose replicas on this member were damaged. `None` is the map.
    pub damaged: BTreeSet<Option<u32>>,
    pub faults: Vec<FaultStatus>,
}

/// The facts from which the operator knows that a volume can have the only copy of acknowledged writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeHistory {
    /// Number of recoveries in which its member has remained. If the store has had more, one of them has given the member up.
    pub recoveries: u64,
    pub has_lost_writes: bool,
}

impl VolumeHistory {
    /// Returns the number of recoveries of a store. Each starts the epochs at the next multiple of 2³².
    pub fn recoveries_at(epoch: u64) -> u64 {
        epoch >> u32::BITS
    }
}

/// A member's Kubernetes objects and the status that it reports.
#[derive(Debug, Clone, Default)]
pub struct Member {
    pub ordinal: u64,
    pub volume: Option<Volume>,
    pub pod: Option<Pod>,
    /// Response to the status request, if the member responded.
    pub answer: Option<Status>,
    /// Current faults of the member and its links. A hung disk is first.
    pub faults: Vec<FaultStatus>,
    /// Age of the unfinished sync, if its disk hangs. It is 0 after the process has ended.
    pub hung_ms: Option<u64>,
    /// Whether another member reports a fault of this one. That proves that it runs, and has contact with the store.
    pub is_reported_by_peers: bool,
}

/// A member's PersistentVolumeClaim.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    pub uid: String,
    pub is_bound: bool,
    /// Whether the bound PersistentVolume no longer exists.
    pub is_lost: bool,
    pub requested_bytes: u64,
    /// Size of the volume in bytes; 0: there is none yet.
    pub capacity_bytes: u64,
    /// Reason why the volume has not grown to the requested size.
    pub resize_trouble: Option<String>,
    /// Unix time of the last resize.
    pub resized_at_s: Option<i64>,
    /// Size that `spec.storage.autoGrow` has chosen, at most the requested one.
    pub grown_bytes: Option<u64>,
    /// Whether its store was created with default requests.
    pub has_default_requests: bool,
    /// Size of the file system before the last resize.
    pub disk_bytes_before: Option<u64>,
    /// The zone that its member was created for; `None`: any.
    pub zone: Option<String>,
    pub is_deleting: bool,
    /// Whether the claim is retained after its member left.
    pub is_retired: bool,
    /// Member id in the claim's annotation. `None` if the operator never saw the member in the map. Survives a lost
    /// status.
    pub mark: Option<String>,
    /// The facts in the claim's annotations that decide whether it outlives its member.
    pub history: VolumeHistory,
    /// Store id in the claim's annotation.
    pub store: Option<ClusterId>,
    /// Whether it is labelled as kept although no member uses it.
    pub is_retained: bool,
    /// Whether it has options that keep Argo CD from pruning it.
    pub is_kept_by_argo: bool,
    /// Whether the storage class allows expansion. `None` if unknown.
    pub may_grow: Option<bool>,
    /// Reason why another volume must replace this one.
    pub change: Option<VolumeChange>,
    /// Whether `spec.storage.size` was lowered below its size. It then has no effect on the size of other volumes.
    pub is_oversized: bool,
    /// The values of `spec.storage` that it has last satisfied. `None` for the claim of an older release.
    pub record: Option<StorageRecord>,
    /// Explanation for a claim that has another class than the spec, although the spec has not changed.
    pub class_trouble: Option<String>,
    /// Reason why the claim has no volume.
    pub trouble: Option<String>,
    /// Whether identifying labels or annotations were removed or changed, so that only the name identifies the claim.
    pub lacks_marks: bool,
}

/// The values of `spec.storage` in the annotations of a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageRecord {
    pub class: String,
    pub size: String,
}

/// A member's pod.
#[derive(Debug, Clone, Default)]
pub struct Pod {
    pub uid: String,
    /// Digest of the template that the pod was created from.
    pub template: String,
    pub ip: Option<String>,
    pub node: Option<String>,
    pub node_is_down: bool,
    /// Zone of the pod's node.
    pub zone: Option<String>,
    /// The `Ready` condition: the member can serve. Can still be true during deletion.
    pub is_ready: bool,
    /// Unix time at which the container started. `None` if it is not running.
    pub started_s: Option<i64>,
    /// Whether the phase is `Failed` or `Succeeded`. The kubelet does not restart such a pod.
    pub has_ended: bool,
    pub is_deleting: bool,
    /// Whether the deletion grace period is zero, so that only a finalizer can still keep the pod.
    pub is_let_go: bool,
    /// Whether the pod still exists long after its grace period. A process that waits for a hung disk can't be killed.
    pub is_overdue: bool,
    pub trouble: Option<Trouble>,
    /// Description of the current startup stage. `None` once the container has started.
    pub starting: Option<String>,
    /// Whether identifying labels, annotations or the owner were removed or changed, so that only the name identifies
    /// the pod.
    pub lacks_marks: bool,
}

/// A problem that keeps a pod from running or terminating.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    pub kind: TroubleKind,
    /// Description and remedy.
    pub text: String,
}

/// Kinds of pod problems. They appear as reasons of conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TroubleKind {
    NodeDown,
    Unschedulable,
    /// The image cannot be pulled.
    ImageUnavailable,
    /// The container cannot be created or started.
    CannotStart,
    /// The container is in a crash loop.
    Crashing,
    /// A finalizer of another controller blocks the deletion.
    HeldByOthers,
}

impl TroubleKind {
    /// Returns the stable name used in conditions.
    pub fn name(self) -> &'static str {
        match self {
            Self::NodeDown => "NodeDown",
            Self::Unschedulable => "Unschedulable",
            Self::ImageUnavailable => "ImageUnavailable",
            Self::CannotStart => "CannotStart",
            Self::Crashing => "Crashing",
            Self::HeldByOthers => "HeldByOthers",
        }
    }
}

/// Result of querying the store.
#[derive(Debug, Clone)]
pub enum Store {
    /// No responding member belongs to the store.
    None,
    /// Members belong to the store, but none returned the map.
    Unreachable { reason: String },
    /// The map leader responded.
    Known(Box<StoreView>),
}

/// Time that a member may take to become ready after its start.
pub const START_SECONDS: i64 = 60;

/// Upper bound for a plausible ordinal.
const MAX_ORDINAL: u64 = 1_000_000_000_000;

impl Volume {
    /// Returns the smaller of the request and the capacity. A driver can round a volume up, and a resize can be unfinished.
    pub fn size_bytes(&self) -> u64 {
        if self.capacity_bytes == 0 { self.requested_bytes } else { self.capacity_bytes.min(self.requested_bytes) }
    }
}

impl Pod {
    /// Returns whether the image or the configuration is at fault, so that a replacement pod would fail too.
    pub fn is_made_wrong(&self) -> bool {
        let kind = self.trouble.as_ref().map(|trouble| trouble.kind);
        matches!(kind, Some(TroubleKind::ImageUnavailable | TroubleKind::CannotStart))
    }

    /// Whether the scheduler names the spread over nodes as a reason why the pod has no node.
    pub fn waits_for_spread(&self) -> bool {
        self.trouble
            .as_ref()
            .is_some_and(|it| it.kind == TroubleKind::Unschedulable && it.text.contains("topology spread"))
    }
}

impl Cluster {
    /// Whether its members get the volumes of an earlier resource.
    pub fn adopts(&self) -> bool {
        self.leftovers != Leftovers::None || self.continues_earlier_store()
    }

    /// Loads the facts stored in the previous status.
    pub fn remember(&mut self, status: &StorageClusterStatus) {
        // Ignore an implausibly high value. It was edited manually, and the next ordinal could overflow.
        let last_ordinal = u64::try_from(status.last_ordinal).unwrap_or_default();
        self.last_ordinal = if last_ordinal > MAX_ORDINAL { 0 } else { last_ordinal };
        self.was_made = status.cluster_id.is_some()
            || status.map_epoch.is_some()
            || status.members.iter().any(|member| !member.id.is_empty());
        self.was_hibernated = has_not_returned(status);
        let known = status.members.iter().map(|member| {
            let since = member.unheard_since.as_ref().and_then(|at| at.parse::<Timestamp>().ok());
            let damage = status.integrity.iter().flat_map(|integrity| &integrity.damage);
            let damage = damage.filter(|damage| damage.member == member.name && !damage.repaired);
            let known = Known {
                id: member.id.parse().ok(),
                unheard_since_s: since.map(Timestamp::as_second),
                has_left: member.state == "Left",
                faults: member.faults.clone(),
                damaged: damage.map(|damage| damage.partition.and_then(|it| u32::try_from(it).ok())).collect(),
            };
            (member.name.clone(), known)
        });
        self.known = known.collect();
    }

    /// Whether the store is a standby without a complete point.
    pub fn awaits_first_copy(&self) -> bool {
        self.role.as_ref().is_some_and(|role| role.name == Role::Standby && role.last_point.is_none())
    }

    /// The command that recovers this store.
    pub fn recover_command(&self) -> String {
        format!("kubectl annulus recover {} --namespace {}", self.name, self.namespace)
    }

    /// Whether its store is that of an earlier StorageCluster of this name. A new store has the UID of its resource.
    pub fn continues_earlier_store(&self) -> bool {
        self.leftovers == Leftovers::None && self.uid.parse() != Ok(self.id)
    }

    /// Returns whether the cluster must be torn down.
    ///
    /// A pause, the protection and a final backup delay the deletion, but only while there are members. Deleting a
    /// namespace removes pods and claims regardless, and the resource must not block the namespace afterwards.
    pub fn is_ending(&self, members: &BTreeMap<String, Member>) -> bool {
        let waits = self.spec.paused || self.spec.deletion_protection || self.spec.final_backup.is_some();
        self.deleting && (!waits || members.is_empty())
    }
}

impl Observed {
    /// Returns whether the store was ever bootstrapped, according to the status or, if that is lost, a claim.
    pub fn was_made(&self) -> bool {
        let mut volumes = self.members.values().filter_map(|member| member.volume.as_ref());
        self.cluster.was_made || volumes.any(|volume| volume.mark.is_some())
    }

    /// Returns whether the cluster must be torn down. See [`Cluster::is_ending`].
    pub fn is_ending(&self) -> bool {
        self.cluster.is_ending(&self.members)
    }

    /// Returns whether the store hibernates, and all its pods are gone.
    pub fn is_hibernated(&self) -> bool {
        self.cluster.spec.hibernate && self.members.values().all(|member| member.pod.is_none())
    }

    /// Returns whether a hibernation has ended, and the store has not responded yet.
    pub fn is_waking(&self) -> bool {
        self.cluster.was_hibernated && !self.cluster.spec.hibernate && self.was_made() && self.store_view().is_none()
    }

    /// Returns the store's rejections of `step` in this round.
    pub fn refused(&self, step: &'static str) -> impl Iterator<Item = &Refused> {
        self.refused.iter().filter(move |refused| refused.step == step)
    }

    /// Returns the state of the store if the map leader responded.
    pub fn store_view(&self) -> Option<&StoreView> {
        match &self.store {
            Store::Known(view) => Some(view),
            Store::None | Store::Unreachable { .. } => None,
        }
    }
}

/// Returns the size that `spec.storage.autoGrow` has chosen last.
pub fn grown_bytes(members: &BTreeMap<String, Member>) -> Option<u64> {
    let volumes = members.values().filter_map(|member| member.volume.as_ref());
    volumes.filter(|volume| !volume.is_retired && !volume.is_oversized).filter_map(|volume| volume.grown_bytes).max()
}

impl Member {
    /// Returns the fault of the disk if it hangs.
    pub fn hung_disk(&self) -> Option<&FaultStatus> {
        self.hung_ms.and(self.faults.first())
    }

    /// Whether only the operator remembers a hung disk, because the process has ended.
    pub fn has_ended_with_hung_disk(&self) -> bool {
        self.hung_ms == Some(0)
    }

    /// Returns the links of this member that are down.
    pub fn links_down(&self) -> impl Iterator<Item = &FaultStatus> {
        self.faults.iter().filter(|fault| !fault.other_member.is_empty())
    }

    /// Returns the id that the member reports.
    pub fn id(&self) -> Option<MemberId> {
        self.answer.as_ref().map(|answer| answer.id)
    }

    /// Returns whether the pod is ready, is not terminating, is on a node that is up, and has no hung disk.
    pub fn is_ready(&self) -> bool {
        self.has_pod()
            && self.hung_ms.is_none()
            && self.pod.as_ref().is_some_and(|pod| pod.is_ready && !pod.node_is_down)
    }

    /// Returns whether the member is ready and responds with this id.
    pub(crate) fn is_ready_as(&self, id: MemberId) -> bool {
        self.is_ready() && self.id() == Some(id)
    }

    /// Returns whether the member is ready, and all its replicas have a leader and have caught up. A pod stays ready during
    /// elections and moves, so a step that takes another member away needs this.
    pub fn is_settled(&self) -> bool {
        self.is_ready() && self.answer.is_some() && self.why_unsettled().is_none()
    }

    /// Returns the reasons why the member is not settled, if it has reported any.
    pub fn why_unsettled(&self) -> Option<String> {
        let reasons = self.answer.as_ref()?.other.get("not_ready")?.as_array().filter(|reasons| !reasons.is_empty())?;
        Some(Vec::from_iter(reasons.iter().filter_map(serde_json::Value::as_str)).join("; "))
    }

    /// Returns whether the pod exists and is neither terminating nor finished.
    pub fn has_pod(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| !pod.is_deleting && !pod.has_ended)
    }

    /// Returns whether the member reports that it belongs to a store.
    pub fn is_in_a_store(&self) -> bool {
        self.answer.as_ref().is_some_and(|answer| answer.cluster.is_some())
    }

    /// Returns whether the member is unreachable because its node is down or has not started the pod.
    pub fn is_stranded(&self) -> bool {
        let is_not_started = |pod: &Pod| pod.node.is_some() && pod.starting.is_some() && !pod.is_made_wrong();
        self.answer.is_none() && self.pod.as_ref().is_some_and(|pod| pod.node_is_down || is_not_started(pod))
    }

    /// Returns whether the member started without data although its claim belonged to a member of the store.
    pub fn has_lost_data(&self) -> bool {
        let mark = self.volume.as_ref().and_then(|volume| volume.mark.as_ref());
        self.answer
            .as_ref()
            .zip(mark)
            .is_some_and(|(answer, mark)| answer.cluster.is_none() && answer.id.to_string() != *mark)
    }

    /// Returns whether the claim exists and is neither lost nor being deleted.
    pub fn has_volume(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| !volume.is_deleting && !volume.is_lost)
    }

    /// Returns whether only the running pod keeps Kubernetes from deleting the data of a member.
    pub fn holds_deleted_claim(&self) -> bool {
        self.has_pod() && self.volume.as_ref().is_some_and(|volume| volume.is_deleting && volume.mark.is_some())
    }

    /// Returns whether the claim has never had a volume, so that it can't have data.
    pub fn has_unbound_claim(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| !volume.is_bound && !volume.is_lost && volume.mark.is_none())
    }

    /// Returns the reason why a member on another volume must replace this one.
    pub fn volume_change(&self) -> Option<VolumeChange> {
        self.volume.as_ref().filter(|volume| !volume.is_retired)?.change
    }

    /// Returns whether only a retained claim remains of the member.
    pub fn is_retired(&self) -> bool {
        self.pod.is_none() && self.volume.as_ref().is_some_and(|volume| volume.is_retired)
    }
}
