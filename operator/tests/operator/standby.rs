//! `spec.standby`, `spec.handOver` and `spec.alias` against the simulated API server. The tests play the Jobs and the roles.

use annulus_crds::standby::{HandOverStatus, Role};
use annulus_crds::{FINALIZER, StorageAccess, StorageBackupSchedule, StorageCluster, StorageKeyspace, labels};
use annulus_operator::resources::field_managers;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde_json::{Value, from_value, json};

use crate::backup_jobs::destination;
use crate::member_security::Files;
use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

const PRIMARY: &str = "6f1c2a9e-0b7d-4c55-9a43-1d2e3f405162";

impl Scene {
    /// A standby that has not started its first copy.
    async fn standby(mut spec: Value) -> Self {
        spec["standby"]["from"] = destination();
        let mut scene = Self::with_security(spec);
        scene.nodes.set_role(json!({"role": "primary"}));
        scene.job("follow").await;
        scene
    }

    async fn report_role(&mut self, role: Value) {
        self.nodes.set_role(role);
        self.skip(0).await;
    }

    async fn report_point(&mut self) {
        let time_ms = self.cluster.now_seconds() * 1000;
        let point =
            json!({"store": PRIMARY, "chain": "", "number": 0, "time_ms": time_ms, "version": 1, "elapsed_ms": 0});
        self.report_role(json!({"role": "standby", "point": point})).await;
    }

    /// Gives the Job of a task a running pod. With an error, the pod has restarted after it.
    async fn run_job(&mut self, task: &str, error: Option<&str>) -> String {
        let (job, arguments) = self.job(task).await;
        let last =
            error.map(|error| json!({"terminated": {"exitCode": 1, "message": json!({"error": error}).to_string()}}));
        let container = json!({"name": "backup", "state": {"running": {}}, "lastState": last});
        let ready = json!({"type": "Ready", "status": if error.is_some() { "False" } else { "True" }});
        // The simulated kubelet leaves a pod alone that has this phase.
        self.add_pod(&job, &json!({"phase": "Succeeded", "conditions": [ready], "containerStatuses": [container]}));
        self.skip(0).await;
        arguments
    }

    fn reasons<const N: usize>(&self, kinds: [&str; N]) -> [String; N] {
        let conditions = self.status().conditions;
        kinds.map(|kind| conditions.iter().find(|it| it.type_ == kind).map(|it| it.reason.clone()).unwrap_or_default())
    }

    fn role(&self) -> Role {
        self.status().role.unwrap().name
    }

    fn hand_over(&self) -> HandOverStatus {
        self.status().hand_over.unwrap_or_default()
    }

    fn add_archive(&self) {
        let spec = json!({
            "cluster": NAME, "destination": destination(), "schedule": "0 3 * * *", "retention": {"count": 1},
            "continuous": true, "immediate": false,
        });
        self.cluster.create(&StorageBackupSchedule::new("nightly", from_value(spec).unwrap())).unwrap();
    }

    fn waiting_pods(&self) -> usize {
        self.pods().iter().filter(|pod| json!(pod).to_string().contains("ANNULUS_AWAIT_RESTORE")).count()
    }

    fn create_keyspace(&self, store: &str) {
        self.cluster.create(&StorageKeyspace::new("db", from_value(json!({"cluster": store})).unwrap())).unwrap();
    }

    fn keyspace_reason(&self) -> String {
        let status = self.cluster.get::<StorageKeyspace>(NAMESPACE, "db").unwrap().status.unwrap_or_default();
        status.conditions.into_iter().find(|it| it.type_ == "Ready").map(|it| it.reason).unwrap_or_default()
    }
}

