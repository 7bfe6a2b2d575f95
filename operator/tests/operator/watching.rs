//! The complete operator (lease, watches and queue) against an API server whose watches close, break, expire or lag.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::access::{grant, phase};
use crate::nodes::{NAMESPACE, Nodes};
use crate::share;
use annulus_crds::{StorageAccess, StorageCluster, StorageClusterStatus};
use annulus_fake_kubernetes::{Cluster, Fault, Rule, Verb, WatchDelay, WatchEnd};
use annulus_operator::operate::{self, Settings};
use annulus_operator::stores::Stores;
use futures_util::future::{self, Either};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use kube::ResourceExt;
use serde_json::{Value, json};
use tokio::time::sleep;

const NAME: &str = "demo";
/// Timeout for convergence, in seconds.
const SETTLED_WITHIN_S: usize = 300;

/// A kind of watch failure.
#[derive(Debug, Clone, Copy)]
enum WatchFault {
    /// Watches end in this way every few seconds.
    Ends(WatchEnd),
    /// Watches end and the history is compacted, so resuming returns 410.
    Forgotten,
    /// Watches break regularly, and half of the new ones are rejected with this status.
    Refused(u16, &'static str),
    /// Events are withheld for seconds and then arrive together.
    Late,
    /// Events are withheld and then the watch breaks, so only a new list shows them.
    Missed,
    /// Half of the list and watch requests are lost.
    Lost,
}

const ALL: [WatchFault; 9] = [
    WatchFault::Ends(WatchEnd::Closed),
    WatchFault::Ends(WatchEnd::Broken),
    WatchFault::Ends(WatchEnd::Torn),
    WatchFault::Ends(WatchEnd::Expired),
    WatchFault::Forgotten,
    WatchFault::Refused(410, "Expired"),
    WatchFault::Late,
    WatchFault::Missed,
    WatchFault::Lost,
];

struct Scene {
    cluster: Cluster,
    nodes: Arc<Nodes>,
}

impl Scene {
    fn new(seed: u64) -> Self {
        let cluster = Cluster::with_nodes(seed, 6);
        let resource = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster",
            "metadata": {"name": NAME, "namespace": NAMESPACE},
            "spec": {"replicas": 3, "partitions": 8, "storage": {"size": "1Gi"}},
        });
        cluster.create::<StorageCluster>(&serde_json::from_value(resource).unwrap()).unwrap();
        let nodes = Nodes::new(&cluster);
        Self { cluster, nodes }
    }

    /// Runs the operator until `body` completes. Panics if the operator exits.
    async fn operated(&self, body: impl Future<Output = ()>) {
        let settings = Settings {
            namespaces: BTreeSet::new(),
            node_image: "annulus/node:1".to_owned(),
            listen: "127.0.0.1:0".parse().unwrap(),
            metrics_tls: None,
            lease_namespace: "annulus-system".to_owned(),
            lease_name: "annulus-operator".to_owned(),
            identity: "operator-1".to_owned(),
            isolates_members: true,
            omits_user: false,
            injection: None,
        };
        let stores = Arc::clone(&self.nodes) as Arc<dyn Stores>;
        let operated = operate::run_with(self.cluster.client(), stores, settings, future::pending());
        match future::select(Box::pin(operated), Box::pin(body)).await {
            Either::Left((ended, _)) => panic!("the operator exited: {ended:?}"),
            Either::Right(((), _)) => {}
        }
    }

    async fn second(&self) {
        sleep(Duration::from_secs(1)).await;
        self.cluster.advance(1);
        self.cluster.step();
        self.nodes.round();
    }

    fn status(&self) -> StorageClusterStatus {
        let resource = self.cluster.get::<StorageCluster>(NAMESPACE, NAME).unwrap();
        assert!(resource.metadata.deletion_timestamp.is_none());
        resource.status.unwrap_or_default()
    }

    fn is_settled(&self) -> bool {
        let resource = self.cluster.get::<StorageCluster>(NAMESPACE, NAME).unwrap();
        let status = self.status();
        status.observed_generation == resource.metadata.generation.unwrap()
            && status.phase == "Running"
            && status.ready_replicas == resource.spec.replicas
            && status.plan.is_none()
            && self.cluster.list::<Service>(Some(NAMESPACE)).len() == 2
    }

    async fn settle(&self, when: &str) {
        for _ in 0..SETTLED_WITHIN_S {
            self.second().await;
            if self.is_settled() {
                return;
            }
        }
        panic!("{when}: the cluster did not settle: {:#?}", self.status());
    }

    fn change(&self, spec: &Value) {
        self.cluster.patch::<StorageCluster>(NAMESPACE, NAME, &json!({"spec": spec})).unwrap();
    }

    /// Applies the spec change or deletion that is scheduled for this second.
    fn run_script(&self, second: usize) {
        match second {
            2 => self.change(&json!({"replicas": 5})),
            30 => drop(self.cluster.remove::<Service>(NAMESPACE, NAME)),
            36 => {
                self.cluster.remove::<Pod>(NAMESPACE, &self.cluster.list::<Pod>(Some(NAMESPACE))[0].name_any()).unwrap()
            }
            48 => self.change(&json!({"replicas": 3})),
            52 => self.change(&json!({"replicas": 5})),
            70 => self.change(&json!({"replicas": 3, "image": "annulus/node:2"})),
            _ => {}
        }
    }

    fn trouble(&self, trouble: WatchFault, second: usize) {
        let ends = second % 3 == 1;
        match trouble {
            WatchFault::Ends(how) if ends => self.cluster.end_watches(how),
            WatchFault::Forgotten if ends => {
                self.cluster.end_watches(WatchEnd::Closed);
                self.cluster.forget_history();
            }
            WatchFault::Refused(code, reason) if second == 0 => {
                self.cluster.inject(Rule::new(Fault::Refuse { code, reason }).verbs(&[Verb::Watch]).one_in(2));
            }
            WatchFault::Lost if second == 0 => {
                self.cluster.inject(Rule::new(Fault::LoseRequest).verbs(&[Verb::Watch, Verb::List]).one_in(2));
            }
            WatchFault::Refused(..) | WatchFault::Lost if ends => self.cluster.end_watches(WatchEnd::Broken),
            WatchFault::Late | WatchFault::Missed => match second % 12 {
                1 => self.cluster.hold_watches(),
                8 => {
                    if matches!(trouble, WatchFault::Missed) {
                        self.cluster.end_watches(WatchEnd::Broken);
                        self.cluster.forget_history();
                    }
                    self.cluster.delay_watches(WatchDelay::None);
                }
                _ => {}
            },
            _ => {}
        }
        // Send bookmarks only occasionally.
        if second % 20 == 10 {
            self.cluster.send_bookmarks();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watch_failures_do_not_change_the_outcome() {
    for (seed, trouble) in (1..).zip(ALL).filter(|(seed, _)| share::includes(seed + 1, 4)) {
        let scene = Scene::new(seed);
        let body = async {
            scene.settle("at first").await;
            for second in 0..90 {
                scene.run_script(second);
                scene.trouble(trouble, second);
                scene.second().await;
            }
            scene.cluster.lift_all();
            scene.settle(&format!("{trouble:?}")).await;
        };
        scene.operated(body).await;
        let pods = scene.cluster.list::<Pod>(Some(NAMESPACE));
        let images = pods.iter().map(|pod| pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap());
        assert_eq!(images.collect::<Vec<_>>(), ["annulus/node:2"; 3], "{trouble:?}");
        for claim in scene.cluster.list::<PersistentVolumeClaim>(Some(NAMESPACE)) {
            let volume = scene.cluster.volume(NAMESPACE, &claim.name_any()).unwrap();
            let is_kept = claim.annotations().contains_key(annulus_crds::annotations::RETIRED);
            assert_ne!(is_kept, scene.nodes.is_needed(&volume), "{trouble:?}: {}", claim.name_any());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_settled_operator_sends_only_its_regular_requests() {
    for how in [WatchEnd::Closed, WatchEnd::Broken] {
        let scene = Scene::new(1);
        let body = async {
            scene.settle("at first").await;
            for _ in 0..30 {
                scene.second().await;
            }
            scene.cluster.take_requests();
            scene.cluster.take_writes();
            for second in 0..120 {
                scene.second().await;
                // Watches must resume without a new list.
                if second == 60 {
                    scene.cluster.end_watches(how);
                }
            }
            let mut requests = scene.cluster.take_requests();
            for polled in ["Get secrets", "Get openid"] {
                assert!(requests.remove(polled).unwrap_or_default() <= 4, "{polled}: two per minute");
            }
            let others: Vec<_> = requests
                .iter()
                .filter(|(what, _)| !what.starts_with("Watch ") && !what.ends_with(" leases.coordination.k8s.io"))
                .collect();
            let checks: u64 = others.iter().map(|(_, times)| **times).sum();
            let is_check = others.iter().all(|(what, _)| what.contains("storageclusters"));
            assert!(checks <= 3 && is_check, "the time of the last check is written once per minute: {others:?}");
            let renewed = scene.cluster.take_writes().len();
            assert!((35..=50).contains(&renewed), "the lease was renewed {renewed} times in two minutes");
            // Eleven kinds, each restarted once.
            let watches: u64 =
                requests.iter().filter(|(what, _)| what.starts_with("Watch ")).map(|(_, times)| times).sum();
            assert!((11..=22).contains(&watches), "{watches} watches were started");
        };
        scene.operated(body).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rules_change_within_two_seconds_while_a_member_does_not_respond() {
    let scene = Scene::new(1);
    let rule_after_two_seconds = async || {
        scene.second().await;
        scene.second().await;
        scene.nodes.security().policy().policy.rules.contains_key("default/app")
    };
    let refer_to = |cluster: &str| {
        scene.cluster.patch::<StorageAccess>(NAMESPACE, "app", &json!({"spec": {"cluster": cluster}})).unwrap()
    };
    let body = async {
        scene.settle("at first").await;
        let lost = scene.cluster.names::<Pod>(NAMESPACE).remove(0);
        scene.nodes.security().frozen.insert(lost.clone());
        scene.change(&json!({"security": {"clients": "Authenticated"}}));
        grant(&scene.cluster, NAMESPACE, "");
        assert!(rule_after_two_seconds().await);
        assert!(rule_after_two_seconds().await);
        assert_eq!(scene.status().security.unwrap().members_behind, [lost]);
        refer_to("other");
        assert!(!rule_after_two_seconds().await);
        assert_eq!(phase(&scene.cluster, NAMESPACE), "Pending ClusterNotFound");
        refer_to(NAME);
        assert!(rule_after_two_seconds().await);
        scene.cluster.delete::<StorageAccess>(NAMESPACE, "app").unwrap();
        assert!(!rule_after_two_seconds().await);
    };
    scene.operated(body).await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_without_the_backup_resources_creates_a_store() {
    let scene = Scene::new(1);
    scene.cluster.inject(Rule::new(Fault::Missing).of::<annulus_crds::StorageBackup>());
    scene.cluster.inject(Rule::new(Fault::forbidden()).of::<annulus_crds::StorageBackupSchedule>());
    scene.operated(scene.settle("without the CRDs")).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_schedule_gets_its_first_job() {
    let scene = Scene::new(1);
    let spec =
        json!({"cluster": NAME, "destination": {"url": "s3://b"}, "schedule": "@daily", "retention": {"count": 1}});
    let body = async {
        scene.settle("at first").await;
        let schedule = annulus_crds::StorageBackupSchedule::new("daily", serde_json::from_value(spec).unwrap());
        scene.cluster.create(&schedule).unwrap();
        for _ in 0..10 {
            scene.second().await;
        }
        assert_eq!(scene.cluster.names::<k8s_openapi::api::batch::v1::Job>(NAMESPACE).len(), 1);
    };
    scene.operated(body).await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_cannot_list_rules_keeps_them_and_scales_the_store() {
    let scene = Scene::new(1);
    scene.change(&json!({"security": {"clients": "Authenticated"}}));
    grant(&scene.cluster, NAMESPACE, "");
    scene.operated(scene.settle("at first")).await;
    let before = scene.nodes.security().policy();
    assert!(before.policy.rules.contains_key("default/app"));
    scene.cluster.inject(Rule::new(Fault::Missing).of::<StorageAccess>());
    scene.change(&json!({"replicas": 4}));
    scene.operated(scene.settle("without the CRD")).await;
    assert_eq!(scene.nodes.security().policy(), before);
    let message = scene.status().security.unwrap().message;
    assert!(message.contains("upgrade the chart annulus-crds"), "{message}");
}
