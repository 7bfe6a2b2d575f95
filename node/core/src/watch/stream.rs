//! The state machine of one watch.
//!
//! ```text
//!  an id ─▶ Resolve ─▶ Attach ─▶ CatchUp ─▶ Follow ── too slow, or the feed skips changes ─▶ Resolve, with its last id
//!              │         ▲          │
//!              └─────▶ Reset ◀──────┘   the bookmark or the changes are forgotten
//! ```
//!
//! A watch has its own positions until they equal those of the feed. From then on it uses the feed's ids.

use std::sync::Arc;

use annulus_types::id::{GroupId, PartitionId};
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::changes::{Batch, ChangesQuery, CurrentQuery, Filter, Position, Request, Response};
use crate::map::Map;
use crate::request::Reply;
use crate::watch::feed::{Feed, Published};
use crate::watch::id::{Bookmark, Id, id_in_reset};
use crate::watch::reset::Reset;
use crate::watch::sources::{Call, Search};
use crate::watch::subscribers::{Attachment, SubscriberId};

/// The point from which a watch starts.
#[derive(Debug, Clone)]
pub enum Start {
    /// Positions that the leaders have just reported, by partition. Only those of [`Watch::partitions_of`] matter.
    At(Vec<Position>),
    /// The id of an event or a listing.
    After(Id),
    Reset(ResetReason),
}

/// The cause of a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetReason {
    Requested,
    ChangesUnavailable,
    /// The id is from the middle of a reset.
    Interrupted,
    OtherStore,
    AccessChanged,
}

/// An event for the client.
#[derive(Debug, Clone)]
pub struct Event {
    pub id: Bytes,
    pub kind: EventKind,
}

/// The content of an [`Event`].
#[derive(Debug, Clone)]
pub enum EventKind {
    Change(Arc<Published>),
    /// The current state follows, up to the next `Progress`.
    Reset(ResetReason),
    Progress,
}

/// The runtime's next step, after it has sent the new events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Call [`Watch::next`] again.
    Continue,
    /// Send this request, and pass its reply to [`Watch::called`].
    Call(Call),
    /// A request has failed. Wait a little.
    Pause,
    /// Wait until the feed wakes the watch, or a progress event is due.
    Idle,
}

#[derive(Debug)]
enum Phase {
    Resolve(Id),
    BeginReset(ResetReason),
    Reset(Reset),
    Attach,
    /// The partitions whose position differs from the feed's, each with the feed's position. The next one is last.
    CatchUp(Vec<(PartitionId, Position)>),
    Follow,
}

/// One watch. The runtime must end it with [`Watch::end`].
#[derive(Debug)]
pub struct Watch {
    subscriber: SubscriberId,
    filter: Arc<Filter>,
    /// The partitions of its names, or `None` if it has a prefix.
    partitions: Option<Vec<PartitionId>>,
    phase: Phase,
    /// By partition. Empty while the watch uses the feed's ids.
    positions: Vec<Position>,
    /// Whether the positions are from an id. They could be ahead of the store, if that was restored from old volumes.
    is_resumed: bool,
    /// Empty before the first event of a watch that started without an id.
    last_id: Bytes,
    search: Search,
    must_pause: bool,
}

impl Watch {
    /// Adds a watch to the feed.
    pub fn new(feed: &mut Feed, map: &Map, filter: Arc<Filter>, start: Start) -> Self {
        let (phase, positions) = match start {
            Start::At(positions) => (Phase::Attach, positions),
            Start::After(id) => (Phase::Resolve(id), Vec::new()),
            Start::Reset(reason) => (Phase::BeginReset(reason), Vec::new()),
        };
        Self {
            subscriber: feed.subscribe(Arc::clone(&filter)),
            partitions: Self::partitions_of(map, &filter),
            filter,
            phase,
            positions,
            is_resumed: false,
            last_id: Bytes::new(),
            search: Search::default(),
            must_pause: false,
        }
    }

    /// Returns the partitions of the names of a filter, or `None` if it has a prefix and so needs all.
    pub fn partitions_of(map: &Map, filter: &Filter) -> Option<Vec<PartitionId>> {
        let each = filter.selectors().iter().map(|one| one.is_exact.then(|| map.partition_of(&one.name.bytes)));
        let mut partitions: Vec<_> = each.collect::<Option<_>>()?;
        partitions.sort_unstable();
        partitions.dedup();
        Some(partitions)
    }

    /// Returns the request for the current position of a partition.
    pub fn position_call(partition: PartitionId) -> Call {
        Call { group: partition.group(), to: None, request: Request::Current(CurrentQuery::default()) }
    }

    /// Returns the number under which the feed wakes this watch.
    pub fn subscriber(&self) -> SubscriberId {
        self.subscriber
    }

    /// Whether the watch needs the changes of this partition.
    pub fn needs(&self, partition: PartitionId) -> bool {
        self.partitions.as_ref().is_none_or(|partitions| partitions.contains(&partition))
    }

