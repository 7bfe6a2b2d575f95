//! Outgoing queues to other members: one bounded queue of frames for each link.
//!
//! The queues share one budget of bytes. One link may use half of it, so that a slow member leaves room for the others. Small frames, such
//! as heartbeats and acknowledgements, have some room of their own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use annulus_core::flow::payload::{self, LARGE_BYTES};
use annulus_core::frame::{self, FrameWriter, Item, MAX_PAYLOAD_BYTES};
use annulus_core::health::{Path, Paths, Relay};
use annulus_core::id::MemberId;
use annulus_core::lane::{Refusal, Reply};
use annulus_core::map::level::MemberLevels;
use bytes::Bytes;
use tokio::sync::mpsc;

/// Maximum number of queued frames per link.
const QUEUE_FRAMES: usize = 4096;
/// Maximum number of queued bytes per link.
const QUEUE_BYTES: usize = 128 * 1024 * 1024;
/// Bytes of small frames that each link accepts, even if the budget is used up.
const SMALL_FRAMES_BYTES: usize = 1024 * 1024;

/// The queues and connection states of the links to all other members.
#[derive(Debug, Clone)]
pub struct Links {
    budget_bytes: usize,
    queues: Arc<RwLock<HashMap<MemberId, LinkQueue>>>,
    /// Number of incoming connections from each member.
    incoming: Arc<RwLock<HashMap<MemberId, usize>>>,
    paths: Arc<RwLock<Paths>>,
}

/// The outgoing queue of one link.
#[derive(Debug, Clone)]
pub struct LinkQueue {
    frames: mpsc::Sender<QueuedFrame>,
    state: Arc<LinkState>,
}

/// Connection state, format level and queue size of a link.
#[derive(Debug, Default)]
pub struct LinkState {
    connected: AtomicBool,
    supported_level: AtomicU16,
    small_bytes: AtomicUsize,
    large_bytes: AtomicUsize,
}

/// A frame that counts in the budget until it is dropped.
#[derive(Debug)]
pub struct QueuedFrame {
    bytes: Bytes,
    link: Arc<LinkState>,
}

impl Links {
    /// Creates links whose queues share `budget_bytes`.
    pub fn new(budget_bytes: usize) -> Self {
        Self { budget_bytes, queues: Arc::default(), incoming: Arc::default(), paths: Arc::default() }
    }

    /// Creates the queue for a member, and returns its receiving end. Returns `None` if the queue already exists.
    pub fn add(&self, member: MemberId) -> Option<(mpsc::Receiver<QueuedFrame>, Arc<LinkState>)> {
        let mut queues = self.queues.write().unwrap_or_else(PoisonError::into_inner);
        if queues.contains_key(&member) {
            return None;
        }
        let (frames, receiver) = mpsc::channel(QUEUE_FRAMES);
        let state = Arc::new(LinkState::default());
        queues.insert(member, LinkQueue { frames, state: Arc::clone(&state) });
        Some((receiver, state))
    }

    /// Removes the queue for a member.
    pub fn remove(&self, member: MemberId) {
        self.queues.write().unwrap_or_else(PoisonError::into_inner).remove(&member);
    }

    /// Returns the queue for a member.
    pub fn to(&self, member: MemberId) -> Option<LinkQueue> {
        self.queues.read().unwrap_or_else(PoisonError::into_inner).get(&member).cloned()
    }

    /// Records a new incoming connection from a member.
    pub fn opened_by(&self, member: MemberId) {
        *self.incoming.write().unwrap_or_else(PoisonError::into_inner).entry(member).or_default() += 1;
    }

    /// Records the end of an incoming connection from a member.
    pub fn closed_by(&self, member: MemberId) {
        let mut incoming = self.incoming.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = incoming.get_mut(&member) {
            *count = count.saturating_sub(1);
        }
    }

    /// Sets the relays of the links that are down.
    pub fn set_paths(&self, paths: &Paths) {
        self.paths.write().unwrap_or_else(PoisonError::into_inner).clone_from(paths);
    }

    /// Returns the relay that the frames for a member use.
    pub fn relay(&self, member: MemberId) -> Option<Relay> {
        self.paths.read().unwrap_or_else(PoisonError::into_inner).get(&member).copied()
    }

