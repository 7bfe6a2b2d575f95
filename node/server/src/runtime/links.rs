//! Outgoing queues to other members: one bounded queue of frames for each link.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use annulus_core::id::MemberId;
use annulus_core::map::level::MemberLevels;
use bytes::Bytes;
use tokio::sync::mpsc;

/// Maximum number of queued frames per link.
const QUEUE_FRAMES: usize = 1024;
/// Maximum number of queued bytes per link.
const QUEUE_BYTES: usize = 64 * 1024 * 1024;

/// The queues and connection states of the links to all other members.
#[derive(Debug, Clone, Default)]
pub struct Links {
    queues: Arc<RwLock<HashMap<MemberId, LinkQueue>>>,
    /// Number of incoming connections from each member.
    incoming: Arc<RwLock<HashMap<MemberId, usize>>>,
}

/// The outgoing queue of one link.
#[derive(Debug, Clone)]
pub struct LinkQueue {
    frames: mpsc::Sender<Bytes>,
    state: Arc<LinkState>,
}

/// Connection state, format level and queue size of a link.
#[derive(Debug, Default)]
pub struct LinkState {
    connected: AtomicBool,
    supported_level: AtomicU16,
    queued_bytes: AtomicUsize,
}

impl Links {
    /// Creates the queue for a member, and returns its receiving end. Returns `None` if the queue already exists.
    pub fn add(&self, member: MemberId) -> Option<(mpsc::Receiver<Bytes>, Arc<LinkState>)> {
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

    /// Whether a member is connected in both directions, as a request and its reply require.
    pub fn is_up(&self, member: MemberId) -> bool {
        let incoming = self.incoming.read().unwrap_or_else(PoisonError::into_inner);
        incoming.get(&member).is_some_and(|count| *count > 0) && self.to(member).is_some_and(|link| link.is_connected())
    }

    /// Queues a frame for a member. Drops it and returns `false` if the link is down or its queue is full.
    pub fn send(&self, member: MemberId, frame: Bytes) -> bool {
        let queues = self.queues.read().unwrap_or_else(PoisonError::into_inner);
        queues.get(&member).is_some_and(|queue| queue.send(frame))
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

    /// Queues a frame. Returns `false` if the link is down or the queue is full.
    pub fn send(&self, frame: Bytes) -> bool {
        let bytes = frame.len();
        if !self.is_connected() || self.state.queued_bytes.load(Ordering::Relaxed) + bytes > QUEUE_BYTES {
            return false;
        }
        self.state.queued(bytes);
        let sent = self.frames.try_send(frame).is_ok();
        if !sent {
            self.state.took(bytes);
        }
        sent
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

    /// Adds to the count of queued bytes.
    pub fn queued(&self, bytes: usize) {
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts from the count of queued bytes.
    pub fn took(&self, bytes: usize) {
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}
