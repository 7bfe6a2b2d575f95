//! The state machine of one watch.
//!
//! ```text
//!  an id ─▶ Resolve ─▶ Attach ─▶ CatchUp ─▶ Follow ── too slow, or the feed skips changes ─▶ Resolve, with its last id
//!              │         ▲          │
//!              └─────▶ Reset ◀──────┘   the bookmark or the changes are forgotten, or the id has the cursor of a reset
//! ```
//!
//! A watch has its own positions until they equal those of the feed. From then on it uses the feed's ids.

use std::sync::Arc;

use annulus_types::id::{GroupId, PartitionId};
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::changes::{Batch, Change, ChangesQuery, CurrentQuery, Filter, Position, Request, Response, Rest};
use crate::map::Map;
use crate::map::level::RESET_IDS_LEVEL;
use crate::recovery::number_of;
use crate::request::{Refusal, Reply};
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
    /// The id is from the middle of a reset that can't continue.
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
    Reset(Box<Reset>),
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
    /// For the ids of its own positions, if the feed's bookmark is too far from them.
    bookmark: Option<Bookmark>,
    /// Whether all members can read the ids from which a reset continues.
    has_reset_ids: bool,
    /// Whether the positions are from an id. They could be ahead of the store, if that was restored from old volumes.
    is_resumed: bool,
    /// Empty before the first event of a watch that started without an id.
    last_id: Bytes,
    search: Search,
    /// Number of pauses before the next request.
    pauses: u8,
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
            bookmark: None,
            has_reset_ids: false,
            is_resumed: false,
            last_id: Bytes::new(),
            search: Search::default(),
            pauses: 0,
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

    /// Returns the reason why one of its partitions rejects clients. The runtime then ends the watch.
    pub fn refusal(&self, feed: &Feed) -> Option<Refusal> {
        feed.refusals.iter().find(|(partition, _)| self.needs(**partition)).map(|(_, refusal)| *refusal)
    }

    /// Whether all its partitions reject clients.
    pub fn is_refused_by_all(&self, feed: &Feed) -> bool {
        let needed = self.partitions.as_ref().map_or(feed.positions.len(), |partitions| partitions.len());
        feed.refusals.keys().filter(|partition| self.needs(**partition)).count() == needed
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
        if self.pauses > 0 {
            self.pauses -= 1;
            return Next::Pause;
        }
        self.has_reset_ids = map.level >= RESET_IDS_LEVEL;
        match &self.phase {
            Phase::Resolve(id) => match id.bookmark().filter(|_| id.is_of(feed.cluster)) {
                Some(name) if feed.issuer.shared.as_ref().is_none_or(|known| known.name() != name) => {
                    let to = Some(self.search.candidate(map, feed.member, GroupId::MAP));
                    return Next::Call(Call { group: GroupId::MAP, to, request: Request::ReadBookmark { name } });
                }
                _ => self.resolve(feed, feed.issuer.shared.as_ref()),
            },
            Phase::BeginReset(reason) => {
                self.emit(id_in_reset(feed.cluster), EventKind::Reset(*reason), events);
                *feed.subscribers.attachment(self.subscriber) = Attachment::Detached;
                (self.positions, self.bookmark, self.is_resumed) = (feed.positions.clone(), None, false);
                let reset = Reset::new(self.needed(feed).collect(), &self.filter, number_of(map.epoch));
                self.phase = Phase::Reset(Box::new(reset));
            }
            Phase::Reset(reset) if reset.cursor.recovery != number_of(map.epoch) => {
                self.phase = Phase::BeginReset(ResetReason::ChangesUnavailable);
            }
            Phase::Reset(reset) if !reset.is_finished => {
                let position = self.positions[reset.cursor.partition.0 as usize];
                return Next::Call(reset.call(&self.filter, position, feed.limits.batch_bytes));
            }
            Phase::Reset(reset) if reset.cursor.is_torn => {
                self.emit(id_in_reset(feed.cluster), EventKind::Progress, events);
                self.phase = Phase::BeginReset(ResetReason::ChangesUnavailable);
            }
            Phase::Reset(_) => {
                self.emit_at_own_positions(feed, EventKind::Progress, events);
                self.phase = Phase::Attach;
            }
            Phase::Attach => return self.attach(feed, events),
            Phase::CatchUp(gaps) => match gaps.last().copied() {
                Some((partition, target)) => return Next::Call(self.catch_up(feed, map, partition, target)),
                None => {
                    if std::mem::take(&mut self.is_resumed) {
                        self.emit_at_own_positions(feed, EventKind::Progress, events);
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

    fn emit_at_own_positions(&mut self, feed: &mut Feed, kind: EventKind, events: &mut Vec<Event>) {
        let id = feed.issuer.of_watch(&mut self.bookmark, &self.positions);
        self.emit(id, kind, events);
    }

    fn resolve(&mut self, feed: &Feed, bookmark: Option<&Bookmark>) {
        let Phase::Resolve(id) = &self.phase else { return };
        self.search = Search::default();
        self.phase = match id.positions(bookmark).filter(|positions| positions.len() == feed.positions.len()) {
            _ if !id.is_of(feed.cluster) && !planted(Bug::IdOfOtherStoreAccepted) => {
                Phase::BeginReset(ResetReason::OtherStore)
            }
            positions if id.is_in_reset() => {
                let reset =
                    id.cursor().cloned().and_then(|at| Reset::at(self.needed(feed).collect(), &self.filter, at));
                match reset.zip(positions) {
                    Some((reset, positions)) => {
                        (self.positions, self.is_resumed) = (positions, true);
                        Phase::Reset(Box::new(reset))
                    }
                    None => Phase::BeginReset(ResetReason::Interrupted),
                }
            }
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
            self.emit_at_own_positions(feed, EventKind::Progress, events);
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
    pub fn called(&mut self, feed: &mut Feed, reply: Reply, events: &mut Vec<Event>) {
        let response = if let Reply::Watch(response) = reply { Some(response) } else { None };
        match (&mut self.phase, response) {
            (Phase::Resolve(id), Some(Response::Bookmark(Some(text)))) => {
                let bookmark = id.bookmark().and_then(|name| Bookmark::read(name, text));
                self.resolve(feed, bookmark.as_ref());
            }
            (Phase::Resolve(_), response) => {
                self.search.denials += usize::from(response.is_some());
                let Some(finished) = self.search.fail() else { return };
                match finished.repeat() {
                    Some(repeated) => (self.search, self.pauses) = repeated,
                    None => self.resolve(feed, None),
                }
            }
            (Phase::Reset(_), Some(Response::Current { batch, rest })) => self.send_page(feed, batch, rest, events),
            (Phase::Reset(reset), Some(Response::Forgotten { .. })) => reset.cursor.is_torn = true,
            (Phase::CatchUp(gaps), response) => {
                let (partition, target) = gaps.pop().expect("the changes were requested");
                let is_done = self.caught_up(feed, partition, target, response, events);
                if let (Phase::CatchUp(gaps), false) = (&mut self.phase, is_done) {
                    gaps.push((partition, target));
                }
            }
            _ => self.pauses = 1,
        }
    }

    /// Appends the events of a page of a reset.
    fn send_page(&mut self, feed: &mut Feed, batch: Batch, rest: Rest, events: &mut Vec<Event>) {
        let Phase::Reset(reset) = &mut self.phase else { unreachable!("only a reset requests pages") };
        let (partition, at) = (reset.cursor.partition, reset.cursor.partition.0 as usize);
        if self.bookmark.is_none() {
            // The positions of unread partitions have no meaning. Those of the feed keep the ids short.
            self.positions[..at].copy_from_slice(&feed.positions[..at]);
        }
        for change in batch.changes {
            let Change { position, name, .. } = &change;
            self.positions[at] = if planted(Bug::ResetIdSkipsChanges) { batch.reached } else { *position };
            reset.sent(name);
            self.last_id = match self.has_reset_ids {
                true => feed.issuer.of_reset(&mut self.bookmark, &reset.cursor, &self.positions),
                false => id_in_reset(feed.cluster),
            };
            events.push(Event { id: self.last_id.clone(), kind: EventKind::Change(Published::new(partition, change)) });
        }
        self.positions[at] = batch.reached;
        reset.advance(rest);
    }

    /// Processes a response during a catch-up. Returns whether the partition needs no other request.
    fn caught_up(
        &mut self,
        feed: &mut Feed,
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
                    self.emit_at_own_positions(feed, EventKind::Change(Published::new(partition, change)), events);
                }
                (self.positions[at], self.search) = (reached, Search::default());
                return reached >= target;
            }
            Some(Response::Forgotten { .. }) => self.search.denials += 1,
            _ => {}
        }
        match self.search.fail() {
            Some(finished) if finished.denials > 0 => match finished.repeat() {
                Some(repeated) => (self.search, self.pauses) = repeated,
                None => self.phase = Phase::BeginReset(ResetReason::ChangesUnavailable),
            },
            Some(_) => self.pauses = 1,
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
            if !self.filter.matches(&published.change.name) {
                continue;
            }
            let (id, published) = (id.clone(), Arc::clone(published));
            let Published { partition, change, .. } = &*published;
            let id = match self.positions.get_mut(partition.0 as usize) {
                None => id,
                Some(own) if *own >= change.position && !planted(Bug::ChangeSentTwiceAfterReconnect) => continue,
                Some(own) => {
                    *own = change.position;
                    feed.issuer.of_watch(&mut self.bookmark, &self.positions)
                }
            };
            bytes += change.bytes();
            events.push(Event { id, kind: EventKind::Change(published) });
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
            (self.positions, self.bookmark) = (Vec::new(), None);
        }
        if wants_progress && bytes == 0 {
            match self.positions.is_empty() {
                true => self.emit(feed.issuer.of_feed(&feed.positions), EventKind::Progress, events),
                false => self.emit_at_own_positions(feed, EventKind::Progress, events),
            }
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
