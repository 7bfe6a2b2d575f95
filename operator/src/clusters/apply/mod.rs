//! Executes a plan. Makes no decisions.
//!
//! If the API server rejects one write (a claim that cannot grow, a Service whose name is taken, a pod over the quota),
//! the round continues and reports the error at the end. Any other failure ends the round, and the next round plans
//! again.
//!
//! # Invariants
//!
//! - Objects have deterministic names, so creating them is idempotent.
//! - Pods and claims are deleted only by UID, so a newer object with the same name is never deleted by mistake.
//! - No ordinal is used twice: it is stored in the status before the first object uses it.
//! - No step runs before the member ids of the plan are recorded on their claims.

mod error;
mod executor;
mod shared;

use std::collections::BTreeSet;
use std::fmt::Debug;

use annulus_client::admin::Members;
use annulus_client::node::Bootstrap;
use annulus_crds::{FINALIZER, StorageCluster, annotations, labels, quantity};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::model::{Leftovers, Observed};
use super::observe::addresses;
use super::plan::{Action, Plan, Step, Stop};
use crate::kubernetes::absence::Find;
use crate::kubernetes::caches::Caches;
use crate::kubernetes::subset::is_within;
use crate::resources::{self, ADMIN_PORT, Facts, MemberName, field_managers, requests};
use crate::security;
use crate::stores::{self, address};
use error::failed;
use executor::{controller, ignore_gone, of_uid};

pub use error::Error;
pub use executor::Executor;

/// Kinds of objects that exist once per member.
trait Member:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl Member for Pod {}
impl Member for PersistentVolumeClaim {}

/// Executes `plan` for the cluster `resource`. New objects are built from `facts`.
pub async fn apply(
    executor: &Executor<'_>,
    resource: &StorageCluster,
    facts: &Facts,
    observed: &Observed,
    plan: &Plan,
) -> Result<(), Error> {
    let cluster = Cluster { executor, resource, facts, observed };
    // The API server rejects new finalizers on an object that is being deleted.
    if !observed.cluster.deleting && !observed.cluster.spec.paused {
        cluster.add_finalizer().await?;
    }
    // A rejected Service or volume resize must not leave a member without its pod. Continue, and return the first
    // rejection at the end.
    let mut result = cluster.apply_shared(plan).await;
    let numbered = cluster.remember_ordinals(&plan.actions).await;
    let is_new = |action: &Action| matches!(action, Action::CreateVolume { ordinal, .. } if *ordinal > observed.cluster.last_ordinal);
    let mut skipped: BTreeSet<&str> = BTreeSet::new();
    if numbered.is_err() {
        skipped.extend(plan.actions.iter().filter(|action| is_new(action)).map(Action::member));
    }
    result = result.and(numbered);
    let mut marked = true;
    for action in &plan.actions {
        if skipped.contains(action.member()) {
            continue;
        }
        let Err(error) = cluster.act(action).await else { continue };
        if !error.is_refusal() {
            return Err(error);
        }
        // Do not create a pod if its claim is missing or belongs to another owner.
        if matches!(action, Action::CreateVolume { .. }) || matches!(error, Error::NameTaken { .. }) {
            skipped.insert(action.member());
        }
        marked &= !matches!(action, Action::MarkVolume { .. });
        result = result.and(Err(error));
    }
    // A new member could take the node of one that restarts at the same time.
    let has_added = plan.actions.iter().any(|action| is_new(action) && !skipped.contains(action.member()));
    let must_wait = |step: &Step| has_added && matches!(step, Step::Roll { .. });
    // Record the member id on each claim before anything is removed.
    if let Some(step) = plan.step.as_ref().filter(|step| marked && !must_wait(step)) {
        cluster.step(step).await?;
    }
    result
}

/// Returns whether the cached Services, budget and network policy match the desired state.
pub fn has_all(caches: &Caches, facts: &Facts, observed: &Observed, plan: &Plan) -> bool {
    has_no_services(observed) || shared::are_current(caches, facts, pods(observed), plan.evictable)
}

/// Whether Services and the like are left as they are. Before the store is known, clients could reach members of an old one.
fn has_no_services(observed: &Observed) -> bool {
    observed.is_ending() || observed.cluster.spec.paused || observed.cluster.leftovers != Leftovers::None
}

/// Counts the members that have a pod.
fn pods(observed: &Observed) -> u32 {
    let existing = observed.members.values().filter(|member| member.pod.is_some()).count();
    u32::try_from(existing).unwrap_or(u32::MAX)
}

