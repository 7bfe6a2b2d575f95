//! Holds locks for the application. Connects the keeper's state machine to the store, the clock and the disk.
//!
//! ```text
//!  acquire, renew_one, release ─▶ store ─▶ keeper ─┬─▶ renew: one request per leader for all due locks
//!                 token, for Annulus-Lock ◀────────┤
//!                                                  └─▶ save: writes the state file before the response
//! ```
//!
//! A client can also renew a lock itself (`"renewal": "client"`), or bind it to its connection (`bound`).
//!
//! The keeper's mutex is never held while waiting.

mod bound;
pub(super) mod handlers;
mod keeper;
pub(super) mod renewing;
mod saved;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_api::route::Route;
use annulus_clock::BootInstant;
use annulus_types::id::ClusterId;
use annulus_types::lock::Name;
use http::{HeaderMap, Method};
use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::metrics::Metrics;
use super::problem::{Kind, Problem};
use crate::client::Client;
use crate::directory::Target;
use crate::fence::require_store;
use crate::lock::path;
use crate::transport::Message;
use crate::verdict::Safety;
pub(super) use keeper::LockSnapshot;
use keeper::{Grant, Keeper, LockState, Loss};

/// Maximum time that a response waits for the state file to be written.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a failed write of the state file.
const SAVE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Delay after a failed fetch of the ring.
const RING_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of simultaneous losses that are logged individually.
const MAX_LOGGED_LOSSES: usize = 10;
/// Maximum number of concurrent releases at shutdown.
const MAX_CONCURRENT_RELEASES: usize = 64;

/// The reason for the loss of all locks.
pub(super) const REPLACED: &str = "the store that granted it was replaced by another store";

/// The locks of one sidecar.
#[derive(Debug)]
pub(super) struct Locks {
    client: Client,
    owner: String,
    keeper: Mutex<Keeper>,
    /// Wakes the renewal task after the schedule has changed.
    reschedule: Notify,
    /// Wakes requests that wait for the confirmation of a restored lock.
    changed: watch::Sender<()>,
    file: Option<PathBuf>,
    /// Wakes the task that writes the state file.
    unsaved: Notify,
    /// The version of the keeper that the file has.
    saved: watch::Sender<u64>,
    /// The version that was written last. Locked while the file is written.
    written: Arc<Mutex<u64>>,
    metrics: Arc<Metrics>,
    /// The cluster id in the state file of the previous process.
    restored_cluster: Option<ClusterId>,
    /// The store that has granted the keeper's locks, or has taken over from that one. Locked after the keeper.
    store: Mutex<Option<ClusterId>>,
}

impl Locks {
    /// Creates the set of locks, restoring those in the state file if it exists.
    pub(super) fn new(client: Client, owner: String, file: Option<PathBuf>, metrics: Arc<Metrics>) -> Arc<Self> {
        let mut keeper = Keeper::default();
        let now = BootInstant::now();
        let restored = file.as_deref().and_then(saved::read);
        let restored_cluster = restored.as_ref().map(|restored| restored.cluster);
        for grant in restored.into_iter().flat_map(|restored| restored.grants) {
            keeper.restore(now, grant);
        }
        if keeper.count() > 0 {
            tracing::info!(locks = keeper.count(), "renewing the locks of the previous process");
        }
        let saved = watch::Sender::new(keeper.version());
        let (reschedule, unsaved, changed) = (Notify::new(), Notify::new(), watch::Sender::new(()));
        Arc::new(Self {
            client,
            owner,
            keeper: Mutex::new(keeper),
            reschedule,
            changed,
            file,
            unsaved,
            saved,
            metrics,
            restored_cluster,
            written: Arc::default(),
            store: Mutex::default(),
        })
    }

    /// Returns the default owner, for requests that specify none.
    pub(super) fn owner(&self) -> &str {
        &self.owner
    }

    /// Runs a closure on the keeper, then logs new losses and signals changes.
    fn with<T>(&self, action: impl FnOnce(&mut Keeper, BootInstant) -> T) -> T {
        let mut keeper = self.keeper.lock().unwrap_or_else(PoisonError::into_inner);
        let (version, losses) = (keeper.version(), keeper.losses());
        if let Some(table) = self.client.directory().current() {
            match self.store.lock().unwrap_or_else(PoisonError::into_inner).replace(table.ring.cluster) {
                // The next renewals show whether the locks have moved. The state file must name the new store.
                Some(old) if table.succeeds(old) => keeper.mark_changed(),
                Some(old) if old != table.ring.cluster => keeper.lose_all(BootInstant::now(), REPLACED),
                _ => {}
            }
        }
        let result = action(&mut keeper, BootInstant::now());
        let (has_changed, lost) = (keeper.version() != version, keeper.losses() - losses);
        let lost = usize::try_from(lost).unwrap_or(usize::MAX);
        let recent = keeper.newest_losses(lost.min(MAX_LOGGED_LOSSES));
        drop(keeper);
        log_losses(&recent, lost);
        if has_changed {
            self.unsaved.notify_one();
            self.changed.send_replace(());
        }
        result
    }

