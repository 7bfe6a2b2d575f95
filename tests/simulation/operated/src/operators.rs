//! The simulated operator process. It runs the real reconcile loop, and can be killed or paused at any time.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context as Polled, Poll, Waker};
use std::time::Duration;

use annulus_fake_kubernetes::{Cluster, Session};
use annulus_operator::clusters::reconcile;
use annulus_operator::context::{Context, Defaults};
use annulus_operator::kubernetes::caches::Caches;
use annulus_operator::security;
use annulus_operator::stores::Stores;
use annulus_operator::text::chain;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::{Recorder, Reporter};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::stores::RequestQueue;

const ROUND_LIMIT: Duration = Duration::from_secs(120);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LAST_RETRY: Duration = Duration::from_secs(60);

/// The watch caches and the log, shared between operator processes and the test.
pub struct Watches {
    caches: Mutex<Caches>,
    changed: Notify,
    /// Messages that are not in the trace yet.
    log: Mutex<Vec<String>>,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Watches {
    /// Creates the watches with their initial caches.
    pub fn new(caches: Caches) -> Self {
        Self { caches: Mutex::new(caches), changed: Notify::new(), log: Mutex::default() }
    }

    /// Replaces the caches, and wakes the operators if `has_changed` is set.
    pub fn publish(&self, caches: Caches, has_changed: bool) {
        *lock(&self.caches) = caches;
        if has_changed {
            self.changed.notify_waiters();
        }
    }

    /// Returns and clears the pending log messages.
    pub fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.log))
    }
}

/// Pauses a task while closed.
#[derive(Default)]
struct PauseGate(Mutex<(bool, Option<Waker>)>);

impl PauseGate {
    fn set_closed(&self, closed: bool) {
        let mut gate = lock(&self.0);
        gate.0 = closed;
        if !closed && let Some(waker) = gate.1.take() {
            waker.wake();
        }
    }

    fn stops(&self, context: &Polled<'_>) -> bool {
        let mut gate = lock(&self.0);
        if gate.0 {
            gate.1 = Some(context.waker().clone());
        }
        gate.0
    }
}

/// A running operator.
pub struct Process {
    /// The connection to the API server.
    pub session: Session,
    /// The generation of its lease.
    pub fence: u64,
    gate: Arc<PauseGate>,
    task: JoinHandle<()>,
}

impl Process {
    /// Starts an operator with this lease generation.
    pub fn start(cluster: &Cluster, queue: &Arc<RequestQueue>, watches: &Arc<Watches>, fence: u64) -> Self {
        let session = cluster.session();
        let gate = Arc::new(PauseGate::default());
        let client = session.client();
        let clock = cluster.clone();
        let now = move || Timestamp::from_second(clock.now_seconds()).expect("a time");
        let context = Context {
            recorder: Recorder::new(client.clone(), Reporter { controller: "annulus-operator".into(), instance: None }),
            client,
            caches: lock(&watches.caches).clone(),
            stores: Arc::clone(queue) as Arc<dyn Stores>,
            defaults: Defaults {
                node_image: "annulus/node:1".to_owned(),
                operator_namespace: "annulus-system".to_owned(),
                isolates_members: true,
                omits_user: false,
                clock: Arc::new(now),
            },
            fence,
            metrics: Arc::default(),
        };
        let (watches, stops) = (Arc::clone(watches), Arc::clone(&gate));
        let task = tokio::spawn(async move {
            let mut work = pin!(operate(context, &watches));
            poll_fn(|polled| if stops.stops(polled) { Poll::Pending } else { work.as_mut().poll(polled) }).await;
        });
        Self { session, fence, gate, task }
    }

    /// Kills the process immediately.
    pub fn kill(&self) {
        self.session.cut();
        self.task.abort();
    }

    /// Pauses or resumes the process.
    pub fn pause(&self, is_paused: bool) {
        self.gate.set_closed(is_paused);
    }

    /// Whether the process has exited.
    pub fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Whether the process panicked. Call this only after it has exited.
    pub async fn has_panicked(self) -> bool {
        self.task.await.is_err_and(|error| error.is_panic())
    }
}

/// Reconciles until the store rejects this operator's fence.
async fn operate(mut context: Context, watches: &Watches) {
    let security = security::State::default();
    let mut failures = 0;
    loop {
        context.caches = lock(&watches.caches).clone();
        let Some(resource) = context.caches.clusters.state().first().cloned() else {
            sleep(FIRST_RETRY).await;
            continue;
        };
        match timeout(ROUND_LIMIT, reconcile(&context, &security, &resource)).await {
            Ok(Ok(round)) => {
                failures = 0;
                // A watch event triggers the next round after a short delay.
                if timeout(round.again, watches.changed.notified()).await.is_ok() {
                    sleep(Duration::from_millis(50)).await;
                }
                continue;
            }
            Ok(Err(error)) => {
                lock(&watches.log).push(format!("the round under fence {} failed: {}", context.fence, chain(&error)));
                if error.is_fenced() {
                    return;
                }
            }
            Err(_) => lock(&watches.log).push("the round timed out".to_owned()),
        }
        failures = (failures + 1).min(8);
        sleep(FIRST_RETRY.saturating_mul(1 << (failures - 1)).min(LAST_RETRY)).await;
    }
}