#[tokio::test]
async fn a_standby_changes_nothing_of_its_own_until_it_is_promoted() {
    let mut scene = Scene::standby(json!({"standby": {"delay": "4h"}})).await;
    scene.add_archive();
    scene.create_keyspace(NAME);
    assert!(scene.run_job("follow", None).await.starts_with("follow s3://bucket/demo --delay=4h "));
    assert_eq!((scene.role(), scene.waiting_pods()), (Role::Standby, 3));
    assert_eq!(scene.reasons(["Available", "Following"]), ["FirstCopy", "FirstCopy"]);

    scene.report_point().await;
    assert_eq!(scene.reasons(["Available", "Following", "Ready"]), ["Standby", "UpToDate", "Settled"]);
    assert_eq!((&*scene.keyspace_reason(), scene.nodes.keyspaces().all.len()), ("NotPrimary", 0));
    scene.nodes.keyspaces().replace("default.db").quota_bytes = 1 << 20;
    scene.skip(90).await;
    assert!(scene.status().role.unwrap().lag_seconds >= Some(90));
    assert_eq!((scene.nodes.keyspaces().all["default.db"].quota_bytes, scene.jobs("archive").len()), (1 << 20, 0));

    scene.change(json!({"standby": {"promote": "Forced"}}));
    scene.until("the follower has stopped", |scene| scene.jobs("follow").is_empty()).await;
    assert!(scene.end_job("promote", None).await.starts_with("promote --yes s3://bucket/demo --result-file"));
    scene.report_role(json!({"role": "primary", "promoted_version": 1_u64 << 40})).await;
    scene.job("archive").await;
    scene.until("the keyspace is ready", |scene| scene.keyspace_reason() == "Ready").await;
    assert_eq!(scene.reasons(["Available", "Following", "Ready"]), ["Serving", "", "Settled"]);
    scene.change(json!({"standby": null}));
    scene.until("the status is gone", |scene| scene.status().standby.is_none()).await;
    assert!(scene.jobs("promote").is_empty() && scene.jobs("follow").is_empty());
}

#[tokio::test]
async fn a_store_that_is_created_with_a_forced_promotion_only_follows() {
    let mut scene = Scene::standby(json!({"standby": {"promote": "Forced"}})).await;
    scene.report_point().await;
    scene.skip(60).await;
    assert_eq!((scene.reasons(["Following"]), scene.jobs("promote").len()), (["PromotionUnconfirmed".to_owned()], 0));
    scene.change(json!({"standby": {"promote": null}}));
    scene.skip(0).await;
    scene.change(json!({"standby": {"promote": "Forced"}}));
    scene.job("promote").await;
}

#[tokio::test]
async fn removing_the_field_leaves_a_standby_without_a_follower() {
    let mut scene = Scene::standby(json!({"finalBackup": {"destination": destination()}})).await;
    scene.report_point().await;
    scene.change(json!({"standby": null}));
    scene.until("the status is gone", |scene| scene.status().standby.is_none()).await;
    assert_eq!((scene.role(), scene.jobs("follow").len(), scene.jobs("promote").len()), (Role::Standby, 0, 0));
    scene.delete();
    scene.until("the store is deleted", |scene| scene.resource().is_none()).await;
    assert!(scene.backups().is_empty());
}

#[tokio::test]
async fn a_planned_promotion_waits_beside_a_follower_without_its_delay() {
    let mut scene = Scene::standby(json!({"standby": {"delay": "4h", "promote": "Planned"}})).await;
    scene.report_point().await;
    assert!(!scene.run_job("follow", None).await.contains("--delay"));
    assert!(scene.run_job("promote", None).await.contains(" --planned --wait "));
    assert_eq!(scene.reasons(["Following", "Ready"]), ["AwaitingHandOver", "Settled"]);
    scene.change(json!({"paused": true}));
    scene.until("no promotion waits", |scene| scene.jobs("promote").is_empty()).await;
    scene.change(json!({"paused": false}));
    scene.job("promote").await;
    scene.change(json!({"hibernate": true}));
    scene.until("no Job runs", |scene| scene.jobs("follow").is_empty() && scene.jobs("promote").is_empty()).await;
}

#[tokio::test]
async fn a_copy_does_not_write_to_the_archive_of_its_primary() {
    let mut scene = Scene::standby(json!({"standby": {"promote": "Separate"}})).await;
    scene.add_archive();
    scene.report_point().await;
    assert!(scene.end_job("promote", None).await.contains(" --separate "));
    scene.report_role(json!({"role": "primary", "promoted_version": 9})).await;
    scene.change(json!({"standby": null}));
    scene.skip(86_400).await;
    assert_eq!((scene.role(), scene.jobs("archive").len(), scene.backups().len()), (Role::Primary, 0, 0));
}