    /// Whether a request reaches a member and its reply returns, directly or through a relay.
    pub fn is_up(&self, member: MemberId) -> bool {
        match self.relay(member) {
            Some(relay) => relay.is_confirmed && self.is_connected(relay.through),
            None => self.is_connected(member),
        }
    }

    /// Whether a member has direct connections in both directions.
    pub fn is_connected(&self, member: MemberId) -> bool {
        let incoming = self.incoming.read().unwrap_or_else(PoisonError::into_inner);
        incoming.get(&member).is_some_and(|count| *count > 0) && self.to(member).is_some_and(|link| link.is_connected())
    }

    /// Queues a frame for a member. Drops it and returns `false` if the link is down or its queue is full.
    pub fn send(&self, member: MemberId, frame: Bytes) -> bool {
        self.send_on(self.path_to(member), member, frame)
    }

    /// Like [`Self::send`], with a given path.
    pub fn send_on(&self, path: Path, member: MemberId, frame: Bytes) -> bool {
        self.enqueue(path, member, frame, 0)
    }

    /// Like [`Self::send`], for a request. Requests leave capacity for urgent ones, and both leave capacity for heartbeats.
    pub fn forward(&self, member: MemberId, frame: Bytes, is_urgent: bool) -> bool {
        self.enqueue(self.path_to(member), member, frame, QUEUE_FRAMES / if is_urgent { 4 } else { 2 })
    }

    fn path_to(&self, member: MemberId) -> Path {
        self.relay(member).map_or(Path::Direct, |relay| Path::Through(relay.through))
    }

    fn enqueue(&self, path: Path, member: MemberId, frame: Bytes, reserved_frames: usize) -> bool {
        if let Path::Through(relay) = path {
            let outer = frame::of_item(&Item::Relay { to: member, frame });
            return outer.len() <= MAX_PAYLOAD_BYTES && self.enqueue(Path::Direct, relay, outer, reserved_frames);
        }
        let queues = self.queues.read().unwrap_or_else(PoisonError::into_inner);
        let queue =
            queues.get(&member).filter(|queue| queue.is_connected() && queue.frames.capacity() > reserved_frames);
        queue.is_some_and(|queue| {
            has_room(&queues, &queue.state, frame.len(), self.budget_bytes)
                && queue.frames.try_send(QueuedFrame::new(frame, &queue.state)).is_ok()
        })
    }

    /// Whether a link has room for a forwarded request. These get half of the budget, so that entries have room too.
    pub fn has_room_to_forward(&self, member: MemberId, bytes: usize) -> bool {
        self.has_room(member, bytes, self.budget_bytes / 2)
    }

    fn has_room(&self, member: MemberId, bytes: usize, budget_bytes: usize) -> bool {
        let member = self.relay(member).map_or(member, |relay| relay.through);
        let queues = self.queues.read().unwrap_or_else(PoisonError::into_inner);
        queues.get(&member).is_some_and(|queue| has_room(&queues, &queue.state, bytes, budget_bytes))
    }

    /// Returns the size of a large item. It needs its own frame, so that small items are not dropped with it.
    pub(super) fn large_bytes(item: &Item) -> Option<usize> {
        let bytes = match item {
            Item::Group(message) => payload::of_append(message),
            Item::Forwarded { reply: Reply::Get(Some(item)), .. } => Some(item.value.len()),
            Item::Forwarded { reply: Reply::Slow(_, reply), .. } if let Reply::Get(Some(item)) = &**reply => {
                Some(item.value.len())
            }
            _ => None,
        };
        bytes.filter(|bytes| *bytes >= LARGE_BYTES)
    }

    /// Sends a large item in its own frame. Without room, it drops entries, which Raft sends again, and rejects a read.
    pub(super) fn send_large(&self, member: MemberId, item: &Item, bytes: usize) {
        let mut frame = FrameWriter::default();
        match item {
            Item::Forwarded { ticket, .. } if !self.has_room(member, bytes, self.budget_bytes) => {
                frame.push(&Item::Forwarded { ticket: *ticket, reply: Reply::Refused(Refusal::Busy) });
            }
            _ if !self.has_room(member, bytes, self.budget_bytes) => return,
            _ => frame.push(item),
        }
        self.send(member, frame.finish());
    }

