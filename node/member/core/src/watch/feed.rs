//! The changes of all partitions that the watches of one member select, in one order.
//!
//! For each partition, the runtime repeats [`Feed::poll`] and [`Feed::polled`]. The feed reads from this member's replica if that
//! is current, and otherwise from another one. So it needs no special case for leader changes and moves.
//!
//! # Invariants
//!
//! - A position advances only past changes that were offered to all attached watches. If no replica has the next changes, the
//!   feed detaches all watches before it skips them.
//! - A response counts only if it was requested with the current filter, which covers the filters of all watches.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annulus_types::id::{ClusterId, MemberId, PartitionId};
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::changes::{Batch, Change, ChangesQuery, Filter, Position, Request, Response};
use crate::map::Map;
use crate::request::{Refusal, Reply};
use crate::time::Instant;
use crate::watch::id::Bookmark;
use crate::watch::issuer::Issuer;
use crate::watch::sources::{Call, Search};
use crate::watch::subscribers::{SubscriberId, Subscribers};

/// Maximum number of selectors in the feed's requests.
const MAX_SELECTORS: usize = 64;
/// A new bookmark is due when positions have moved this often.
const MOVES_PER_BOOKMARK: usize = 24;

/// The sizes of a feed.
#[derive(Debug, Clone, Copy)]
pub struct FeedLimits {
    /// Memory for recent changes. A watch that falls further behind reads the histories of the replicas.
    pub recent_bytes: usize,
    /// A response of a replica ends with the change that reaches this size.
    pub batch_bytes: u32,
    /// A longer id gets a new bookmark.
    pub id_characters: usize,
}

/// A change that watches share.
#[derive(Debug)]
pub struct Published {
    pub partition: PartitionId,
    pub change: Change,
    /// Number of watches that send it.
    pub watches: usize,
    /// The change as the runtime sends it, without and with its value. The first watch that needs a form stores it.
    pub encoded: [OnceLock<Bytes>; 2],
}

impl Published {
    pub(super) fn new(partition: PartitionId, change: Change) -> Arc<Self> {
        Self::shared(partition, change, 1)
    }

    fn shared(partition: PartitionId, change: Change, watches: usize) -> Arc<Self> {
        Arc::new(Self { partition, change, watches, encoded: Default::default() })
    }
}

/// The state of the requests for one partition.
#[derive(Debug)]
struct Source {
    search: Search,
    /// Time of the last response from a current replica.
    current_at: Instant,
    /// Whether the last request has had no reply.
    is_pending: bool,
}

/// The merged changes of one member.
#[derive(Debug)]
pub struct Feed {
    pub(super) cluster: ClusterId,
    pub(super) member: MemberId,
    pub(super) limits: FeedLimits,
    /// By partition. The default until a replica has responded.
    pub(super) positions: Vec<Position>,
    sources: Vec<Source>,
    filter: Arc<Filter>,
    /// Whether a watch has ended since the filter was built.
    may_narrow: bool,
    pub(super) subscribers: Subscribers,
    /// The latest selected changes, each with the id after it.
    recent: VecDeque<(Bytes, Arc<Published>)>,
    /// Number of the first change in `recent`.
    first: u64,
    recent_bytes: usize,
    pub(super) issuer: Issuer,
    /// The partitions whose replicas reject clients, with the reason.
    pub(super) refusals: BTreeMap<PartitionId, Refusal>,
    /// Changes of positions since the last bookmark was proposed.
    moves: usize,
    entries: u64,
}