    /// Returns the store in which the tokens that were last read from the keeper are valid, if the client can change its store.
    pub(super) fn store(&self) -> Option<ClusterId> {
        self.client.directory().changeable_store()?;
        *self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self) -> usize {
        self.with(|keeper, _| keeper.count())
    }

    /// Returns the total number of lost locks.
    pub(super) fn losses(&self) -> u64 {
        self.with(|keeper, _| keeper.losses())
    }

    /// Returns all locks, sorted by name.
    pub(super) fn snapshot(&self) -> Vec<LockSnapshot> {
        self.with(Keeper::snapshot)
    }

    /// Records a grant, then waits a limited time for the state file to be written.
    async fn granted(&self, grant: Grant, ends: BootInstant) {
        self.with(|keeper, now| keeper.granted(now, grant, ends));
        self.reschedule.notify_one();
        self.wait_saved().await;
    }

    /// Records that the store rejected a token.
    pub(super) fn refused(&self, name: &Name, token: u64, why: &str) {
        self.with(|keeper, now| keeper.refused(now, name, token, why));
    }

    /// Returns the token of a held lock. Waits up to `time` for the store to confirm a restored lock.
    pub(super) async fn token(&self, name: &Name, time: Duration) -> Result<u64, Problem> {
        let mut changes = self.changed.subscribe();
        let known = async {
            loop {
                match self.with(|keeper, now| keeper.state(now, name)) {
                    // Cannot fail, because `self` owns the sender.
                    LockState::Unsure => drop(changes.changed().await),
                    state => return state,
                }
            }
        };
        match timeout(time, known).await.unwrap_or(LockState::Unsure) {
            LockState::Held(token) => self.check_pod_owns(name, token),
            LockState::Lost(loss) => Err(lost(name, &loss)),
            LockState::NotHeld => {
                let detail = "this sidecar does not hold the lock in `Annulus-Lock`: the lock was not acquired through it, \
                 or was released; nothing was changed";
                Err(Problem::new(Kind::LockNotHeld, detail).with_bytes("lock", name.bytes()))
            }
            LockState::Unsure => {
                let detail = "the sidecar has restarted, and the store has not yet confirmed that the lock in `Annulus-Lock` \
                 is still held; nothing was changed";
                Err(Problem::temporary(Kind::NotReady, detail).with_bytes("lock", name.bytes()))
            }
        }
    }

    /// `Annulus-Lock` does not identify the writing process, so it is valid only for locks that the whole pod owns.
    fn check_pod_owns(&self, name: &Name, token: u64) -> Result<u64, Problem> {
        let owner = self.with(|keeper, _| keeper.owner(name, token).map(str::to_owned));
        match owner.filter(|owner| *owner != self.owner) {
            None => Ok(token),
            Some(owner) => {
                let detail = format!(
                    "the lock in `Annulus-Lock` is held by the owner `{owner}`, not by the whole pod; send its \
                     token in `Annulus-Fence` instead; nothing was changed"
                );
                Err(Problem::new(Kind::LockNotHeld, detail).with_bytes("lock", name.bytes()).with("owner", owner))
            }
        }
    }

    /// Returns whether this token holds the lock in shared mode.
    pub(super) fn is_shared(&self, name: &Name, token: u64) -> bool {
        self.with(|keeper, _| keeper.is_shared(name, token))
    }

    /// Marks all locks as lost, because their store no longer exists.
    pub(super) fn lose_all(&self, why: &str) {
        self.with(|keeper, now| keeper.lose_all(now, why));
    }

    /// Drops restored locks that belong to a different store, even if their tokens are valid in this one.
    async fn check_restored_cluster(&self) {
        let Some(saved) = self.restored_cluster else { return };
        loop {
            match self.client.ring().await {
                Ok(ring) if ring.cluster == saved => return,
                Ok(ring) => {
                    let why = format!("it was acquired in store {saved}, which was replaced by store {}", ring.cluster);
                    return self.lose_all(&why);
                }
                Err(_) => sleep(RING_RETRY_DELAY).await,
            }
        }
    }

    /// Builds the error response for a lock that was just lost.
    pub(super) fn lost_problem(&self, name: &Name, token: u64, why: &str) -> Problem {
        match self.with(|keeper, now| keeper.state(now, name)) {
            LockState::Lost(loss) => lost(name, &loss),
            _ => lost(name, &Loss { token, since: BootInstant::now(), why: why.to_owned() }),
        }
    }