    /// Format levels that connected members support.
    pub fn member_levels(&self) -> MemberLevels {
        let queues = self.queues.read().unwrap_or_else(PoisonError::into_inner);
        queues.iter().map(|(member, queue)| (*member, queue.state.supported_level())).collect()
    }

    /// All other members, and whether there are connections in both directions.
    pub fn states(&self) -> Vec<(MemberId, bool)> {
        let incoming = self.incoming.read().unwrap_or_else(PoisonError::into_inner);
        let has_incoming = |member| incoming.get(member).is_some_and(|count| *count > 0);
        let queues = self.queues.read().unwrap_or_else(PoisonError::into_inner);
        queues.iter().map(|(member, queue)| (*member, queue.is_connected() && has_incoming(member))).collect()
    }
}

impl LinkQueue {
    /// Whether the link is up.
    pub fn is_connected(&self) -> bool {
        self.state.connected.load(Ordering::Relaxed)
    }
}

/// Whether a link has room for a frame. A link without large frames may exceed the budget, so that the largest value always fits, and
/// slow members can't exclude the others.
fn has_room(queues: &HashMap<MemberId, LinkQueue>, link: &LinkState, bytes: usize, budget_bytes: usize) -> bool {
    if bytes < LARGE_BYTES && link.small_bytes.load(Ordering::Relaxed) < SMALL_FRAMES_BYTES {
        return true;
    }
    let total: usize = queues.values().map(|queue| queue.state.queued_bytes()).sum();
    let is_first = bytes >= LARGE_BYTES && link.large_bytes.load(Ordering::Relaxed) == 0;
    link.queued_bytes() + bytes <= QUEUE_BYTES.min(budget_bytes / 2) && total + bytes <= budget_bytes
        || is_first && total <= budget_bytes + budget_bytes / 2
}

impl QueuedFrame {
    /// Counts a frame for a link.
    pub fn new(bytes: Bytes, link: &Arc<LinkState>) -> Self {
        link.counter(bytes.len()).fetch_add(bytes.len(), Ordering::Relaxed);
        Self { bytes, link: Arc::clone(link) }
    }

    /// Returns the encoded frame.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for QueuedFrame {
    fn drop(&mut self) {
        self.link.counter(self.bytes.len()).fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

impl LinkState {
    /// Highest format level that the other member supports; 0 if the link is down, or the member has not sent its level.
    pub fn supported_level(&self) -> u16 {
        self.supported_level.load(Ordering::Relaxed)
    }

    /// Sets the highest format level that the other member supports.
    pub fn set_supported_level(&self, level: u16) {
        self.supported_level.store(level, Ordering::Relaxed);
    }

    /// Records that the link went up or down, and resets the supported level.
    pub fn set_connected(&self, connected: bool) {
        self.set_supported_level(0);
        self.connected.store(connected, Ordering::Relaxed);
    }

    fn queued_bytes(&self) -> usize {
        self.small_bytes.load(Ordering::Relaxed) + self.large_bytes.load(Ordering::Relaxed)
    }

    fn counter(&self, frame_bytes: usize) -> &AtomicUsize {
        if frame_bytes < LARGE_BYTES { &self.small_bytes } else { &self.large_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn forwarded_requests_leave_room_for_heartbeats() {
        let (links, member) = (Links::new(8 * MIB), MemberId::new(1).unwrap());
        let (_frames, state) = links.add(member).unwrap();
        state.set_connected(true);
        while links.forward(member, Bytes::from_static(b"get"), false) {}
        assert!(links.forward(member, Bytes::from_static(b"get"), true));
        assert!(links.send(member, Bytes::from_static(b"heartbeat")));
    }

    #[test]
    fn slow_members_share_the_budget_and_leave_room_for_others() {
        let links = Links::new(8 * MIB);
        let members = [1, 2, 3].map(|id| MemberId::new(id).unwrap());
        let mut queues = members.map(|member| links.add(member).unwrap());
        queues.iter().for_each(|(_, state)| state.set_connected(true));
        let fill = |member| (0..10).filter(|_| links.send(member, vec![0; MIB].into())).count();
        assert_eq!(members.map(fill), [4, 4, 1]);
        assert!(links.send(members[0], Bytes::from_static(b"heartbeat")));
        while queues[0].0.try_recv().is_ok() {}
        assert_eq!(fill(members[0]), 3);
    }
}
