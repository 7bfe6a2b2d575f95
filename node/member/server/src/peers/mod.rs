//! Links between members over TCP. Each member dials every other member, and sends messages only on the connections
//! that it dialled.
//!
//! ```text
//!   this member                                              another
//!   LinkQueue ─frames─▶ dial: Hello, Map, frame, frame … ───▶ accept ─▶ lanes, forwards, replies
//!   accept ◀──────────────────────────── Hello, Map, frame … ◀ dial
//! ```
//!
//! A frame that can't be sent is dropped, as on any network. Raft retransmits, and forwarded requests fail with the
//! link or time out.
//!
//! A link begins with a hello. It is rejected if it is from another cluster or for another member. Both sides then send
//! the highest format level that they support. The accepting side sends first, because releases of format level 0
//! ignore data from that side. If the map has a higher level than a member supports, its connections are rejected.
//!
//! When the policy turns TLS on or off, a link moves to a new connection without losing a frame (`dial::hand_over`).
//!
//! Every link sends a keepalive frame twice a second, so that a hung member is detected. While a link is down, a third member
//! relays its frames (see [`annulus_core::health`]).

pub mod accept;
mod addresses;
mod claims;
pub mod dial;
pub mod vitals;

use std::sync::Arc;
use std::time::Duration;

use annulus_core::clones::Claim;
use annulus_core::frame::{self, Forward, FrameWriter, HEADER_BYTES, Item, read_header, read_payload};
use annulus_core::health::Path;
use annulus_core::id::MemberId;
use annulus_core::lane::{Client, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::message::Body;
use annulus_http::Stream;
use bytes::{Bytes, BytesMut};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

use crate::runtime::{Clock, IS_CLONE, IoLanes, LaneInput, LinkState, Links, ReplyQueue, ReplyTo, Shared, thread_of};
use crate::security::Security;

pub use addresses::Addresses;

const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Time within which the other member must send the format level that it supports, if the store has a level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Format level from which members send each other the addresses that they advertise.
const ADVERTISED_LEVEL: u16 = 2;

/// The other member does not support the store's format level.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the other member supports format level {supported}, and the store has level {level}; start that member with the release \
     that the others run, or a newer one"
)]
struct OlderRelease {
    supported: u16,
    level: u16,
}

/// The parts of a node that links use.
#[derive(Debug, Clone)]
pub struct Peers {
    pub shared: Arc<Shared>,
    /// The lanes, for the I/O thread that runs the links.
    pub lanes: IoLanes,
    /// Indexed by I/O thread.
    pub replies: Vec<ReplyQueue>,
    pub links: Links,
    pub clock: Clock,
    pub addresses: Addresses,
    /// Queue for maps that other members have sent.
    pub maps: mpsc::Sender<Arc<Map>>,
    /// Certificates and the policy.
    pub security: Arc<Security>,
}

impl Peers {
    /// Format level of the store; 0 if this member has no map.
    fn level(&self) -> u16 {
        self.shared.map().map_or(0, |map| map.level)
    }

    /// Dispatches the items of a frame to lanes, waiting requests and the map queue.
    fn deliver(&self, from: MemberId, items: Vec<Item>) {
        self.deliver_from(from, Path::Direct, items);
    }

    fn deliver_from(&self, from: MemberId, path: Path, items: Vec<Item>) {
        let mut batches: Vec<Vec<_>> = vec![Vec::new(); self.lanes.count()];
        let mut left = items.len();
        let mut reply_batches: Vec<Vec<(u64, Reply)>> = self.replies.iter().map(|_| Vec::new()).collect();
        for item in items {
            match item {
                Item::Group(message) => {
                    if let Body::Report(report) = &message.body {
                        self.shared.reported_leaders().take(self.clock.now(), from, report);
                    }
                    let batch = &mut batches[self.shared.lane_of(message.group)];
                    // A frame is from one round, so its messages are usually for one lane.
                    batch.reserve(std::mem::take(&mut left));
                    batch.push(message);
                }
                Item::Forward(forward) => self.forwarded(from, Client::STORE, forward),
                Item::ForwardFor(client, forward) => self.forwarded(from, client, forward),
                Item::Forwarded { ticket, reply } => {
                    // Ignore replies to requests of an earlier process.
                    let number = ticket.number_in(self.shared.life);
                    let thread = number.and_then(|number| reply_batches.get_mut(thread_of(number)));
                    if let Some((batch, number)) = thread.zip(number) {
                        batch.push((number, reply));
                    }
                }
                Item::Vitals(vitals) => self.shared.health.monitor().receive(self.clock.now(), from, path, *vitals),
                Item::Relay { to, frame } => {
                    self.links.send_on(Path::Direct, to, frame::of_item(&Item::Relayed { from, frame }));
                }
                Item::Relayed { from: origin, frame } => self.deliver_relayed(origin, from, &frame),
                Item::Cancel { ticket, group } => {
                    let input = LaneInput::Cancel { group, reply_to: ReplyTo::Peer(from, ticket) };
                    // If the inbox is full, the request continues until its deadline.
                    let _ = self.lanes.send(self.shared.lane_of(group), input);
                }
                Item::Map(map) => self.offer_map(from, map),
                Item::Advertised(advertised) => self.addresses.store_advertised(from, advertised),
                Item::Hello(_) => tracing::warn!(%from, "ignoring a second hello on a link"),
                // `accept` has read it.
                Item::SupportedLevel(_) | Item::Handover | Item::Claim(_) => {}
            }
        }
        for (lane, messages) in batches.into_iter().enumerate() {
            if !messages.is_empty() {
                // If the inbox is full, the messages are dropped, as by the network.
                let _ = self.lanes.send(lane, LaneInput::Peer { from, messages });
            }
        }
        for (queue, batch) in self.replies.iter().zip(reply_batches) {
            if !batch.is_empty() {
                queue.send(batch);
            }
        }
    }