impl Feed {
    /// Creates the feed of `member`. It knows no positions yet.
    pub fn new(map: &Map, member: MemberId, limits: FeedLimits, now: Instant) -> Self {
        let partitions = map.partitions() as usize;
        Self {
            cluster: map.cluster,
            member,
            limits,
            positions: vec![Position::default(); partitions],
            sources: (0..partitions)
                .map(|_| Source { search: Search::default(), current_at: now, is_pending: false })
                .collect(),
            filter: Arc::default(),
            may_narrow: false,
            subscribers: Subscribers::default(),
            recent: VecDeque::new(),
            first: 0,
            recent_bytes: 0,
            issuer: Issuer::new(map.cluster, limits.id_characters),
            refusals: BTreeMap::new(),
            moves: 0,
            entries: 0,
        }
    }

    /// Returns the filter of the feed's requests. When it changes, the runtime must poll all partitions again.
    pub fn filter(&self) -> &Arc<Filter> {
        &self.filter
    }

    pub(super) fn subscribe(&mut self, filter: Arc<Filter>) -> SubscriberId {
        if !self.filter.covers(&filter) {
            self.filter = Arc::new(Filter::covering([&*self.filter, &*filter], MAX_SELECTORS));
        }
        self.subscribers.add(filter)
    }

    pub(super) fn unsubscribe(&mut self, id: SubscriberId) {
        self.subscribers.remove(id);
        self.may_narrow = true;
    }

    /// Removes the names of ended watches from the filter. It examines all watches, so call it every few seconds.
    pub fn narrow(&mut self) {
        if std::mem::take(&mut self.may_narrow) {
            let filter = Filter::covering(self.subscribers.filters(), MAX_SELECTORS);
            if filter != *self.filter {
                self.filter = Arc::new(filter);
            }
        }
    }

    /// Returns the next request for a partition. It waits for a change until its deadline, unless it replaces a request
    /// without a reply. Otherwise frequent changes of the filter would make idle partitions look stalled. It also does not
    /// wait after a refusal, because the member rejects new watches until the reply.
    pub fn poll(&mut self, map: &Map, partition: PartitionId) -> Call {
        let (at, group) = (partition.0 as usize, partition.group());
        let to = self.sources[at].search.candidate(map, self.member, group);
        let (filter, after, max_bytes) = (Arc::clone(&self.filter), self.positions[at], self.limits.batch_bytes);
        let is_repeated = std::mem::replace(&mut self.sources[at].is_pending, true);
        let waits = !is_repeated && !self.refusals.contains_key(&partition);
        let query = ChangesQuery { filter, after, max_bytes, waiter: waits.then_some(self.member) };
        Call { group, to: Some(to), request: Request::Changes(query) }
    }

    /// Processes the reply to [`Self::poll`]. Returns `false` if no replica is current, so that the next poll should wait a little.
    pub fn polled(&mut self, now: Instant, call: &Call, reply: Reply) -> bool {
        let (Some(partition), Request::Changes(query)) = (call.group.partition(), &call.request) else {
            unreachable!("a feed requests only changes")
        };
        let at = partition.0 as usize;
        if !Arc::ptr_eq(&query.filter, &self.filter) || query.after != self.positions[at] {
            return true;
        }
        self.sources[at].is_pending = false;
        if matches!(reply, Reply::Watch(_)) {
            self.refusals.remove(&partition);
        }
        match reply {
            Reply::Watch(Response::Changes { batch, is_current }) => {
                self.sources[at].search.has_advanced |= batch.reached > query.after;
                self.publish(partition, batch);
                if is_current {
                    self.sources[at].current_at = now;
                    self.sources[at].search = Search::default();
                    return true;
                }
            }
            Reply::Watch(Response::Forgotten { applied }) if query.after == Position::default() => {
                self.skip_to(at, applied);
                return true;
            }
            Reply::Watch(Response::Forgotten { applied }) => {
                let forgotten_at = &mut self.sources[at].search.forgotten_at;
                *forgotten_at = Some(applied).max(*forgotten_at);
            }
            Reply::Refused(refusal @ (Refusal::Restoring | Refusal::NotPrimary(_))) => {
                self.sources[at].search.refusal = Some(refusal);
            }
            _ => {}
        }
        // A replica that is behind may have more of the changes that the others have forgotten.
        let Some(search) = self.sources[at].search.fail().filter(|search| !search.has_advanced) else { return true };
        if let Some(refusal) = search.refusal.filter(|_| search.forgotten_at.is_none()) {
            self.refusals.insert(partition, refusal);
        }
        search.forgotten_at.inspect(|applied| self.skip_to(at, *applied)).is_some()
    }

