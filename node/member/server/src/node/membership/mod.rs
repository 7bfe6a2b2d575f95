//! Joins a store, and follows its map. [`annulus_core::membership`] makes the decisions.
//!
//! ```text
//!   no map ──first map of an operator or of a peer──▶ map file ─▶ replicas durable ─▶ cluster in the identity ─▶ member
//!          ──a later map that names this member─────▶ map file ─▶ cluster in the identity ─▶ blank replicas ─────▶ member
//!
//!   member ──newer map (own map group, peer)──▶ map file ─▶ routers and links see it, lanes adopt it
//!              └─ this member leads the map group: to all members
//! ```
//!
//! Each step of joining is idempotent. After a crash between two steps, the member has no cluster yet. It accepts the
//! same map again, but no other first map, because its replicas may have been created from that one.
//!
//! # Invariants
//!
//! No member follows a map that is not on its disk, or that is older than its own. A member that restarted with an
//! older map would drop the replicas that it has received since.

mod readiness;
mod recovery;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use annulus_core::frame::{Advertised, FrameWriter, Item};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::map::Map;
use annulus_core::membership::{self, EvictionProgress, JoinRejection, Received, Unsettled};
use annulus_core::recovery::{Phase, Rejection};
use annulus_storage::{Disk, IdentityFile};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::disk_space::disk_space;
use super::faults;
use super::polled::Polled;
use crate::causes::with_causes;
use crate::config::Config;
use crate::map_file;
use crate::router::{BootstrapError, DiskSpace, NodeStatus};
use crate::runtime::{Clock, IS_CLONE, LaneGauges, LaneHandle, LaneInput, Links, RecoveryStep, Shared};

/// Retry interval when the inbox of a lane is full.
const BUSY_PAUSE: Duration = Duration::from_millis(5);
/// Interval at which an eviction counts the remaining leaderships.
const EVICTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Manages this member's place in its store: bootstrap, new maps, eviction and readiness.
#[derive(Clone)]
pub struct Membership {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    identity: Arc<IdentityFile>,
    info: MemberInfo,
    shared: Arc<Shared>,
    links: Links,
    lanes: Vec<LaneHandle>,
    /// Held while the map or the phase of a recovery changes.
    changing: Mutex<()>,
    /// True once this member has a map.
    joined: watch::Sender<bool>,
    stopping: AtomicBool,
    /// Number of the current eviction, or 0. It keeps the timer of one eviction from ending a later one.
    eviction: AtomicU64,
    evictions: AtomicU64,
}

/// The configured properties of this member.
#[derive(Debug, Clone)]
pub(super) struct MemberInfo {
    name: String,
    /// If empty, the zone in the map applies.
    zone: String,
    weight: u32,
    client_address: String,
    peer_address: String,
    admin_address: String,
    disk: Polled<Option<DiskSpace>>,
}

impl MemberInfo {
    /// Returns the configured zone, or else the zone in the map. A pod can't know its zone before it is scheduled, so
    /// the operator sets it in the map.
    fn zone(&self, map: Option<&Map>, member: MemberId) -> String {
        let in_map = map.filter(|_| self.zone.is_empty()).and_then(|map| map.member(member));
        in_map.map_or_else(|| self.zone.clone(), |in_map| in_map.zone.clone())
    }