    /// Removes the watch from the feed.
    pub fn end(&self, feed: &mut Feed) {
        feed.unsubscribe(self.subscriber);
    }

    fn needed(&self, feed: &Feed) -> impl Iterator<Item = PartitionId> {
        (0..).map(PartitionId).take(feed.positions.len()).filter(|partition| self.needs(*partition))
    }

    /// Appends the events that are ready, about one batch at most. With `wants_progress`, a watch that has no other event
    /// sends a progress event if it can.
    pub fn next(&mut self, feed: &mut Feed, map: &Map, wants_progress: bool, events: &mut Vec<Event>) -> Next {
        if std::mem::take(&mut self.must_pause) {
            return Next::Pause;
        }
        match &self.phase {
            Phase::Resolve(id) => match id.bookmark().filter(|_| id.is_of(feed.cluster)) {
                Some(name) if feed.bookmark.as_ref().is_none_or(|known| known.name() != name) => {
                    let to = Some(self.search.candidate(map, feed.member, GroupId::MAP));
                    return Next::Call(Call { group: GroupId::MAP, to, request: Request::ReadBookmark { name } });
                }
                _ => self.resolve(feed, feed.bookmark.as_ref()),
            },
            Phase::BeginReset(reason) => {
                self.emit(id_in_reset(feed.cluster), EventKind::Reset(*reason), events);
                *feed.subscribers.attachment(self.subscriber) = Attachment::Detached;
                (self.positions, self.is_resumed) = (feed.positions.clone(), false);
                self.phase = Phase::Reset(Reset::new(self.needed(feed).collect()));
            }
            Phase::Reset(reset) => match reset.partition() {
                Some(partition) => {
                    let position = self.positions[partition.0 as usize];
                    return Next::Call(reset.call(partition, &self.filter, position, feed.limits.batch_bytes));
                }
                None if reset.is_torn => {
                    self.emit(id_in_reset(feed.cluster), EventKind::Progress, events);
                    self.phase = Phase::BeginReset(ResetReason::ChangesUnavailable);
                }
                None => {
                    self.emit(feed.id(&self.positions), EventKind::Progress, events);
                    self.phase = Phase::Attach;
                }
            },
            Phase::Attach => return self.attach(feed, events),
            Phase::CatchUp(gaps) => match gaps.last().copied() {
                Some((partition, target)) => return Next::Call(self.catch_up(feed, map, partition, target)),
                None => {
                    if std::mem::take(&mut self.is_resumed) {
                        self.emit(feed.id(&self.positions), EventKind::Progress, events);
                    }
                    self.phase = Phase::Follow;
                }
            },
            Phase::Follow => return self.follow(feed, wants_progress, events),
        }
        Next::Continue
    }

    fn emit(&mut self, id: Bytes, kind: EventKind, events: &mut Vec<Event>) {
        self.last_id = id.clone();
        events.push(Event { id, kind });
    }

    fn resolve(&mut self, feed: &Feed, bookmark: Option<&Bookmark>) {
        let Phase::Resolve(id) = &self.phase else { return };
        self.search = Search::default();
        self.phase = match id.positions(bookmark).filter(|positions| positions.len() == feed.positions.len()) {
            _ if !id.is_of(feed.cluster) && !planted(Bug::IdOfOtherStoreAccepted) => {
                Phase::BeginReset(ResetReason::OtherStore)
            }
            _ if id.is_in_reset() => Phase::BeginReset(ResetReason::Interrupted),
            None => Phase::BeginReset(ResetReason::ChangesUnavailable),
            Some(positions) => {
                (self.positions, self.is_resumed) = (positions, true);
                Phase::Attach
            }
        };
    }

    /// Starts to collect the feed's changes, and finds the partitions that need earlier ones.
    fn attach(&mut self, feed: &mut Feed, events: &mut Vec<Event>) -> Next {
        let mut gaps = Vec::new();
        for (partition, at) in (0..).map(PartitionId).zip(0..feed.positions.len()) {
            let (own, target) = (self.positions[at], feed.positions[at]);
            if !self.needs(partition) {
                self.positions[at] = target;
            } else if target == Position::default() {
                *feed.subscribers.attachment(self.subscriber) = Attachment::Waiting;
                return Next::Idle;
            } else if own < target || own > target && self.is_resumed {
                gaps.push((partition, target));
            }
        }
        if self.last_id.is_empty() && !self.is_resumed {
            self.emit(feed.id(&self.positions), EventKind::Progress, events);
        }
        *feed.subscribers.attachment(self.subscriber) = Attachment::Attached(0..0);
        self.phase = Phase::CatchUp(gaps);
        Next::Continue
    }

    fn catch_up(&mut self, feed: &Feed, map: &Map, partition: PartitionId, target: Position) -> Call {
        let (group, after) = (partition.group(), self.positions[partition.0 as usize]);
        if after > target {
            return Self::position_call(partition);
        }
        let query =
            ChangesQuery { filter: Arc::clone(&self.filter), after, max_bytes: feed.limits.batch_bytes, waiter: None };
        Call { group, to: Some(self.search.candidate(map, feed.member, group)), request: Request::Changes(query) }
    }

