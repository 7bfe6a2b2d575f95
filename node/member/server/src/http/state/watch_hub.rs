//! The state that the watches of all I/O threads share: their quotas, and the member's feed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_core::changes::{Filter, Position, Response};
use annulus_core::id::{MemberId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::watch::{Bookmark, Call, Feed, FeedLimits, LONG_ID_CHARACTERS, Watch};
use annulus_http::{Kind, Problem, Quota};
use futures_util::{StreamExt, stream};
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::limits::{Limits, ReplyMemory};
use crate::http::protocol::failure;
use crate::metrics::Metrics;
use crate::router::Router;
use crate::runtime::Clock;

/// Size of one batch of changes.
pub(crate) const BATCH_BYTES: u32 = 64 * 1024;
/// Number of leaders that are asked for their position at the same time.
const CONCURRENCY: usize = 128;

/// The watches of a member.
#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) open: Quota,
    /// HTTP/1 connections that serve a watch.
    pub(crate) connections: Quota,
    /// Memory for large events.
    pub(crate) memory: Quota,
    /// Memory for the responses to catch-ups and resets.
    pub(crate) replies: ReplyMemory,
    /// Memory for the recent events in the feeds of all keyspaces.
    pub(crate) keyspace_events: Quota,
    /// The feed, while there are watches and for a short time after.
    pub(crate) active: Mutex<Option<Arc<SharedFeed>>>,
    /// The positions of all partitions, and the time at which they were requested. Locked while they are read.
    positions: tokio::sync::Mutex<Option<(Instant, Vec<Position>)>>,
    /// The last bookmark for the id of a listing, and the time at which it was saved.
    pub(super) listing_bookmark: Mutex<Option<(Instant, Bookmark)>>,
}

/// A feed, and the means to wake its tasks.
#[derive(Debug)]
pub(crate) struct SharedFeed {
    state: Mutex<FeedState>,
    pub(crate) member: MemberId,
    pub(crate) clock: Clock,
    /// Becomes true when the feed can issue short ids.
    pub(crate) is_ready: watch::Sender<bool>,
    pub(crate) filter_changed: Notify,
    pub(crate) bookmark_due: Notify,
    /// Notified when the feed has created a bookmark for a long id.
    pub(crate) bookmark_created: Notify,
    /// Number of those bookmarks whose saving has ended.
    pub(crate) saved_bookmarks: watch::Sender<u64>,
}

/// The part of a [`SharedFeed`] behind its lock.
#[derive(Debug)]
pub(crate) struct FeedState {
    pub(crate) feed: Feed,
    /// By subscriber id.
    pub(crate) sleepers: Vec<Option<Sleeper>>,
    /// Partitions that no current replica has served for too long.
    pub(crate) stalled: Vec<PartitionId>,
}

/// The task of a watch.
#[derive(Debug)]
pub(crate) struct Sleeper {
    pub(crate) wake: Arc<Notify>,
    /// Time at which it must send an event.
    pub(crate) progress_at: Instant,
}

impl Hub {
    pub(crate) fn new(limits: &Limits, metrics: &Metrics) -> Self {
        let memory = 4 * limits.watches.recent_bytes;
        Self {
            open: Quota::new(limits.watches.max_open, metrics.watches.open.clone()),
            connections: Quota::new(limits.watches.max_connections, Gauge::default()),
            memory: Quota::new(memory, Gauge::default()),
            replies: ReplyMemory::new(limits.watches.recent_bytes),
            keyspace_events: Quota::new(limits.watches.recent_bytes, Gauge::default()),
            active: Mutex::default(),
            positions: tokio::sync::Mutex::default(),
            listing_bookmark: Mutex::default(),
        }
    }

    /// Reads the positions of a filter's partitions from their leaders. Watches that start together share the requests.
    pub(crate) async fn positions(
        &self,
        router: &impl Router,
        map: &Map,
        filter: &Filter,
        timeout: Duration,
    ) -> Result<Vec<Position>, Problem> {
        let asked_at = Instant::now();
        let deadline = asked_at + timeout;
        if let Some(partitions) = Watch::partitions_of(map, filter) {
            return read_positions(router, map, partitions, deadline).await;
        }
        let mut known = timeout_at(deadline, self.positions.lock()).await.map_err(|_| {
            Problem::temporary(Kind::TimedOut, "the leaders of some partitions did not respond before the timeout")
        })?;
        if let Some((_, positions)) = known.as_ref().filter(|(requested_at, _)| *requested_at > asked_at) {
            return Ok(positions.clone());
        }
        let requested_at = Instant::now();
        let positions = read_positions(router, map, (0..map.partitions()).map(PartitionId).collect(), deadline).await?;
        *known = Some((requested_at, positions.clone()));
        Ok(positions)
    }
}

async fn read_positions(
    router: &impl Router,
    map: &Map,
    partitions: Vec<PartitionId>,
    deadline: Instant,
) -> Result<Vec<Position>, Problem> {
    let mut positions = vec![Position::default(); map.partitions() as usize];
    let read = |partition| async move {
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        (partition, send(router, &Watch::position_call(partition), left).await)
    };
    let mut replies = stream::iter(partitions).map(read).buffer_unordered(CONCURRENCY);
    while let Some((partition, reply)) = replies.next().await {
        match reply {
            Reply::Watch(Response::Current { batch, .. }) => positions[partition.0 as usize] = batch.reached,
            reply => return Err(failure::partition_problem(&reply, "watched keys", "start the watch again")),
        }
    }
    Ok(positions)
}

/// Sends a request of the core.
pub(crate) async fn send(router: &impl Router, call: &Call, timeout: Duration) -> Reply {
    let operation = Operation::Watch(call.request.clone());
    match call.to {
        Some(member) => router.submit_to(member, call.group, operation, timeout).await,
        // Boxed, because its retries would make the future of every poll larger.
        None => Box::pin(router.submit(call.group, operation, timeout)).await,
    }
}

impl SharedFeed {
    pub(crate) fn new(map: &Map, member: MemberId, recent_bytes: usize) -> Self {
        let clock = Clock::default();
        let limits = FeedLimits { recent_bytes, batch_bytes: BATCH_BYTES, id_characters: LONG_ID_CHARACTERS };
        let feed = Feed::new(map, member, limits, clock.now());
        Self {
            state: Mutex::new(FeedState { feed, sleepers: Vec::new(), stalled: Vec::new() }),
            member,
            clock,
            is_ready: watch::Sender::new(false),
            filter_changed: Notify::new(),
            bookmark_due: Notify::new(),
            bookmark_created: Notify::new(),
            saved_bookmarks: watch::Sender::new(0),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, FeedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until this number of the bookmarks for long ids are saved.
    pub(crate) async fn until_saved(&self, created: u64) {
        if *self.saved_bookmarks.borrow() < created {
            self.bookmark_created.notify_one();
            // Cannot fail, because `self` owns the sender.
            let _ = self.saved_bookmarks.subscribe().wait_for(|saved| *saved >= created).await;
        }
    }

    /// Runs `change`, and restarts the polls if it has changed the feed's filter.
    pub(crate) fn change_filter<T>(&self, change: impl FnOnce(&mut FeedState) -> T) -> T {
        let mut state = self.lock();
        let before = Arc::clone(state.feed.filter());
        let result = change(&mut state);
        if !Arc::ptr_eq(&before, state.feed.filter()) {
            self.filter_changed.notify_one();
        }
        result
    }
}
