//! Sends the output of a lane to other members, to the I/O threads, and to the tasks of this member.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::frame::{FrameWriter, Item};
use annulus_core::id::{MemberId, RequestId};
use annulus_core::lane::{Output, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::message::PeerMessage;
use tokio::sync::mpsc;

use super::inbox::Inbox;
use super::links::Links;
use super::messages::{Found, LaneInput, ReplyTo};
use super::replies::{ReplyBatch, ReplyQueue, thread_of};
use super::shared::Shared;

/// A frame is sent when it reaches this size, and the round continues with a new one.
const FRAME_BYTES: usize = 1024 * 1024;

/// The queues that receive the output. None of them blocks.
pub(super) struct Outbox {
    shared: Arc<Shared>,
    links: Links,
    /// Indexed by I/O thread.
    replies: Vec<ReplyQueue>,
    maps: mpsc::Sender<Arc<Map>>,
    abandoned: mpsc::Sender<Vec<Found>>,
    map_lane: Option<Arc<Inbox>>,
    /// Outgoing frames of the current round.
    frames: BTreeMap<MemberId, FrameWriter>,
    /// Its replies, by I/O thread.
    batches: BTreeMap<usize, ReplyBatch>,
}

impl Outbox {
    pub(super) fn new(
        shared: Arc<Shared>,
        links: Links,
        replies: Vec<ReplyQueue>,
        maps: mpsc::Sender<Arc<Map>>,
        abandoned: mpsc::Sender<Vec<Found>>,
        map_lane: Option<Arc<Inbox>>,
    ) -> Self {
        Self { shared, links, replies, maps, abandoned, map_lane, frames: BTreeMap::new(), batches: BTreeMap::new() }
    }

    /// Rejects a request that has not reached the lane.
    pub(super) fn refuse(&mut self, reply_to: ReplyTo, refusal: Refusal) {
        let reply = Reply::Refused(refusal);
        match reply_to {
            ReplyTo::Local(number) => self.batches.entry(thread_of(number)).or_default().push((number, reply)),
            ReplyTo::Peer(member, ticket) => self.push(member, &Item::Forwarded { ticket, reply }),
        }
    }

    /// Sends the applied map again, in case the map queue was full the first time.
    pub(super) fn resend_map(&self, map: &Arc<Map>) {
        if self.shared.map().is_some_and(|known| known.epoch < map.epoch) {
            let _ = self.maps.try_send(Arc::clone(map));
        }
    }

    pub(super) fn send_chunks(&mut self, chunks: Vec<(MemberId, PeerMessage)>) {
        for (to, chunk) in chunks {
            self.push(to, &Item::Group(chunk));
        }
        self.send_frames();
    }

    /// Sends the output of a round, except its writes.
    pub(super) fn send(&mut self, output: Output, mut destination: impl FnMut(RequestId) -> ReplyTo) {
        for (to, message) in output.sends {
            if to == self.shared.member {
                self.send_to_local_map_group(message);
            } else {
                self.push(to, &Item::Group(message));
            }
        }
        if let Some(map) = output.map {
            // If the queue is full, the next tick sends the map again.
            let _ = self.maps.try_send(map);
        }
        if let Some(map) = self.shared.map().filter(|_| !output.outdated.is_empty()) {
            let encoded = map.encode();
            for member in output.outdated {
                self.push(member, &Item::Map(encoded.clone()));
            }
        }
        if !output.abandoned.is_empty() {
            // If the queue is full, the next tick reports them again.
            let _ = self.abandoned.try_send(output.abandoned);
        }
        for change in output.leaders {
            self.shared.note_leader(change);
        }
        for (request, reply) in output.replies {
            match destination(request) {
                ReplyTo::Local(number) => self.batches.entry(thread_of(number)).or_default().push((number, reply)),
                ReplyTo::Peer(member, ticket) => {
                    let reply = reply.for_level(|| self.shared.map().map_or(0, |map| map.level));
                    self.push(member, &Item::Forwarded { ticket, reply });
                }
            }
        }
        while let Some((thread, batch)) = self.batches.pop_first() {
            self.replies[thread].send(batch);
        }
        self.send_frames();
    }

    fn send_frames(&mut self) {
        for (member, frame) in std::mem::take(&mut self.frames) {
            self.links.send(member, frame.finish());
        }
    }

    /// Sends a message to this member's replica of the map group.
    fn send_to_local_map_group(&self, message: PeerMessage) {
        if let Some(lane) = &self.map_lane {
            // If the inbox is full, the message is dropped, as by the network.
            let _ = lane.send(LaneInput::Peer { from: self.shared.member, messages: vec![message] });
        }
    }

    fn push(&mut self, to: MemberId, item: &Item) {
        if let Some(bytes) = Links::large_bytes(item) {
            // The earlier items go first.
            if let Some(frame) = self.frames.remove(&to) {
                self.links.send(to, frame.finish());
            }
            return self.links.send_large(to, item, bytes);
        }
        let frame = self.frames.entry(to).or_default();
        frame.push(item);
        if frame.len() >= FRAME_BYTES {
            let full = std::mem::take(frame).finish();
            self.links.send(to, full);
            self.frames.remove(&to);
        }
    }
}
