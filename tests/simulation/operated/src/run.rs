//! One simulated run. The operator and the store share a virtual clock, which advances by a millisecond whenever the
//! operator is idle.
//!
//! ```text
//!  create, change, inject faults ──▶ end all faults and converge ──▶ check that the operator stops writing
//!                                ──▶ stop the clients and check the history ──▶ delete the cluster
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use annulus_crds::StorageCluster;
use annulus_fake_kubernetes::Cluster;
use annulus_operator::kubernetes::caches::Caches;
use annulus_operator::kubernetes::snapshot::Snapshots;
use annulus_simulator::admin::AdminResponse;
use annulus_simulator::error::RunError;
use annulus_simulator::faults::Counters;
use annulus_simulator::operated::Operated;
use annulus_simulator::rng::Rng;
use annulus_simulator::trace::Trace;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::actions::Action;
use crate::machines::{Machines, NODES, SLOTS};
use crate::names::{NAME, NAMESPACE};
use crate::operators::{Process, Watches};
use crate::stores::{RequestKind, RequestQueue};

/// Time limit for convergence after the last fault.
const SETTLED_WITHIN_S: u64 = 400;
/// A cluster is settled after this time without changes.
const QUIET_S: u64 = 25;
const FINISHED_WITHIN_S: u64 = 60;
const DELETED_WITHIN_S: u64 = 120;