#[tokio::test]
async fn a_primary_with_the_field_keeps_serving_and_names_the_consent() {
    let mut scene = Scene::secured(json!({})).await;
    scene.report_role(json!({"role": "primary"})).await;
    scene.change(json!({"standby": {"from": destination()}, "replicas": 4}));
    scene.run_job("follow", Some("it has writes; pass --discard-writes 0. Its data was not changed.")).await;
    scene.settle(100).await;
    assert!(scene.status().standby.unwrap().message.contains("set spec.standby.discardWrites: 0"));
    assert_eq!((scene.reasons(["Available"]), scene.waiting_pods()), (["Serving".to_owned()], 0));
}

async fn handing_over(crashes: bool) -> Scene {
    let mut scene = Scene::secured(json!({})).await;
    scene.report_role(json!({"role": "primary"})).await;
    scene.change(json!({"handOver": {"schedule": "nightly"}}));
    scene.until("it misses the schedule", |scene| scene.hand_over().reason == "ScheduleMissing").await;
    scene.add_archive();
    scene.crashes = crashes;
    scene.job("handover").await;
    assert_eq!(scene.hand_over().schedule.as_deref(), Some("nightly"));
    // A new role needs two writes in one round: its event and the status.
    scene.crashes = false;
    scene.replace_operator();
    scene.nodes.set_role(json!({"role": "handing-over"}));
    scene.end_job("handover", None).await;
    scene.until("it waits", |scene| scene.hand_over().phase == "Waiting" && scene.role() == Role::HandingOver).await;
    scene
}

#[tokio::test]
async fn removing_the_hand_over_opens_the_store_also_if_the_operator_crashes() {
    let mut scene = handing_over(true).await;
    scene.crashes = true;
    scene.change(json!({"handOver": null}));
    assert!(scene.job("cancel").await.1.starts_with("hand-over --yes s3://bucket/demo --cancel "));
    assert!(scene.jobs("handover").is_empty());
    scene.crashes = false;
    scene.replace_operator();
    scene.nodes.set_role(json!({"role": "primary"}));
    scene.end_job("cancel", None).await;
    scene.until("the status is gone", |scene| scene.status().hand_over.is_none()).await;
    assert_eq!((scene.jobs("cancel").len(), scene.jobs("handover").len()), (0, 0));
}

#[tokio::test]
async fn the_archiver_runs_until_it_has_closed_all_partitions() {
    let mut scene = handing_over(false).await;
    scene.report_role(json!({"role": "handed-over", "is_uniform": false})).await;
    assert_eq!((scene.role(), scene.jobs("archive").len()), (Role::HandingOver, 1));
    scene.report_role(json!({"role": "handed-over"})).await;
    scene
        .until("the Jobs are gone", |scene| scene.jobs("archive").is_empty() && scene.jobs("handover").is_empty())
        .await;
    assert_eq!(scene.reasons(["Available", "Ready"]), ["HandedOver", "HandedOver"]);
    scene.change(json!({"handOver": null}));
    scene.until("the status is gone", |scene| scene.status().hand_over.is_none()).await;
    assert!(scene.jobs("cancel").is_empty());
    scene.report_role(json!({"role": "replaced"})).await;
    assert_eq!(scene.reasons(["Available", "Stalled"]), ["Replaced", "Replaced"]);
}

/// Creates the primary `old` with its Service. It gets only security rounds.
async fn create_old(scene: &mut Scene) {
    let mut old = StorageCluster::new("old", from_value(json!({"security": {"clients": "Open"}})).unwrap());
    old.finalizers_mut().push(FINALIZER.to_owned());
    let owner = scene.cluster.create(&old).unwrap().controller_owner_ref(&());
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "old", "ownerReferences": [owner]},
        "spec": {"selector": {labels::INSTANCE: "old"}, "ports": [{"name": "client", "port": 7070, "protocol": "TCP"}]},
    });
    let services = Api::<Service>::namespaced(scene.cluster.client(), NAMESPACE);
    services.patch("old", &PatchParams::apply(field_managers::ACCESS), &Patch::Apply(service)).await.unwrap();
    scene.others.push("old");
}