    fn skip_to(&mut self, at: usize, index: u64) {
        let was_known = self.positions[at] != Position::default();
        self.subscribers.detach(was_known && !planted(Bug::SkippedChangesIgnored));
        self.sources[at].search = Search::default();
        self.positions[at] = Position::after(index);
        self.moves += MOVES_PER_BOOKMARK;
    }

    fn publish(&mut self, partition: PartitionId, batch: Batch) {
        let at = partition.0 as usize;
        if batch.reached <= self.positions[at] {
            return;
        }
        self.entries += batch.reached.index - self.positions[at].index;
        self.moves += 1 + batch.changes.len() / 2;
        for change in batch.changes {
            self.positions[at] = change.position;
            let watches = self.subscribers.offer(&change.name, self.first + self.recent.len() as u64);
            if watches > 0 {
                let id = self.issuer.of_feed(&self.positions);
                let published = Published::shared(partition, change, watches);
                self.recent_bytes += size(&id, &published);
                self.recent.push_back((id, published));
            }
        }
        self.positions[at] = batch.reached;
        while self.recent_bytes > self.limits.recent_bytes && self.recent.len() > 1 {
            self.recent_bytes -= self.recent.pop_front().map_or(0, |(id, published)| size(&id, &published));
            self.first += 1;
        }
    }

    /// Returns a recent change with its id, or `None` if it was removed.
    pub(super) fn recent(&self, number: u64) -> Option<&(Bytes, Arc<Published>)> {
        self.recent.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// Removes the watches that have new work. The runtime must call [`crate::watch::Watch::next`] for each.
    pub fn take_woken(&mut self) -> impl Iterator<Item = SubscriberId> {
        self.subscribers.woken.drain(..)
    }

    /// Whether a replica of each partition has responded.
    pub fn knows_all_positions(&self) -> bool {
        !self.positions.contains(&Position::default())
    }

    /// Whether a partition has an unfinished restore, or is not a primary.
    pub fn is_refused(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Returns the number of log entries that the feed has passed.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Returns the time since a current replica of the partition responded.
    pub fn stalled_for(&self, now: Instant, partition: PartitionId) -> Duration {
        now.since(self.sources[partition.0 as usize].current_at)
    }

    /// Whether ids have become long enough for a new bookmark.
    pub fn needs_bookmark(&self) -> bool {
        self.moves >= MOVES_PER_BOOKMARK
    }

    /// Returns a bookmark of the current positions. The runtime saves it here and on other members, and then calls
    /// [`Self::use_bookmark`].
    pub fn propose_bookmark(&mut self) -> Bookmark {
        self.moves = 0;
        Bookmark::new(self.cluster, &self.positions)
    }

    /// Makes later ids refer to this bookmark. With `None`, they need no bookmark unless they are too long.
    pub fn use_bookmark(&mut self, bookmark: Option<Bookmark>) {
        self.issuer.shared = bookmark;
    }

    /// Returns the number of bookmarks that were created for long ids. The runtime saves them before it sends more events.
    pub fn created_bookmarks(&self) -> u64 {
        self.issuer.created
    }

    /// Removes those of these bookmarks that the runtime has not received yet.
    pub fn take_unsaved(&mut self) -> Vec<Bookmark> {
        std::mem::take(&mut self.issuer.unsaved)
    }
}

/// Returns the memory of a recent change, including an estimate for its encoded forms.
fn size(id: &[u8], published: &Published) -> usize {
    id.len() + 2 * published.change.bytes()
}