/// The reason for a failed run.
#[derive(Debug, thiserror::Error)]
pub enum Failed {
    #[error(transparent)]
    Store(#[from] RunError),
    #[error("{0}")]
    Operator(String),
}

/// The result of a run.
pub struct Outcome {
    pub trace: Trace,
    /// Faults injected into the store.
    pub counters: Counters,
    /// Number of actions of each kind.
    pub counts: BTreeMap<String, u64>,
    /// Number of completed client operations.
    pub answered: usize,
    /// Elapsed virtual time.
    pub seconds: u64,
    /// The failure message, if the run failed.
    pub failure: Option<String>,
}

/// The state of a run: Kubernetes, the store and the operators.
pub struct Run {
    pub rng: Rng,
    pub cluster: Cluster,
    pub store: Operated,
    pub machines: Machines,
    pub images: u64,
    /// Lag of the operator's caches, in seconds.
    pub lag: usize,
    pub counts: BTreeMap<String, u64>,
    began: Instant,
    queue: Arc<RequestQueue>,
    watches: Arc<Watches>,
    waiting: BTreeMap<u64, oneshot::Sender<AdminResponse>>,
    operator: Option<Process>,
    /// Paused or replaced operators, each with the time at which it resumes.
    old: Vec<(u64, Process)>,
    next_operator: u64,
    fences: u64,
    past: VecDeque<(u64, Caches)>,
    snapshots: Snapshots,
    shown: u64,
    seconds: u64,
    next_action: u64,
    planned: Vec<(u64, Action)>,
    changes: u64,
    /// Cluster version, and the result of `members_reported` at that version.
    reported: (u64, Result<usize, String>),
}

/// Runs one seed to its end.
pub fn run(seed: u64) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without threads").block_on(async {
        let mut run = Run::new(seed);
        let failed = run.execute().await.err();
        run.end(failed)
    })
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let cluster = Cluster::with_nodes(seed, NODES);
        let partitions = *rng.pick(&[4, 8]);
        let retention = |rng: &mut Rng| if rng.chance(500) { "Retain" } else { "Delete" };
        let resource = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster",
            "metadata": {"name": NAME, "namespace": NAMESPACE},
            "spec": {
                "replicas": rng.pick(&[3, 3, 5]), "partitions": partitions, "storage": {"size": "1Gi"},
                "replacement": {"afterSeconds": 15}, "security": {"clients": "Open"},
                "volumeRetention": {"whenScaled": retention(&mut rng), "whenDeleted": retention(&mut rng)},
            },
        });
        let resource: StorageCluster = serde_json::from_value(resource).expect("a resource");
        cluster.create(&resource).expect("the resource does not exist yet");
        let store = Operated::new(seed, rng.fork(), partitions, SLOTS).expect("nothing runs yet");
        let mut snapshots = Snapshots::default();
        let watches = Arc::new(Watches::new(caches(&mut snapshots, &cluster)));
        let queue = Arc::new(RequestQueue::default());
        let operator = Process::start(&cluster, &queue, &watches, 1);
        Self {
            machines: Machines::new(&cluster),
            rng,
            store,
            images: 1,
            lag: 0,
            counts: BTreeMap::new(),
            began: Instant::now(),
            queue,
            watches,
            waiting: BTreeMap::new(),
            operator: Some(operator),
            old: Vec::new(),
            next_operator: 0,
            fences: 1,
            past: VecDeque::new(),
            snapshots,
            shown: 0,
            seconds: 0,
            next_action: 0,
            planned: Vec::new(),
            changes: 0,
            reported: (0, Err("the status was not read yet".to_owned())),
            cluster,
        }
    }

    async fn execute(&mut self) -> Result<(), Failed> {
        let until = self.rng.within(60..=150);
        self.next_action = self.after_seconds(0, 25);
        while self.seconds < until {
            self.tick().await?;
            self.run_due_actions();
        }
        self.end_faults()?;
        self.settle().await?;
        self.store.finish();
        let late = self.seconds + FINISHED_WITHIN_S;
        while !self.store.is_over() {
            if self.seconds > late {
                return Err(Failed::Operator("the clients did not finish".to_owned()));
            }
            self.tick().await?;
        }
        self.delete().await
    }

    /// Waits until the cluster has matched its spec for `QUIET_S` without any change.
    async fn settle(&mut self) -> Result<(), Failed> {
        let late = self.seconds + SETTLED_WITHIN_S;
        let (mut since, mut changes) = (self.seconds, self.changes);
        while self.seconds < since + QUIET_S {
            self.tick().await?;
            let unsettled = self.unsettled();
            if unsettled.is_some() || self.changes != changes {
                (since, changes) = (self.seconds, self.changes);
            }
            if self.seconds > late {
                let why = unsettled.unwrap_or_else(|| "the operator is still making changes".to_owned());
                return Err(Failed::Operator(format!("not settled {SETTLED_WITHIN_S} s after the last fault: {why}")));
            }
        }
        self.store.record(format_args!("settled"));
        Ok(())
    }

    /// Deletes the cluster, and checks that only retained claims remain.
    async fn delete(&mut self) -> Result<(), Failed> {
        let claims = self.cluster.list::<PersistentVolumeClaim>(Some(NAMESPACE)).len();
        let keeps = self
            .resource()
            .is_some_and(|resource| format!("{:?}", resource.spec.volume_retention.when_deleted) == "Retain");
        self.cluster.delete::<StorageCluster>(NAMESPACE, NAME).map_err(|error| Failed::Operator(error.to_string()))?;
        let late = self.seconds + DELETED_WITHIN_S;
        while self.resource().is_some() {
            if self.seconds > late {
                return Err(Failed::Operator(format!(
                    "the cluster still exists {DELETED_WITHIN_S} s after its deletion"
                )));
            }
            self.tick().await?;
        }
        self.cluster.settle();
        let pods = self.cluster.list::<Pod>(Some(NAMESPACE)).len();
        let left = self.cluster.list::<PersistentVolumeClaim>(Some(NAMESPACE)).len();
        if pods > 0 || left != if keeps { claims } else { 0 } {
            return Err(Failed::Operator(format!("{pods} pods and {left} of {claims} claims are left")));
        }
        Ok(())
    }

    fn end(self, failed: Option<Failed>) -> Outcome {
        let (seconds, counts) = (self.seconds, self.counts);
        let mut store = self.store;
        let (failure, of_operator) = match failed {
            Some(Failed::Store(failure)) => (Some(failure), None),
            Some(Failed::Operator(what)) => (None, Some(what)),
            None => (None, None),
        };
        if let Some(what) = &of_operator {
            store.record(format_args!("BROKEN: {what}"));
        }
        let report = store.check_history(failure);
        let failure = of_operator.or_else(|| report.failure.as_ref().map(ToString::to_string));
        Outcome { trace: report.trace, counters: report.counters, counts, answered: report.answered, seconds, failure }
    }

    /// Returns the StorageCluster, unless it was deleted.
    pub fn resource(&self) -> Option<StorageCluster> {
        self.cluster.get(NAMESPACE, NAME)
    }

    /// Returns the active operator, if any.
    pub fn operator_mut(&mut self) -> Option<&mut Process> {
        self.operator.as_mut()
    }

    fn now(&self) -> u64 {
        self.store.now()
    }

    /// Returns a random time between `least` and `most` seconds from now.
    pub fn after_seconds(&mut self, least: u64, most: u64) -> u64 {
        self.now() + self.rng.within(least * 1_000_000..=most * 1_000_000)
    }

    /// Schedules an action.
    pub fn schedule(&mut self, time: u64, action: Action) {
        self.planned.push((time, action));
    }

    /// Pauses the operator. Another operator takes over before it resumes.
    pub fn pause_operator(&mut self, lasts: Duration) -> bool {
        let Some(operator) = self.operator.take() else { return false };
        operator.pause(true);
        let lasts = u64::try_from(lasts.as_micros()).expect("in range");
        self.old.push((self.now() + lasts, operator));
        self.next_operator = self.now() + self.rng.within(lasts / 4..=lasts);
        true
    }

    /// Performs all actions that are due.
    fn run_due_actions(&mut self) {
        let now = self.now();
        while let Some(place) = self.planned.iter().position(|(at, _)| *at <= now) {
            let (_, action) = self.planned.remove(place);
            self.perform(&action);
        }
        if now >= self.next_action {
            self.next_action = self.after_seconds(1, 14);
            let action = Action::draw(&mut self.rng);
            self.perform(&action);
        }
    }

    /// Ends all faults.
    fn end_faults(&mut self) -> Result<(), Failed> {
        self.store.record(format_args!("all faults end"));
        for (_, action) in std::mem::take(&mut self.planned) {
            if matches!(action, Action::RestoreNode(_) | Action::Scale(_)) {
                self.perform(&action);
            }
        }
        for action in [Action::RestoreApi, Action::Undrain, Action::Lag(0)] {
            self.perform(&action);
        }
        for (_, old) in self.old.drain(..) {
            old.kill();
        }
        // Restart the operator to cancel a scheduled crash.
        if let Some(operator) = self.operator.take() {
            operator.kill();
        }
        self.next_operator = self.now();
        Ok(self.store.end_faults()?)
    }

    /// Advances everything except the operator by one millisecond.
    async fn tick(&mut self) -> Result<(), Failed> {
        sleep(Duration::from_millis(1)).await;
        let now = u64::try_from(self.began.elapsed().as_micros()).expect("in range");
        self.store.run_until(now)?;
        for (number, answer) in self.store.take_responses() {
            if let Some(waiting) = self.waiting.remove(&number) {
                // The operator may have been killed.
                let _ = waiting.send(answer);
            }
        }
        while let Some(request) = self.queue.take() {
            let Some(slot) = self.machines.reached_at(&request.address) else { continue };
            self.store.record(format_args!("member {slot} receives {}", request.what.name()));
            let number = match request.what {
                RequestKind::Member(command) => self.store.request(slot, command),
                RequestKind::Map(operation) => self.store.request_map(slot, operation),
            };
            self.waiting.insert(number, request.answer);
        }
        self.watch_operators(now).await?;
        if now / 1_000_000 > self.seconds {
            self.seconds = now / 1_000_000;
            self.machines.second(&mut self.store)?;
            self.past.push_back((self.cluster.version(), caches(&mut self.snapshots, &self.cluster)));
            self.waiting.retain(|_, waiting| !waiting.is_closed());
        }
        self.publish();
        Ok(())
    }

    /// Traces the operator's writes, and updates its caches with the current lag.
    fn publish(&mut self) {
        for message in self.watches.take_log() {
            self.store.record(format_args!("{message}"));
        }
        for write in self.cluster.take_writes() {
            // Events are only informational, and their names are not deterministic.
            if write.resource.starts_with("events") {
                continue;
            }
            self.changes += u64::from(write.changed);
            self.store.record(format_args!("operator {}: {write}", write.session));
        }
        let excess = self.past.len().saturating_sub(self.lag + 1);
        self.past.drain(..excess);
        let newest = (self.lag == 0 && self.cluster.version() != self.shown)
            .then(|| (self.cluster.version(), caches(&mut self.snapshots, &self.cluster)));
        let Some((version, caches)) = newest.or_else(|| self.past.front().cloned()) else { return };
        // Watches never go back to an older version.
        if version > self.shown {
            self.shown = version;
            self.watches.publish(caches, true);
        }
    }

    async fn watch_operators(&mut self, now: u64) -> Result<(), Failed> {
        for (until, old) in std::mem::take(&mut self.old) {
            if old.has_ended() || now >= until + 1_000_000 {
                old.kill();
                continue;
            }
            old.pause(now < until);
            self.old.push((until, old));
        }
        if let Some(operator) = &self.operator
            && (operator.session.is_cut() || operator.has_ended())
        {
            operator.kill();
            let (ended, fence) = (operator.has_ended(), operator.fence);
            let operator = self.operator.take();
            self.store.record(format_args!("the operator with fence {fence} has exited"));
            if ended
                && let Some(operator) = operator
                && operator.has_panicked().await
            {
                return Err(Failed::Operator("the operator has panicked".to_owned()));
            }
            self.next_operator = now + self.rng.within(500_000..=15_000_000);
        }
        if self.operator.is_none() && now >= self.next_operator {
            self.fences += 1;
            self.store.record(format_args!("an operator starts with fence {}", self.fences));
            self.operator = Some(Process::start(&self.cluster, &self.queue, &self.watches, self.fences));
        }
        Ok(())
    }

    /// Describes a remaining difference between the cluster and its spec, if any.
    fn unsettled(&mut self) -> Option<String> {
        // This runs every millisecond, and reading the resource is slow.
        let version = self.cluster.version();
        if self.reported.0 != version {
            self.reported = (version, self.members_reported());
        }
        let wanted = match &self.reported.1 {
            Ok(wanted) => *wanted,
            Err(why) => return Some(why.clone()),
        };
        let map = self.store.map();
        if map.members.len() != wanted {
            return Some(format!("the map has {} members", map.members.len()));
        }
        self.store.unsettled()
    }

    /// Expected number of members, or why the status is not final.
    fn members_reported(&self) -> Result<usize, String> {
        let resource = self.resource().ok_or("there is no cluster")?;
        let status = resource.status.clone().unwrap_or_default();
        let is_done = status.observed_generation == resource.metadata.generation.unwrap_or_default()
            && status.phase == "Running"
            && status.ready_replicas == resource.spec.replicas
            && status.plan.is_none();
        let wanted = usize::try_from(resource.spec.replicas).expect("in range");
        if is_done { Ok(wanted) } else { Err(format!("the status is {status:?}")) }
    }
}

/// Returns the operator's caches with the current objects of `cluster`.
fn caches(snapshots: &mut Snapshots, cluster: &Cluster) -> Caches {
    snapshots.take(NAMESPACE, &|plural, namespace| cluster.list_json(plural, namespace))
}