/// Returns the store that the Service `old` selects, and its UID.
fn selected(scene: &Scene) -> Option<(String, String)> {
    let service = scene.cluster.get::<Service>(NAMESPACE, "old")?;
    Some((service.spec?.selector?.remove(labels::INSTANCE)?, service.metadata.uid?))
}

#[tokio::test]
async fn a_promoted_store_takes_over_the_name_of_its_primary() {
    let mut scene = Scene::with_security(json!({"alias": "old", "standby": {"from": destination()}}));
    create_old(&mut scene).await;
    let access =
        json!({"cluster": "old", "subjects": [{"serviceAccount": "app"}], "allow": [{"keys": "", "can": ["read"]}]});
    scene.cluster.create(&StorageAccess::new("app", from_value(access).unwrap())).unwrap();
    scene.create_keyspace("old");
    let bound = json!({"status": {"keyspace": "default.db"}});
    scene.cluster.patch_status::<StorageKeyspace>(NAMESPACE, "db", &bound).unwrap();
    scene.until_secure().await;
    scene.report_point().await;
    let trust = |scene: &Scene| {
        let bundle = scene.cluster.get::<ConfigMap>(NAMESPACE, "old-ca").unwrap().data.unwrap().remove("ca.crt");
        (bundle.unwrap(), scene.cluster.get::<Secret>(NAMESPACE, "db-etcd").unwrap().data)
    };
    let (before, files, (store, uid)) =
        (trust(&scene), Files::read(&scene.cluster).unwrap(), selected(&scene).unwrap());
    assert!(files.is_trusted_by(&before.0) && store == "old");
    assert_eq!(
        ["old.default.svc", "old-members.default.svc"].map(|it| files.certificate().has_name(it)),
        [true, false]
    );
    let policy = scene.nodes.security().policy().policy;
    assert!(policy.rules.contains_key("default/app") && scene.nodes.security().keyspace_rules.len() == 1);
    assert!(policy.service_accounts.audiences.contains(&"annulus.dev/default/old".to_owned()));

    scene.change(json!({"standby": {"promote": "Forced"}, "access": {"namespaces": ["more"]}}));
    scene.skip(0).await;
    assert_eq!((scene.reasons(["Following"]), scene.jobs("promote").len()), (["DiffersFromPrimary".to_owned()], 0));
    scene.change(json!({"access": null}));
    scene.job("promote").await;
    scene.report_role(json!({"role": "primary", "promoted_version": 9})).await;
    assert_eq!(selected(&scene), Some((NAME.to_owned(), uid.clone())));
    scene.cluster.remove::<StorageCluster>(NAMESPACE, "old").unwrap();
    scene.cluster.settle();
    scene.skip(90).await;
    assert_eq!((selected(&scene), trust(&scene)), (Some((NAME.to_owned(), uid)), before));
    assert_eq!(scene.keyspace_reason(), "Ready");
    assert_eq!(crate::access::phase(&scene.cluster, NAMESPACE), "NotEnforced StoreIsOpen");

    scene.change(json!({"alias": null}));
    scene.skip(0).await;
    assert!(selected(&scene).is_none() && !scene.nodes.security().policy().policy.rules.contains_key("default/app"));
}

#[tokio::test]
async fn a_reverted_drill_does_not_take_the_applications() {
    let mut scene = Scene::with_security(json!({"standby": {"from": destination(), "promote": "Separate"}}));
    create_old(&mut scene).await;
    scene.job("follow").await;
    scene.report_point().await;
    scene.end_job("promote", None).await;
    scene.change(json!({"alias": "old", "standby": {"promote": null}}));
    scene.report_role(json!({"role": "primary", "promoted_version": 9})).await;
    scene.skip(60).await;
    assert_eq!((scene.role(), &*selected(&scene).unwrap().0), (Role::Primary, "old"));
}