    /// Releases all locks. Failures are only logged.
    pub(super) async fn release_all(self: &Arc<Self>) {
        let (mut releases, held, store) = (JoinSet::new(), self.snapshot(), self.store());
        for LockSnapshot { grant: Grant { name, token, .. }, .. } in held {
            if releases.len() >= MAX_CONCURRENT_RELEASES {
                releases.join_next().await;
            }
            let locks = Arc::clone(self);
            releases.spawn(async move {
                locks.with(|keeper, _| keeper.set_releasing(&name, token, true));
                let (method, mut headers) = (Method::DELETE, HeaderMap::new());
                require_store(&mut headers, store);
                let Ok(path) = path(Route::Lock, &name, &format!("?token={token}")) else { return };
                let message = Message { method, path, headers, body: bytes::Bytes::new() };
                match locks.client.run(Target::Leader(name.bytes()), message, Safety::Idempotent, None).await {
                    // A lock that is no longer held counts as released.
                    Ok(reply) if reply.status.is_success() || reply.status.is_client_error() && !reply.is_denied() => {
                        locks.with(|keeper, _| keeper.released(&name, token));
                    }
                    Ok(reply) => tracing::warn!(status = reply.status.as_u16(), "failed to release a lock"),
                    Err(error) => tracing::warn!(%error, "failed to release a lock"),
                }
            });
        }
        while releases.join_next().await.is_some() {}
    }
}

/// Rewrites the file after every change, until the future is dropped.
pub(super) async fn save(locks: Arc<Locks>) {
    if locks.file.is_none() {
        return;
    }
    loop {
        locks.unsaved.notified().await;
        while let Err(error) = locks.save_once().await {
            tracing::error!(%error, "cannot write the state file; a crash would lose the newest locks");
            sleep(SAVE_RETRY_DELAY).await;
        }
    }
}

impl Locks {
    async fn save_once(&self) -> io::Result<()> {
        let Some(path) = self.file.clone() else { return Ok(()) };
        // If no store is known, there are no locks.
        let known = self.client.directory().current().map(|table| table.ring.cluster);
        let Some(cluster) = known.or(self.restored_cluster) else { return Ok(()) };
        let (version, snapshot) = self.with(|keeper, now| {
            let snapshot = keeper.snapshot(now);
            (keeper.version(), snapshot)
        });
        let grants: Vec<_> = snapshot.into_iter().map(|snapshot| snapshot.grant).collect();
        let written = Arc::clone(&self.written);
        let writing =
            spawn_blocking(move || saved::write_newest(&written, version, || saved::write(&path, cluster, &grants)));
        writing.await.map_err(io::Error::other)??;
        self.saved.send_if_modified(|saved| {
            let is_newer = version > *saved;
            *saved = version.max(*saved);
            is_newer
        });
        Ok(())
    }

    /// Writes the file a final time at shutdown.
    pub(super) async fn save_now(&self) {
        if let Err(error) = self.save_once().await {
            tracing::error!(%error, "cannot write the state file");
        }
    }

    /// Waits until the file is up to date. The wait is limited, so that a hanging disk does not cost a client its lock.
    async fn wait_saved(&self) {
        if self.file.is_none() {
            return;
        }
        let version = self.with(|keeper, _| keeper.version());
        let mut saved = self.saved.subscribe();
        if timeout(SAVE_TIMEOUT, saved.wait_for(|saved| *saved >= version)).await.is_err() {
            tracing::error!("writing the state file timed out; a crash would lose the newest locks");
        }
    }
}

/// Logs each of the `recent` losses, and the number of the others. `lost` is the total.
fn log_losses(recent: &[(Name, Loss)], lost: usize) {
    for (name, Loss { token, why, .. }) in recent {
        let lock = String::from_utf8_lossy(name.bytes());
        tracing::warn!(lock = %lock.escape_debug(), token, why, "lost a lock that was held for the application");
    }
    if lost > recent.len() {
        tracing::warn!(locks = lost - recent.len(), "lost more locks that were held for the application");
    }
}

/// Builds the `lock-lost` problem.
fn lost(name: &Name, loss: &Loss) -> Problem {
    let ago = loss.since.elapsed();
    let why = loss.why.trim_end_matches("; nothing was changed");
    let detail =
        format!("the lock was lost {:.1} s ago: {why}; nothing was changed; acquire it again", ago.as_secs_f64());
    Problem::new(Kind::LockLost, detail)
        .with_bytes("lock", name.bytes())
        .with("token", loss.token)
        .with("lost_ms_ago", u64::try_from(ago.as_millis()).unwrap_or(u64::MAX))
        .with("why", loss.why.as_str())
}
