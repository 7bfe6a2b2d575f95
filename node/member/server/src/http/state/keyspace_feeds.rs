//! The feeds of one I/O thread, and the tasks that poll for them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_core::id::MemberId;
use annulus_core::keyspace_watch::{Call, Feed, Limits, StreamId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::partition::keyspace::{Header, Name};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::resources::Resources;
use crate::client_tasks;
use crate::router::Router;
use crate::runtime::Clock;

/// Size of the events in one response, unless a single revision is larger.
pub(crate) const BATCH_BYTES: u32 = 64 * 1024;
const POLL_BYTES: u32 = 256 * 1024;
/// Pause after a failed poll. It is longer once an election should have ended.
const SHORT_PAUSE: Duration = Duration::from_millis(20);
const LONG_PAUSE: Duration = Duration::from_millis(250);
/// A stream ends after this number of poll timeouts without a current replica.
const STALLED_AFTER_POLLS: u32 = 4;

/// The feeds, by the name and the id of their keyspace.
#[derive(Default)]
pub(crate) struct Feeds(RefCell<BTreeMap<(Name, u64), Weak<SharedFeed>>>);

/// A feed, and the means to wake its streams.
pub(crate) struct SharedFeed {
    pub(crate) feed: RefCell<Feed>,
    pub(crate) streams: RefCell<BTreeMap<StreamId, Rc<Notify>>>,
    /// The newest revision of the keyspace, for other threads.
    pub(crate) revision: Arc<AtomicU64>,
    pub(crate) clock: Clock,
    /// Time without a current replica after which streams end.
    pub(crate) patience: Duration,
    /// Set while the store is not a primary. The streams then end.
    pub(crate) refusal: Cell<Option<Refusal>>,
    member: MemberId,
}

impl Feeds {
    /// Returns the feed of a keyspace, and starts it if necessary. `header` must be from a linearizable read.
    pub(crate) fn join<R: Router>(
        &self,
        router: &Rc<R>,
        resources: &Arc<Resources>,
        member: MemberId,
        name: &Name,
        header: Header,
    ) -> Rc<SharedFeed> {
        let (mut feeds, key) = (self.0.borrow_mut(), (name.clone(), header.id));
        if let Some(shared) = feeds.get(&key).and_then(Weak::upgrade).filter(|one| !one.feed.borrow().has_ended()) {
            return shared;
        }
        let (clock, watches) = (Clock::default(), &resources.limits.watches);
        let limits =
            Limits { recent_bytes: watches.recent_bytes / 2, poll_bytes: POLL_BYTES, batch_bytes: BATCH_BYTES };
        let feed = RefCell::new(Feed::new(&map_of(&**router), member, name.clone(), header, limits, clock.now()));
        let patience = watches.poll_timeout * STALLED_AFTER_POLLS;
        let shared = Rc::new(SharedFeed {
            feed,
            streams: RefCell::default(),
            revision: Arc::new(header.revision.into()),
            clock,
            patience,
            refusal: Cell::new(None),
            member,
        });
        feeds.retain(|_, feed| feed.strong_count() > 0);
        feeds.insert(key, Rc::downgrade(&shared));
        client_tasks::spawn_shared(Rc::clone(&shared).poll(Rc::clone(router), Arc::clone(resources)));
        shared
    }
}

impl SharedFeed {
    /// Wakes the streams for which the feed has work.
    pub(crate) fn wake(&self) {
        let (woken, streams) = (self.feed.borrow_mut().take_woken(), self.streams.borrow());
        woken.iter().filter_map(|id| streams.get(id)).for_each(|wake| wake.notify_one());
    }

    /// Whether this member is stopping or was removed. After a recovery, it can have changes that the store has lost.
    pub(crate) fn is_leaving(&self, router: &impl Router, resources: &Resources, map: &Map) -> bool {
        resources.is_leaving() || router.is_given_up() || map.member(self.member).is_none()
    }

    /// Polls until the feed has no streams.
    async fn poll<R: Router>(self: Rc<Self>, router: Rc<R>, resources: Arc<Resources>) {
        let (timeout, mut memory) = (resources.limits.watches.poll_timeout, None);
        while !self.streams.borrow().is_empty() && !self.feed.borrow().has_ended() {
            let map = map_of(&*router);
            let call = self.feed.borrow_mut().poll(&map);
            let reply = send(&*router, call, timeout).await;
            self.refusal.set(match reply {
                Reply::Refused(refusal @ Refusal::NotPrimary(_)) => Some(refusal),
                _ => None,
            });
            let (continues, stalled) = {
                let (mut feed, now) = (self.feed.borrow_mut(), self.clock.now());
                let before = feed.recent_bytes();
                let continues = feed.polled(now, reply);
                self.revision.store(feed.header().revision, Ordering::Relaxed);
                // Without room for more, the feed keeps its size. The watches read the rest from a replica.
                drop(memory.take());
                let quota = &resources.watches.keyspace_events;
                memory = quota.take(feed.recent_bytes()).or_else(|| quota.take(before));
                feed.trim(memory.as_ref().map_or(0, |memory| memory.amount()));
                (continues, feed.stalled_for(now))
            };
            self.wake();
            if stalled > self.patience || self.refusal.get().is_some() || self.is_leaving(&*router, &resources, &map) {
                self.streams.borrow().values().for_each(|wake| wake.notify_one());
            }
            match continues {
                // The woken streams read their events before the next poll can replace them.
                true => tokio::task::yield_now().await,
                false => sleep(if stalled < self.patience { SHORT_PAUSE } else { LONG_PAUSE }).await,
            }
        }
    }
}

pub(crate) fn map_of(router: &impl Router) -> Arc<Map> {
    router.map().expect("a call starts only with a map")
}

/// Sends a request of the core.
pub(crate) async fn send(router: &impl Router, Call { group, to, request }: Call, timeout: Duration) -> Reply {
    match to {
        Some(member) => router.submit_to(member, group, Operation::Keyspace(request), timeout).await,
        // Boxed, because its retries would make the future of every poll larger.
        None => Box::pin(router.submit(group, Operation::Keyspace(request), timeout)).await,
    }
}