struct Cluster<'a> {
    executor: &'a Executor<'a>,
    resource: &'a StorageCluster,
    facts: &'a Facts,
    observed: &'a Observed,
}

impl Cluster<'_> {
    fn clusters(&self) -> Api<StorageCluster> {
        Api::namespaced(self.executor.client.clone(), &self.facts.namespace)
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.executor.client.clone(), &self.facts.namespace)
    }

    fn volumes(&self) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.executor.client.clone(), &self.facts.namespace)
    }

    /// Applies the Services, the budget and the network policy.
    async fn apply_shared(&self, plan: &Plan) -> Result<(), Error> {
        if has_no_services(self.observed) {
            return Ok(());
        }
        shared::apply(self.executor, self.facts, pods(self.observed), plan.evictable).await
    }

    /// Adds the finalizer, which keeps the resource until its members are removed.
    async fn add_finalizer(&self) -> Result<(), Error> {
        if self.resource.finalizers().iter().any(|it| it == FINALIZER) {
            return Ok(());
        }
        let finalizers: Vec<&str> = self.resource.finalizers().iter().map(String::as_str).chain([FINALIZER]).collect();
        self.set_finalizers(&finalizers).await
    }

    async fn finalize(&self) -> Result<(), Error> {
        let Executor { client, caches, .. } = self.executor;
        let removed = security::remove(client, caches, self.resource, &self.facts.network.operator_namespace).await;
        removed.map_err(failed("deleted", "the CA of", &self.facts.name))?;
        let kept: Vec<&str> =
            self.resource.finalizers().iter().map(String::as_str).filter(|it| *it != FINALIZER).collect();
        self.set_finalizers(&kept).await
    }

    async fn set_finalizers(&self, finalizers: &[&str]) -> Result<(), Error> {
        // The resource version prevents overwriting a finalizer that another controller just added.
        let patch =
            json!({"metadata": {"finalizers": finalizers, "resourceVersion": self.resource.resource_version()}});
        let patched = self.clusters().patch(&self.facts.name, &PatchParams::default(), &Patch::Merge(patch)).await;
        patched.map(drop).map_err(failed("updated", "StorageCluster", &self.facts.name))
    }

    /// Stores the highest new ordinal before any object uses it, so that it is never reused. A dry run comes first:
    /// otherwise a rejected claim would use up an ordinal in every round.
    async fn remember_ordinals(&self, actions: &[Action]) -> Result<(), Error> {
        let numbered = actions.iter().filter_map(|action| match action {
            Action::CreateVolume { member, ordinal, zone } => Some(member_name(member, *ordinal, zone.as_ref())),
            _ => None,
        });
        let last = numbered.max_by_key(|member| member.ordinal);
        let Some(last) = last.filter(|last| last.ordinal > self.observed.cluster.last_ordinal) else {
            return Ok(());
        };
        let dry_run = self.volumes().create(&dry_run(), &resources::volume::volume(self.facts, &last)).await;
        check_dry_run(dry_run).map_err(failed("created", "claim", &last.name))?;
        let patch = json!({"status": {"lastOrdinal": last.ordinal}});
        let patched =
            self.clusters().patch_status(&self.facts.name, &PatchParams::default(), &Patch::Merge(patch)).await;
        patched.map(drop).map_err(failed("updated", "status.lastOrdinal of StorageCluster", &self.facts.name))
    }

    async fn act(&self, action: &Action) -> Result<(), Error> {
        match action {
            Action::CreateVolume { member, ordinal, zone } => {
                let member = member_name(member, *ordinal, zone.as_ref());
                let volume = resources::volume::volume(self.facts, &member);
                self.create_or_reclaim(&self.volumes(), "claim", &member, &volume).await
            }
            Action::CreatePod { member, ordinal, zone } => {
                let member = member_name(member, *ordinal, zone.as_ref());
                let pod = self.pod(&member).await.map_err(failed("created", "pod", &member.name))?;
                self.create_or_reclaim(&self.pods(), "pod", &member, &pod).await
            }
            Action::ReclaimVolume { member, ordinal } => {
                let member = member_name(member, *ordinal, None);
                self.restore_metadata(&self.volumes(), "claim", &member, false).await
            }
            Action::ReclaimPod { member, ordinal } => {
                let member = member_name(member, *ordinal, None);
                self.restore_metadata(&self.pods(), "pod", &member, true).await
            }
            Action::ClearPod { member, uid } => self.delete_pod(member, uid, false).await,
            Action::ResizeVolume { member } => {
                self.resize_volume(member, &self.facts.spec.storage.size, self.facts.grown_bytes).await
            }
            Action::GrowVolume { member, bytes } => {
                self.resize_volume(member, &quantity::text(*bytes), Some(*bytes)).await
            }
            Action::RecordStorage { member } => {
                let class = Some(&self.facts.spec.storage.storage_class_name).filter(|class| !class.is_empty());
                let annotations = json!({annotations::SPEC_CLASS: class, annotations::SPEC_SIZE: self.facts.spec_size});
                self.patch_volume(member, json!({"metadata": {"annotations": annotations}})).await
            }
            Action::MarkVolume { member, id, history } => {
                let recoveries = (history.recoveries > 0).then(|| history.recoveries.to_string());
                let (id, store) = (id.to_string(), self.facts.store.to_string());
                let annotations = json!({
                    annotations::MEMBER_ID: id, annotations::STORE: store, annotations::RECOVERIES: recoveries,
                    annotations::LOST_WRITES: history.has_lost_writes.then_some("true"),
                });
                // A volume that was kept is in use again.
                let metadata = json!({"annotations": annotations, "labels": {labels::RETAINED: null}});
                self.patch_volume(member, json!({"metadata": metadata})).await
            }
            Action::IdentifyVolume { member, store } => {
                let annotations = json!({annotations::STORE: store.to_string()});
                self.patch_volume(member, json!({"metadata": {"annotations": annotations}})).await
            }
            Action::RetireVolume { member } => {
                let (annotations, labels) =
                    (json!({annotations::RETIRED: "true"}), json!({labels::RETAINED: labels::KEPT_AFTER_SCALING}));
                self.patch_volume(member, json!({"metadata": {"annotations": annotations, "labels": labels}})).await
            }
            Action::RetainVolume { member } => {
                let labels = json!({labels::RETAINED: labels::KEPT_AFTER_DELETION});
                let annotations = json!({annotations::IMAGE: self.facts.image});
                self.patch_volume(member, json!({"metadata": {"labels": labels, "annotations": annotations}})).await
            }
        }
    }

    /// Builds a pod with its default requests. A dry run shows which resources a LimitRange sets. A default could violate that range.
    async fn pod(&self, member: &MemberName) -> kube::Result<Pod> {
        let mut pod = resources::pod::pod(self.facts, member);
        if !self.facts.has_default_requests || requests::missing(&pod).is_empty() {
            return Ok(pod);
        }
        let missing = match self.pods().create(&dry_run(), &pod).await {
            Ok(admitted) => requests::missing(&admitted),
            // Before a restart, the old pod still has the name and uses the quota.
            Err(kube::Error::Api(status))
                if status.is_already_exists() || status.message.contains("exceeded quota") =>
            {
                Vec::new()
            }
            // A ResourceQuota or a policy can require requests.
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422) => requests::missing(&pod),
            Err(error) => return Err(error),
        };
        requests::add(&mut pod, missing);
        Ok(pod)
    }

    /// Creates an object. If it already exists, checks its owner and restores its metadata.
    async fn create_or_reclaim<K: Member>(
        &self,
        api: &Api<K>,
        what: &'static str,
        member: &MemberName,
        wanted: &K,
    ) -> Result<(), Error> {
        match api.create(&create_params(), wanted).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.is_already_exists() => {
                self.restore_metadata(api, what, member, !wanted.owner_references().is_empty()).await
            }
            Err(error) => Err(failed("created", what, &member.name)(error)),
        }
    }

    /// Restores missing labels, the ordinal and the owner reference.
    ///
    /// The name is unique to this member, so the object is ours unless it has another controller. The template digest
    /// is not restored: a pod without it is restarted by the next rollout.
    async fn restore_metadata<K: Member>(
        &self,
        api: &Api<K>,
        what: &'static str,
        member: &MemberName,
        is_owned: bool,
    ) -> Result<(), Error> {
        let name = &member.name;
        let Some(existing) = api.find(name).await.map_err(failed("read", what, name))? else { return Ok(()) };
        let has_owner = existing.owner_references().iter().any(|owner| owner.uid == self.facts.uid);
        if !has_owner && let Some(owner) = controller(&existing) {
            let whose = format!("{} {} controls it", owner.kind, owner.name);
            let namespace = self.facts.namespace.clone();
            return Err(Error::NameTaken { what, name: name.clone(), namespace, whose });
        }
        let mut metadata = json!({
            "labels": self.facts.member_labels(name),
            "annotations": {annotations::ORDINAL: member.ordinal.to_string()},
        });
        if is_owned && !has_owner {
            let owners = existing.owner_references().iter().cloned().chain([self.facts.owner()]);
            metadata["ownerReferences"] = json!(owners.collect::<Vec<_>>());
        }
        if is_within(&metadata, &json!(existing.meta())) {
            return Ok(());
        }
        tracing::warn!(
            namespace = self.facts.namespace,
            name,
            "restoring the labels, annotations or owner of a {what}"
        );
        // The version and the UID make the patch fail if the object has changed since it was read.
        metadata["resourceVersion"] = json!(existing.resource_version());
        metadata["uid"] = json!(existing.uid());
        let patch = Patch::Merge(json!({"metadata": metadata}));
        let parameters = PatchParams { field_manager: create_params().field_manager, ..PatchParams::default() };
        api.patch(name, &parameters, &patch).await.map(drop).map_err(failed("updated", what, name))
    }

    /// Requests another size. The same write records what the next automatic growth must know.
    async fn resize_volume(&self, member: &str, size: &str, grown_bytes: Option<u64>) -> Result<(), Error> {
        let actual = self.observed.members.get(member);
        let capacity_bytes = actual.and_then(|actual| actual.volume.as_ref()).map(|volume| volume.capacity_bytes);
        let must_grow = self.facts.spec.storage.auto_grow.is_some() && quantity::bytes(size) > capacity_bytes;
        let disk_bytes = actual.and_then(|actual| actual.answer.as_ref()?.disk_bytes_total).filter(|_| must_grow);
        let mut annotations = json!({
            annotations::RESIZED_AT: self.observed.now_s.to_string(),
            annotations::GROWN_SIZE: grown_bytes.map(quantity::text),
            annotations::DISK_BYTES_BEFORE: disk_bytes.map(|bytes| bytes.to_string()),
        });
        // A volume that waits for a smaller successor can still grow, and must stay outdated.
        if actual.and_then(|actual| actual.volume.as_ref()).is_some_and(|it| it.record.is_some() && !it.is_oversized) {
            annotations[annotations::SPEC_SIZE] = json!(self.facts.spec_size);
        }
        let spec = json!({"resources": {"requests": {"storage": size}}});
        let patch = json!({"metadata": {"annotations": annotations}, "spec": spec});
        self.patch_volume(member, patch).await.map_err(Error::explain_lower_request)
    }

    /// Also protects a claim of an older release from Argo CD.
    async fn patch_volume(&self, member: &str, mut patch: serde_json::Value) -> Result<(), Error> {
        let volume = self.observed.members.get(member).and_then(|member| member.volume.as_ref());
        for (key, value) in
            annotations::KEPT_BY_ARGO.into_iter().filter(|_| volume.is_none_or(|it| !it.is_kept_by_argo))
        {
            patch["metadata"]["annotations"][key] = json!(value);
        }
        let patched = self.volumes().patch(member, &PatchParams::default(), &Patch::Merge(patch)).await;
        patched.map(drop).map_err(failed("changed", "claim", member))
    }

    async fn delete_pod(&self, member: &str, uid: &str, at_once: bool) -> Result<(), Error> {
        let mut parameters = of_uid(uid);
        parameters.grace_period_seconds = at_once.then_some(0);
        ignore_gone(self.pods().delete(member, &parameters).await.map(drop), "pod", member)
    }

    async fn step(&self, step: &Step) -> Result<(), Error> {
        match step {
            Step::Bootstrap { members } => self.bootstrap(members).await,
            Step::SetMembers { epoch, members, .. } => {
                let members = Members { epoch: Some(*epoch), members: members.clone() };
                let response = self.executor.stores.set_members(self.nodes(), self.executor.fence, members).await;
                response.map(drop).map_err(|source| Error::Store { step: "update the member list", source })
            }
            Step::SetReplicationFactor { epoch, to, .. } => {
                let response =
                    self.executor.stores.set_replication_factor(self.nodes(), self.executor.fence, *epoch, *to).await;
                response.map_err(|source| Error::Store { step: "change the replication factor", source })
            }
            Step::Drain { member } => self.drain(member, true).await,
            Step::Undrain { member } => self.drain(member, false).await,
            Step::Roll { member, uid } => {
                self.try_pod(member).await?;
                self.evict(member).await;
                self.delete_pod(member, uid, false).await
            }
            Step::DiscardPod { member, uid, at_once } => self.delete_pod(member, uid, *at_once).await,
            Step::StopPods { pods } | Step::Hibernate { pods } => {
                for Stop { member, uid, at_once } in pods {
                    self.delete_pod(member, uid, *at_once).await?;
                }
                Ok(())
            }
            Step::DiscardVolume { member, uid } => {
                ignore_gone(self.volumes().delete(member, &of_uid(uid)).await.map(drop), "claim", member)
            }
            Step::Finish => self.finalize().await,
        }
    }

    fn nodes(&self) -> Vec<stores::NodeAddress> {
        addresses(&self.observed.cluster, &self.observed.members, self.observed.store_view())
    }

    async fn bootstrap(&self, members: &[annulus_client::node::MemberSpec]) -> Result<(), Error> {
        let spec = &self.observed.cluster.spec;
        let bootstrap = Bootstrap {
            cluster: self.observed.cluster.id.to_string(),
            partitions: u32::try_from(spec.partitions).unwrap_or_default(),
            replication_factor: u32::try_from(spec.replication_factor).unwrap_or_default(),
            members: members.to_vec(),
        };
        let mut ips = self.observed.members.values().filter_map(|member| member.pod.as_ref()?.ip.as_ref());
        let first = ips.next().map(|ip| address(ip, ADMIN_PORT)).unwrap_or_default();
        let response = self.executor.stores.bootstrap(first, bootstrap).await;
        response.map_err(|source| Error::Store { step: "bootstrap the store", source })
    }

    async fn drain(&self, member: &str, drains: bool) -> Result<(), Error> {
        let response = self.executor.stores.drain(self.nodes(), self.executor.fence, member.to_owned(), drains).await;
        let step = if drains { "drain the member" } else { "cancel the drain" };
        response.map_err(|source| Error::Store { step, source })
    }

    /// Checks with a dry run that the new pod would be admitted, before the working pod is deleted.
    async fn try_pod(&self, member: &str) -> Result<(), Error> {
        let existing = self.observed.members.get(member);
        let ordinal = existing.map(|existing| existing.ordinal).unwrap_or_default();
        let zone = existing.and_then(|existing| existing.volume.as_ref()?.zone.as_ref());
        let created =
            async { self.pods().create(&dry_run(), &self.pod(&member_name(member, ordinal, zone)).await?).await };
        match check_dry_run(created.await) {
            // The old pod counts against the quota until it is gone.
            Err(kube::Error::Api(status)) if status.code == 403 && status.message.contains("exceeded quota") => Ok(()),
            dry_run => dry_run.map_err(failed("recreated, so it was not restarted", "pod", member)),
        }
    }

    /// Transfers the member's leaderships before its pod is deleted, so that clients notice nothing. Errors are only
    /// logged: the member either is down or does the transfer on SIGTERM.
    async fn evict(&self, member: &str) {
        let pod = self.observed.members.get(member).and_then(|existing| existing.pod.as_ref());
        let Some(ip) = pod.and_then(|pod| pod.ip.as_ref()) else { return };
        match self.executor.stores.evict(address(ip, ADMIN_PORT)).await {
            Ok(leaders_left) => tracing::info!(member, leaders_left, "transferred leaderships before the restart"),
            Err(error) => tracing::info!(member, %error, "could not transfer leaderships before the restart"),
        }
    }
}

fn member_name(name: &str, ordinal: u64, zone: Option<&String>) -> MemberName {
    MemberName { name: name.to_owned(), ordinal, zone: zone.cloned() }
}

fn create_params() -> PostParams {
    PostParams { field_manager: Some(field_managers::MEMBERS.to_owned()), ..PostParams::default() }
}

fn dry_run() -> PostParams {
    PostParams { dry_run: true, ..create_params() }
}

/// Interprets the result of a dry run. Returns an error only if the real request would be rejected.
fn check_dry_run<T>(dry_run: kube::Result<T>) -> kube::Result<()> {
    match dry_run {
        // The API server checks the name last, so all other checks have passed.
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        // An admission webhook with side effects does not support dry runs. Assume success.
        Err(kube::Error::Api(status)) if status.code == 400 && status.message.contains("dry run") => Ok(()),
        dry_run => dry_run.map(drop),
    }
}
