//! The task that keeps a member's feed current. It polls all partitions, saves bookmarks, and wakes the watches.
//!
//! Watches have no timers. One tick wakes all that are due, so that the events for one connection share a write.

use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::map::Map;
use annulus_core::watch::Bookmark;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use crate::client_tasks;
use crate::http::state::bookmarks;
use crate::http::state::resources::Resources;
use crate::http::state::watch_hub::{FeedState, SharedFeed, send};
use crate::router::Router;

/// Interval of the checks for due progress events, stalled partitions and a changed policy.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// A feed without watches ends after this number of ticks. Its filter is narrowed equally often.
const IDLE_TICKS: u32 = 20;
/// Pause after no replica of a partition was current. It is longer once the election should have ended.
const SHORT_PAUSE: Duration = Duration::from_millis(20);
/// A partition is stalled after this number of poll timeouts without a current replica.
pub(super) const STALLED_AFTER_POLLS: u32 = 4;
/// Time for which the first watches wait until the positions of all partitions are known.
const FIRST_BOOKMARK_WAIT: Duration = Duration::from_millis(100);
/// Minimum time between two bookmarks, for every 128 partitions.
const BOOKMARK_INTERVAL: Duration = Duration::from_millis(10);
/// All watches send their position when the feed has passed one entry for every this many bytes of the history. An older id
/// could soon be outside the history.
const HISTORY_BYTES_PER_ENTRY: usize = 2048;
/// Minimum time between two such rounds of progress events.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

struct Feeding<R> {
    router: Rc<R>,
    resources: Arc<Resources>,
    shared: Arc<SharedFeed>,
}

/// Returns the feed. If there is none, starts its tasks on this thread.
pub(super) fn feed<R: Router>(router: &Rc<R>, resources: &Arc<Resources>, map: &Map) -> Arc<SharedFeed> {
    let mut active = resources.watches.active.lock().unwrap_or_else(PoisonError::into_inner);
    Arc::clone(active.get_or_insert_with(|| {
        let shared = Arc::new(SharedFeed::new(map, router.status().id, resources.limits.watches.recent_bytes));
        client_tasks::spawn_shared(run(Rc::clone(router), Arc::clone(resources), Arc::clone(&shared)));
        shared
    }))
}

/// Whether this member is about to stop, or was removed from its store.
pub(super) fn is_leaving(shared: &SharedFeed, resources: &Resources, map: &Map) -> bool {
    resources.is_leaving() || map.member(shared.member).is_none()
}

/// Serves the feed until it has had no watches for a while.
async fn run<R: Router>(router: Rc<R>, resources: Arc<Resources>, shared: Arc<SharedFeed>) {
    let feeding = Feeding { router, resources, shared };
    tokio::select! {
        () = feeding.tick_until_idle() => {}
        never = feeding.poll_all() => never,
        never = feeding.save_bookmarks() => never,
        never = feeding.save_bookmarks_of_long_ids() => never,
    }
}

impl<R: Router> Feeding<R> {
    fn map(&self) -> Arc<Map> {
        self.router.map().expect("a feed starts with a map")
    }

    fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        (0..self.map().partitions()).map(PartitionId)
    }

    async fn poll_all(&self) -> ! {
        loop {
            let mut polls: FuturesUnordered<_> = self.partitions().map(|partition| self.poll(partition)).collect();
            tokio::select! {
                biased;
                () = self.shared.filter_changed.notified() => {}
                Some(never) = polls.next() => never,
            }
        }
    }

    async fn poll(&self, partition: PartitionId) -> ! {
        let wait = self.resources.limits.watches.poll_timeout;
        loop {
            let call = self.shared.lock().feed.poll(&self.map(), partition);
            let reply = send(&*self.router, &call, wait).await;
            let now = self.shared.clock.now();
            let pause = {
                let FeedState { feed, sleepers, .. } = &mut *self.shared.lock();
                let has_source = feed.polled(now, &call, reply);
                feed.take_woken()
                    .filter_map(|id| sleepers[id.0].as_ref())
                    .for_each(|sleeper| sleeper.wake.notify_one());
                if feed.needs_bookmark() {
                    self.shared.bookmark_due.notify_one();
                }
                (!has_source).then(|| if feed.stalled_for(now, partition) < 2 * wait { SHORT_PAUSE } else { TICK })
            };
            if let Some(pause) = pause {
                sleep(pause).await;
            }
        }
    }

    async fn save_bookmarks(&self) -> ! {
        let (own, started) = (self.shared.member, Instant::now());
        while !self.shared.lock().feed.knows_all_positions() && started.elapsed() < FIRST_BOOKMARK_WAIT {
            let _ = timeout(FIRST_BOOKMARK_WAIT / 4, self.shared.bookmark_due.notified()).await;
        }
        loop {
            let (bookmark, map) = (self.shared.lock().feed.propose_bookmark(), self.map());
            let is_safe = bookmarks::save(&*self.router, &map, own, &bookmark).await;
            self.use_bookmark(is_safe.then_some(bookmark));
            sleep(BOOKMARK_INTERVAL * map.partitions().div_ceil(128)).await;
            let due = async {
                while !self.shared.lock().feed.needs_bookmark() {
                    self.shared.bookmark_due.notified().await;
                }
            };
            let _ = timeout(bookmarks::RENEWAL, due).await;
        }
    }

    async fn save_bookmarks_of_long_ids(&self) -> ! {
        loop {
            self.shared.bookmark_created.notified().await;
            let (unsaved, created) = {
                let feed = &mut self.shared.lock().feed;
                (feed.take_unsaved(), feed.created_bookmarks())
            };
            let map = self.map();
            // If this fails, a watch that continues from such an id starts with a reset.
            join_all(unsaved.iter().map(|one| bookmarks::save(&*self.router, &map, self.shared.member, one))).await;
            self.shared.saved_bookmarks.send_replace(created);
        }
    }

    fn use_bookmark(&self, bookmark: Option<Bookmark>) {
        self.shared.lock().feed.use_bookmark(bookmark);
        self.shared.is_ready.send_if_modified(|is_ready| !std::mem::replace(is_ready, true));
    }

    async fn tick_until_idle(&self) {
        let limits = &self.resources.limits.watches;
        let mut policy = self.resources.security.in_effect().record.stamp();
        let (mut idle_ticks, mut announced) = (0, (0, Instant::now()));
        for tick in (0..IDLE_TICKS).cycle() {
            sleep(TICK).await;
            if tick == 0 {
                self.shared.change_filter(|state| state.feed.narrow());
            }
            let previous = std::mem::replace(&mut policy, self.resources.security.in_effect().record.stamp());
            let (entries, now) = (self.shared.lock().feed.entries(), Instant::now());
            let is_far = entries - announced.0 >= (limits.history_bytes / HISTORY_BYTES_PER_ENTRY) as u64;
            let all_are_due = is_far && now >= announced.1 + MIN_PROGRESS_INTERVAL;
            if all_are_due {
                announced = (entries, now);
            }
            let is_leaving = is_leaving(&self.shared, &self.resources, &self.map()) || self.router.is_given_up();
            self.wake_due(all_are_due, policy != previous || is_leaving);
            let mut active = self.resources.watches.active.lock().unwrap_or_else(PoisonError::into_inner);
            // The hub and this task have the only other references.
            idle_ticks = if Arc::strong_count(&self.shared) > 2 { 0 } else { idle_ticks + 1 };
            if idle_ticks == IDLE_TICKS {
                return *active = None;
            }
        }
    }

    /// Wakes the watches that must send a progress event. With `must_check`, or while a partition is stalled or being
    /// restored, wakes all.
    fn wake_due(&self, all_are_due: bool, must_check: bool) {
        let FeedState { feed, sleepers, stalled } = &mut *self.shared.lock();
        let (limit, now) = (self.resources.limits.watches.poll_timeout * STALLED_AFTER_POLLS, self.shared.clock.now());
        *stalled = self.partitions().filter(|partition| feed.stalled_for(now, *partition) > limit).collect();
        let now = Instant::now();
        for sleeper in sleepers.iter_mut().flatten() {
            if all_are_due {
                sleeper.progress_at = now;
            }
            if must_check || !stalled.is_empty() || feed.is_refused() || sleeper.progress_at <= now {
                sleeper.wake.notify_one();
            }
        }
    }
}