    /// Processes the reply to [`Next::Call`], and appends its events.
    pub fn called(&mut self, feed: &Feed, reply: Reply, events: &mut Vec<Event>) {
        let response = if let Reply::Watch(response) = reply { Some(response) } else { None };
        match (&mut self.phase, response) {
            (Phase::Resolve(id), Some(Response::Bookmark(Some(text)))) => {
                let bookmark = id.bookmark().and_then(|name| Bookmark::read(name, text));
                self.resolve(feed, bookmark.as_ref());
            }
            (Phase::Resolve(_), _) => {
                if self.search.fail().is_some() {
                    self.resolve(feed, None);
                }
            }
            (Phase::Reset(reset), Some(Response::Current { batch, rest })) => {
                let partition = reset.partition().expect("the page was requested");
                reset.advance(rest);
                self.positions[partition.0 as usize] = batch.reached;
                for change in batch.changes {
                    self.emit(self.last_id.clone(), EventKind::Change(Published::new(partition, change)), events);
                }
            }
            (Phase::Reset(reset), Some(Response::Forgotten { .. })) => reset.is_torn = true,
            (Phase::CatchUp(gaps), response) => {
                let (partition, target) = gaps.pop().expect("the changes were requested");
                let is_done = self.caught_up(feed, partition, target, response, events);
                if let (Phase::CatchUp(gaps), false) = (&mut self.phase, is_done) {
                    gaps.push((partition, target));
                }
            }
            _ => self.must_pause = true,
        }
    }

    /// Processes a response during a catch-up. Returns whether the partition needs no further request.
    fn caught_up(
        &mut self,
        feed: &Feed,
        partition: PartitionId,
        target: Position,
        response: Option<Response>,
        events: &mut Vec<Event>,
    ) -> bool {
        let at = partition.0 as usize;
        match response {
            Some(Response::Current { batch, .. }) => {
                if batch.reached < self.positions[at] {
                    self.phase = Phase::BeginReset(ResetReason::ChangesUnavailable);
                }
                return true;
            }
            Some(Response::Changes { batch: Batch { changes, reached }, .. }) if reached > self.positions[at] => {
                for change in changes {
                    self.positions[at] = change.position;
                    self.emit(feed.id(&self.positions), EventKind::Change(Published::new(partition, change)), events);
                }
                (self.positions[at], self.search) = (reached, Search::default());
                return reached >= target;
            }
            Some(Response::Forgotten { applied }) => self.search.forgotten_at = Some(applied),
            _ => {}
        }
        match self.search.fail() {
            Some(Search { forgotten_at: Some(_), .. }) => {
                self.phase = Phase::BeginReset(ResetReason::ChangesUnavailable)
            }
            Some(_) => self.must_pause = true,
            None => {}
        }
        false
    }

    /// Sends the feed's unread changes.
    fn follow(&mut self, feed: &mut Feed, wants_progress: bool, events: &mut Vec<Event>) -> Next {
        let Attachment::Attached(mut unread) = feed.subscribers.attachment(self.subscriber).clone() else {
            return self.fall_behind();
        };
        let mut bytes = 0;
        while bytes < feed.limits.batch_bytes as usize
            && let Some(number) = unread.next()
        {
            let Some((id, published)) = feed.recent(number) else { return self.fall_behind() };
            let Published { partition, change, .. } = &**published;
            if !self.filter.matches(&change.name) {
                continue;
            }
            let id = match self.positions.get_mut(partition.0 as usize) {
                None => id.clone(),
                Some(own) if *own >= change.position && !planted(Bug::ChangeSentTwiceAfterReconnect) => continue,
                Some(own) => {
                    *own = change.position;
                    feed.id(&self.positions)
                }
            };
            bytes += change.bytes();
            events.push(Event { id, kind: EventKind::Change(Arc::clone(published)) });
        }
        if let Some(last) = events.last().filter(|_| bytes > 0) {
            self.last_id = last.id.clone();
        }
        let has_more = !unread.is_empty();
        *feed.subscribers.attachment(self.subscriber) = Attachment::Attached(unread);
        if has_more {
            return Next::Continue;
        }
        self.positions.iter_mut().zip(&feed.positions).for_each(|(own, shared)| *own = (*own).max(*shared));
        if self.positions == feed.positions {
            self.positions = Vec::new();
        }
        if wants_progress && bytes == 0 {
            let positions = if self.positions.is_empty() { &feed.positions } else { &self.positions };
            self.emit(feed.id(positions), EventKind::Progress, events);
        }
        Next::Idle
    }

    /// Continues like a client that reconnects, because the feed no longer has the next change.
    fn fall_behind(&mut self) -> Next {
        self.phase = match self.positions.is_empty() {
            true => Phase::Resolve(Id::parse(&self.last_id).expect("the watch has written this id")),
            false => Phase::Attach,
        };
        Next::Continue
    }
}