    /// Returns the labels of the `member` metric.
    pub(super) fn labels(&self, map: Option<&Map>, member: MemberId) -> [(&'static str, String); 4] {
        [
            ("member", member.to_string()),
            ("name", self.name.clone()),
            ("zone", self.zone(map, member)),
            ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ]
    }

    /// The addresses that this member advertises.
    pub(super) fn advertised(&self) -> Advertised {
        Advertised {
            client_address: self.client_address.clone(),
            peer_address: self.peer_address.clone(),
            admin_address: self.admin_address.clone(),
        }
    }

    /// Returns the last measured disk space of the volume.
    pub(super) fn disk(&self) -> Option<DiskSpace> {
        self.disk.get()
    }

    /// Reads the configuration, and starts to measure the disk space.
    pub(super) fn start(config: &Config) -> Self {
        let data = config.data.clone();
        Self {
            name: config.name.clone(),
            zone: config.zone.clone(),
            weight: u32::try_from(config.weight.get()).expect("the configuration bounds it"),
            client_address: config.client_advertise.to_string(),
            peer_address: config.peer_advertise.to_string(),
            admin_address: config.admin_advertise.to_string(),
            disk: Polled::start(move || disk_space(&data)),
        }
    }
}

impl Membership {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        identity: Arc<IdentityFile>,
        info: MemberInfo,
        shared: Arc<Shared>,
        links: Links,
        lanes: Vec<LaneHandle>,
    ) -> Self {
        let joined = watch::Sender::new(shared.map().is_some());
        let inner = Inner {
            disk,
            identity,
            info,
            shared,
            links,
            lanes,
            changing: Mutex::new(()),
            joined,
            stopping: AtomicBool::new(false),
            eviction: AtomicU64::new(0),
            evictions: AtomicU64::new(0),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Waits until this member has a map.
    pub(super) async fn joined(&self) {
        // The sender lives as long as this does.
        let _ = self.inner.joined.subscribe().wait_for(|joined| *joined).await;
    }

    /// Processes maps from peers and from the local map group. Skips to the newest one if several are queued.
    pub(super) async fn receive_maps(self, mut maps: mpsc::Receiver<Arc<Map>>) {
        while let Some(mut map) = maps.recv().await {
            while let Ok(next) = maps.try_recv() {
                if membership::replaces(&next, &map, self.inner.shared.map().as_deref()) {
                    map = next;
                }
            }
            match Received::of(&map, self.inner.shared.map().as_deref()) {
                Received::OtherCluster { ours } => {
                    tracing::warn!(%ours, theirs = %map.cluster, "ignoring a map of another cluster");
                }
                Received::NotNewer => {}
                Received::Newer => self.follow(map).await,
                Received::First => {
                    let epoch = map.epoch;
                    if let Err(error) = self.join(map).await {
                        tracing::warn!(%error, epoch, "rejected the map of a peer");
                    }
                }
            }
        }
    }

    /// Follows a newer map.
    async fn follow(&self, map: Arc<Map>) {
        let inner = &*self.inner;
        let _guard = inner.changing.lock().await;
        let Some(known) = inner.shared.map().filter(|known| known.epoch < map.epoch) else { return };
        if !self.may_follow(&known, &map).await {
            return;
        }
        self.broadcast(&known, &map);
        if let Err(error) = self.write(&map).await {
            tracing::error!(
                error,
                epoch = map.epoch,
                "the newest map can't be written to disk; it takes effect only after it is written"
            );
            return;
        }
        inner.shared.set_map(Arc::clone(&map));
        for lane in &inner.lanes {
            adopt(lane, &map).await;
        }
        let me = inner.shared.member;
        if known.member(me).is_some() && map.member(me).is_none() {
            tracing::warn!(epoch = map.epoch, "this member was removed from its store");
        }
        if map.member(me).is_some_and(|now| known.member(me).is_none_or(|before| before.zone != now.zone)) {
            self.log_zone(&map);
        }
        if map.level > known.level {
            tracing::info!(
                level = map.level,
                "the format level has risen; members can no longer run releases that do not support it"
            );
        }
        tracing::debug!(epoch = map.epoch, moves = map.moves.len(), "map");
    }

    async fn write(&self, map: &Arc<Map>) -> Result<(), String> {
        let (disk, map) = (Arc::clone(&self.inner.disk), Arc::clone(map));
        let written = tokio::task::spawn_blocking(move || map_file::write(&*disk, &map)).await;
        written.map_err(|error| error.to_string())?.map_err(|error| with_causes(&error))
    }

    /// If this member leads the map group, sends a new map to all members, including those that it removes.
    fn broadcast(&self, known: &Map, map: &Map) {
        let inner = &*self.inner;
        let recipients = membership::recipients(inner.shared.member, inner.shared.leader(GroupId::MAP), known, map);
        if recipients.is_empty() {
            return;
        }
        let mut frame = FrameWriter::default();
        frame.push(&Item::Map(map.encode()));
        let frame = frame.finish();
        for member in recipients {
            // A member that misses the map gets it after its next report, or when its link reconnects.
            let _ = inner.links.send(member, frame.clone());
        }
    }

    /// Accepts this member's first map from a peer. The store can be new or existing.
    async fn join(&self, map: Arc<Map>) -> Result<(), BootstrapError> {
        if map.epoch == 1 {
            return self.create_store((*map).clone()).await;
        }
        let inner = &*self.inner;
        let _guard = inner.changing.lock().await;
        let failed = |error: &dyn std::error::Error| BootstrapError::Unreachable { reason: with_causes(error) };
        self.check_first(&map)?;
        map_file::write(&*inner.disk, &map).map_err(|error| failed(&error))?;
        inner.identity.set_cluster(map.cluster).map_err(|error| failed(&error))?;
        for lane in &inner.lanes {
            adopt(lane, &map).await;
        }
        self.complete_join(map);
        Ok(())
    }

    /// Checks that a first map contains this member, and does not conflict with the map of an interrupted join.
    fn check_first(&self, map: &Map) -> Result<(), BootstrapError> {
        let inner = &*self.inner;
        let stored = map_file::read(&*inner.disk);
        membership::check_first(inner.shared.member, map, stored.as_ref().ok().and_then(Option::as_ref))?;
        stored.map(drop).map_err(|error| BootstrapError::Unreachable { reason: with_causes(&error) })
    }

    /// Creates the store with `map` as its first map. Succeeds if that was already done.
    pub async fn bootstrap(&self, map: Map) -> Result<(), BootstrapError> {
        let (configured, member) = (&self.inner.info.zone, self.inner.shared.member);
        let asked = map.member(member).map(|in_map| &in_map.zone);
        match asked.filter(|asked| !configured.is_empty() && *asked != configured) {
            Some(asked) => {
                Err(BootstrapError::OtherZone { member, configured: configured.clone(), asked: asked.clone() })
            }
            None => self.create_store(map).await,
        }
    }

    async fn create_store(&self, map: Map) -> Result<(), BootstrapError> {
        let inner = &*self.inner;
        let _guard = inner.changing.lock().await;
        if let Some(ours) = inner.shared.map() {
            return Ok(membership::check_repeated_bootstrap(&map, &ours)?);
        }
        self.check_first(&map)?;
        let failed = |error: &dyn std::error::Error| BootstrapError::Unreachable { reason: with_causes(error) };
        map_file::write(&*inner.disk, &map).map_err(|error| failed(&error))?;
        let map = Arc::new(map);
        for lane in &inner.lanes {
            create_replicas(lane, &map).await?;
        }
        inner.identity.set_cluster(map.cluster).map_err(|error| failed(&error))?;
        self.complete_join(map);
        Ok(())
    }

    fn complete_join(&self, map: Arc<Map>) {
        tracing::info!(cluster = %map.cluster, epoch = map.epoch, members = map.members.len(), "joined");
        self.log_zone(&map);
        self.inner.shared.set_map(map);
        self.inner.joined.send_replace(true);
    }

    /// Logs the zone that the map assigns to this member.
    fn log_zone(&self, map: &Map) {
        let (configured, member) = (&self.inner.info.zone, self.inner.shared.member);
        let Some(in_map) = map.member(member) else { return };
        if configured.is_empty() || *configured == in_map.zone {
            tracing::info!(zone = in_map.zone, epoch = map.epoch, "this member's zone");
        } else {
            tracing::warn!(
                configured,
                zone = in_map.zone,
                "this member's configured zone differs from its zone in the map; replicas are placed by the \
                 zone in the map"
            );
        }
    }

    /// Subscribes to new maps.
    pub(super) fn map_changes(&self) -> watch::Receiver<Option<Arc<Map>>> {
        self.inner.shared.map_changes()
    }

    /// Marks this member as not ready, because it is stopping.
    pub(super) fn stop(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
    }

    /// Transfers this member's leaderships, and declines new ones for `duration`. Waits until all are transferred or
    /// progress stalls, and returns the number that remain.
    pub async fn evict(&self, duration: Duration) -> usize {
        let inner = &*self.inner;
        let number = inner.evictions.fetch_add(1, Ordering::Relaxed) + 1;
        inner.eviction.store(number, Ordering::Relaxed);
        self.set_evicted(true).await;
        let this = self.clone();
        tokio::task::spawn_local(async move {
            sleep(duration).await;
            if this.inner.eviction.load(Ordering::Relaxed) == number {
                this.end_eviction();
            }
        });
        let (began, mut progress) = (Instant::now(), EvictionProgress::default());
        loop {
            let left = self.leader_count();
            if progress.update(began.elapsed(), left) {
                return left;
            }
            sleep(EVICTION_POLL_INTERVAL).await;
        }
    }

    /// Ends an eviction, so that this member may lead again.
    pub fn end_eviction(&self) {
        if self.inner.eviction.swap(0, Ordering::Relaxed) != 0 && !self.inner.stopping.load(Ordering::Relaxed) {
            let this = self.clone();
            tokio::task::spawn_local(async move { this.set_evicted(false).await });
        }
    }

    async fn set_evicted(&self, evicted: bool) {
        for lane in &self.inner.lanes {
            while lane.send(LaneInput::Evict(evicted)).is_err() {
                sleep(BUSY_PAUSE).await;
            }
        }
    }

    fn leader_count(&self) -> usize {
        self.inner.shared.gauges.iter().map(|gauges| gauges.leaders.load(Ordering::Relaxed)).sum()
    }

    /// Returns the current status of this member. It does not wait for the disk.
    pub fn status(&self, shared: &Shared, links: &Links, clock: &Clock) -> NodeStatus {
        let inner = &*self.inner;
        let (map, now) = (shared.map(), clock.now());
        let sum = |of: fn(&LaneGauges) -> &AtomicUsize| {
            shared.gauges.iter().map(|gauges| of(gauges).load(Ordering::Relaxed)).sum::<usize>()
        };
        let voters = shared.voters(now);
        let unsettled = Unsettled::of(shared.member, map.as_deref(), voters);
        let unsettled = unsettled.map(|reason| readiness::describe(reason, links, map.as_deref()));
        let (phase, is_stopping) = (shared.phase(), inner.stopping.load(Ordering::Relaxed));
        let can_serve = shared.can_serve(now) && !is_stopping;
        let fault = shared.health.monitor().obstacle(now).map(|fault| faults::describe("this member", fault));
        let mut not_ready: Vec<String> = readiness::phase_obstacle(phase).or(fault).or(unsettled).into_iter().collect();
        not_ready.extend(shared.is_clone().then(|| IS_CLONE.to_owned()));
        if is_stopping {
            not_ready.push("this member is stopping".to_owned());
        }
        let info = inner.info.clone();
        NodeStatus {
            id: shared.member,
            name: info.name.clone(),
            zone: info.zone(map.as_deref(), shared.member),
            disk: info.disk(),
            weight: info.weight,
            client_address: info.client_address,
            peer_address: info.peer_address,
            admin_address: info.admin_address,
            cluster: map.as_ref().map(|map| map.cluster),
            epoch: map.as_ref().map_or(0, |map| map.epoch),
            not_ready,
            can_serve,
            is_given_up: phase == Phase::GivenUp,
            lanes: shared.lanes,
            replicas: voters.all,
            moves_in: sum(|gauges| &gauges.moves_in),
            leaders: sum(|gauges| &gauges.leaders),
            evicted: inner.eviction.load(Ordering::Relaxed) != 0,
            uptime: clock.uptime(),
        }
    }

    /// Whether this member may follow a newer map. Stops it permanently if the store was recovered without it.
    async fn may_follow(&self, known: &Map, received: &Map) -> bool {
        let shared = &self.inner.shared;
        let phase = shared.phase().after_map(shared.member, known, received);
        if phase != shared.phase() {
            tracing::error!(epoch = received.epoch, "{}", Rejection::GivenUp);
            // The lanes stop first, because they must not serve even if the disk is full.
            shared.set_phase(phase);
            if let Err(error) = self.step_lanes(RecoveryStep::Pause).await.and(self.store_phase(phase).await) {
                tracing::error!(error, "the volume can't be marked as removed by a recovery");
            }
        }
        phase == Phase::Normal
    }

    async fn store_phase(&self, phase: Phase) -> Result<(), String> {
        let disk = Arc::clone(&self.inner.disk);
        let written = tokio::task::spawn_blocking(move || map_file::write_phase(&*disk, phase)).await;
        written.map_err(|error| error.to_string())?.map_err(|error| with_causes(&error))?;
        self.inner.shared.set_phase(phase);
        Ok(())
    }

    /// Ends the writes of all lanes, and waits until their WALs are marked as durable.
    pub(super) async fn close_lanes(&self) {
        // A lane that does not respond has failed, and has logged the reason.
        let _ = self.query_lanes(LaneInput::Close).await;
    }

    async fn step_lanes(&self, step: RecoveryStep) -> Result<(), String> {
        self.query_lanes(|done| LaneInput::Recovery(step.clone(), done)).await.map(drop)
    }

    async fn query_lanes<T>(&self, input: impl Fn(oneshot::Sender<T>) -> LaneInput) -> Result<Vec<T>, String> {
        let mut replies = Vec::new();
        for lane in &self.inner.lanes {
            replies.push(loop {
                let (sender, reply) = oneshot::channel();
                match lane.send(input(sender)) {
                    Ok(()) => break reply,
                    Err(_) => sleep(BUSY_PAUSE).await,
                }
            });
        }
        futures_util::future::try_join_all(replies).await.map_err(|_| "this member is stopping".to_owned())
    }
}

impl From<JoinRejection> for BootstrapError {
    fn from(rejection: JoinRejection) -> Self {
        match rejection {
            JoinRejection::NotAMember(member) => Self::NotAMember { member },
            JoinRejection::Conflict { ours, theirs } => Self::Conflict { ours, theirs },
        }
    }
}

/// Sends a map to a lane, and retries while its inbox is full. A failed lane exits the process, so this can't loop
/// forever.
async fn adopt(lane: &LaneHandle, map: &Arc<Map>) {
    while lane.send(LaneInput::Adopt(Arc::clone(map))).is_err() {
        sleep(BUSY_PAUSE).await;
    }
}

/// Creates the initial replicas of a lane, and waits until they are durable.
async fn create_replicas(lane: &LaneHandle, map: &Arc<Map>) -> Result<(), BootstrapError> {
    let (done, durable) = oneshot::channel();
    let busy = || BootstrapError::Unreachable { reason: "a lane is too busy to create its replicas".to_owned() };
    lane.send(LaneInput::Bootstrap(Arc::clone(map), done)).map_err(|_| busy())?;
    durable.await.map_err(|_| busy())
}
