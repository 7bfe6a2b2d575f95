//! The health of all members, as the threads of this one share it. `node::monitor` keeps it up to date.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use annulus_core::health::{Monitor, Rank, Ranking};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::membership::Serving;
use prometheus_client::metrics::counter::Counter;

use super::disk_timer::DiskTimer;

/// The measurements of this member, and the conclusions from those of all members.
#[derive(Debug)]
pub struct StoreHealth {
    pub syncs: Arc<DiskTimer>,
    pub reads: Arc<DiskTimer>,
    /// Elections that this member has won.
    pub elections: Counter,
    /// Whether this member has served, and now can't.
    pub sheds_clients: AtomicBool,
    monitor: Mutex<Monitor>,
    serving: Mutex<Serving>,
    /// A copy of the monitor's ranking. While all members are healthy, a request needs no lock for it.
    ranking: RwLock<Arc<Ranking>>,
    has_faults: AtomicBool,
}

impl StoreHealth {
    pub(super) fn new(member: MemberId) -> Self {
        let (syncs, reads, elections, sheds_clients, serving, ranking, has_faults) = Default::default();
        let monitor = Mutex::new(Monitor::new(member));
        Self { syncs, reads, elections, sheds_clients, monitor, serving, ranking, has_faults }
    }

    /// Locks the monitor.
    pub fn monitor(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the record of whether this member has caught up.
    pub fn serving(&self) -> MutexGuard<'_, Serving> {
        self.serving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the ranks of all members.
    pub fn ranking(&self) -> Arc<Ranking> {
        Arc::clone(&self.ranking.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Publishes the ranks of all members.
    pub fn set_ranking(&self, ranking: &Arc<Ranking>) {
        *self.ranking.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(ranking);
        self.has_faults.store(**ranking != Ranking::default(), Ordering::Relaxed);
    }

    /// Returns [`Ranking::write_time`].
    pub fn write_time(&self) -> Duration {
        if self.has_faults.load(Ordering::Relaxed) { self.ranking().write_time } else { Duration::ZERO }
    }

    /// Returns the rank of one replica.
    pub fn rank(&self, member: MemberId, group: GroupId) -> Rank {
        if self.has_faults.load(Ordering::Relaxed) { self.ranking().of_replica(member, group) } else { Rank::Healthy }
    }
}