    fn deliver_relayed(&self, from: MemberId, relay: MemberId, frame: &Bytes) {
        // The relay may not know yet that the sender was removed.
        if from == self.shared.member || self.shared.map().is_none_or(|map| map.member(from).is_none()) {
            return;
        }
        match frame::read_relayed(frame) {
            Ok(items) => self.deliver_from(from, Path::Through(relay), items),
            Err(error) => tracing::warn!(%from, %relay, %error, "ignoring a relayed frame that can't be decoded"),
        }
    }

    fn forwarded(&self, from: MemberId, client: Client, forward: Forward) {
        let Forward { ticket, group, timeout_ms, operation } = forward;
        let deadline = self.clock.now() + Duration::from_millis(u64::from(timeout_ms));
        let input = LaneInput::Request { group, client, operation, deadline, reply_to: ReplyTo::Peer(from, ticket) };
        if self.lanes.send(self.shared.lane_of(group), input).is_err() {
            let reply = Reply::Refused(Refusal::Busy);
            let mut frame = FrameWriter::default();
            frame.push(&Item::Forwarded { ticket, reply });
            self.links.send(from, frame.finish());
        }
    }

    fn offer_map(&self, from: MemberId, map: Bytes) {
        match Map::decode(map) {
            // When the node is still busy with an earlier map, the next hello brings this one again.
            Ok(map) if self.shared.map().is_some_and(|known| known.epoch >= map.epoch) => {}
            Ok(map) => drop(self.maps.try_send(Arc::new(map))),
            Err(error) => tracing::warn!(%from, %error, "ignoring a map that can't be decoded"),
        }
    }

    /// Reads the complete frames that the accepting side of a link has sent: its supported format level, or a newer map before it
    /// closes the connection. Ignores frames that it can't read, because they may be of a newer release.
    fn read_responses(&self, from: MemberId, link: &LinkState, received: &mut BytesMut) {
        while let Some(header) = received.first_chunk::<HEADER_BYTES>() {
            let Ok((length, checksum)) = read_header(*header) else { return received.clear() };
            if received.len() < HEADER_BYTES + length {
                break;
            }
            let payload = received.split_to(HEADER_BYTES + length).freeze().slice(HEADER_BYTES..);
            for item in read_payload(payload, checksum).unwrap_or_default() {
                match item {
                    Item::SupportedLevel(level) => link.set_supported_level(level),
                    Item::Claim(claim) => {
                        if let Some(response) = self.respond_to(claim) {
                            self.links.send_on(Path::Direct, from, response);
                        }
                    }
                    Item::Map(map) => self.offer_map(from, map),
                    _ => {}
                }
            }
        }
    }

    /// Handles a claim of the accepting side of a link, and returns the response.
    fn respond_to(&self, claim: Claim) -> Option<Bytes> {
        if claim == Claim::Rejected && !std::mem::replace(&mut self.shared.processes().is_clone, true) {
            tracing::error!("{IS_CLONE}");
        }
        matches!(claim, Claim::Challenge(_)).then(|| claim_frame(claim))
    }

    /// Notifies lanes and waiting requests that a link to or from a member is down.
    fn lost(&self, member: MemberId) {
        if self.links.relay(member).is_some() {
            // No request waits on the direct link.
            return;
        }
        for lane in 0..self.lanes.count() {
            // If the inbox is full, the lane notices the missing replies.
            let _ = self.lanes.send(lane, LaneInput::Unreachable(member));
        }
        for queue in &self.replies {
            queue.link_lost(member);
        }
    }
}

fn claim_frame(claim: Claim) -> Bytes {
    let mut frame = FrameWriter::default();
    frame.push(&Item::Claim(claim));
    frame.finish()
}

/// Describes an I/O error for the log. For a closed connection, rustls has a long message about `close_notify`.
fn describe(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof => "the other member closed the connection".to_owned(),
        _ => error.to_string(),
    }
}

/// Writes all bytes. TLS buffers the last ones until the flush.
async fn send(stream: &mut Stream, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
