//! Wire format of peer links: a hello, then frames. A frame contains all items of one round for one peer.
//!
//! ```text
//! frame   := length:u32 crc32:u32 payload[length]        (the checksum is of the payload)
//! payload := version:u8 item*
//! ```
//!
//! Payloads that begin with item 7 have version 3, all others version 2. Releases of format level 0 know only version
//! 2.
//!
//! # Invariants
//!
//! - A response to a request of an earlier process is never matched to a request of this process (see [`Ticket`]).
//!
//! # Why a ticket identifies the process
//!
//! Request numbers start again in each process. Responses use the responder's own link, which outlives the requesting
//! process. With numbers alone, a member that restarts quickly could match an old response to a new request, and
//! acknowledge a write that is not committed.
//!
//! A random start for the 24-bit numbers would only make that less likely. Dropping responses together with the link
//! would require both sides to agree on which two connections belong together. Responding on the connection of the
//! request would require two-way links.

use annulus_types::id::{ClusterId, GroupId, MemberId};
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::clones::Claim;
use crate::codec::{Codec, Error, Reader, Result, Writer, encodings};
use crate::health::Vitals;
use crate::map::level;
use crate::message::PeerMessage;
use crate::request::{Client, Operation, Reply};

/// Id of a forwarded request, returned with its response. It is unique across restarts of the sender.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket {
    /// Random id of the sending process.
    pub life: u64,
    /// Request number within that process.
    pub number: u64,
}

impl Ticket {
    /// Returns the request number if the ticket belongs to the process `life`.
    pub fn number_in(&self, life: u64) -> Option<u64> {
        (self.life == life || planted(Bug::AnswerOfEarlierLife)).then_some(self.number)
    }
}

/// Highest version of the frame format that this release reads.
pub const VERSION: u8 = 3;
/// Version of frames that begin with a format level. Later releases must keep this form, so that older ones can read their level.
const VERSION_WITH_LEVEL: u8 = 3;
/// Version of frames without a format level. Version 1 is rejected, because it could match a response to the wrong
/// request.
const VERSION_WITHOUT_LEVEL: u8 = 2;
/// Size of the header: length and checksum.
pub const HEADER_BYTES: usize = 8;
/// Largest payload that is sent or accepted, in bytes. It fits an event of a keyspace with two of the largest values. Below format
/// level 16, no payload exceeds 16 MiB.
pub const MAX_PAYLOAD_BYTES: usize = 80 * 1024 * 1024;
/// Estimated size of an item, from which a reader guesses the number of items in a frame.
const USUAL_ITEM_BYTES: usize = 128;
const MAX_RESERVED_ITEMS: usize = 64;
const FORWARD: u8 = 3;
const FORWARD_FOR: u8 = 15;

/// An element of a frame's payload.
#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    /// The first item of the first frame on a link.
    Hello(Hello),
    /// A message between two replicas of a group.
    Group(PeerMessage),
    Forward(Forward),
    /// Like `Forward`, with the client whose share it uses.
    ForwardFor(Client, Forward),
    /// Concerns only its own connection, and is never relayed.
    Claim(Claim),
    /// The response to the `Forward` with this ticket.
    Forwarded {
        ticket: Ticket,
        reply: Reply,
    },
    /// The sender no longer waits for the response to this `Forward`.
    Cancel {
        ticket: Ticket,
        group: GroupId,
    },
    /// Highest format level that the sender supports (see [`crate::map::level`]).
    SupportedLevel(u16),
    /// Addresses that the sender advertises. The map may have older ones.
    Advertised(Advertised),
    Vitals(Box<Vitals>),
    /// A whole frame that the receiver must pass on as `Relayed`.
    Relay {
        to: MemberId,
        frame: Bytes,
    },
    /// A whole frame of a member that has no link to the receiver.
    Relayed {
        from: MemberId,
        frame: Bytes,
    },
    /// The last item of a connection. The link continues on one that the sender has opened, and no frame is lost.
    Handover,
    /// The sender's [`crate::map::Map`]. It follows the hello on every link, so a member without a map gets one from
    /// the first peer that connects.
    Map(Bytes),
}

/// Identifies both ends of a link. The receiver closes the link if it is not the intended member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    pub cluster: ClusterId,
    pub from: MemberId,
    /// The intended receiver.
    pub to: MemberId,
    /// The epoch of the sender's map.
    pub epoch: u64,
}

/// The configured `host:port` addresses of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised {
    pub client_address: String,
    pub peer_address: String,
    pub admin_address: String,
}

/// A client request that is forwarded to another member.
#[derive(Debug, Clone, PartialEq)]
pub struct Forward {
    pub ticket: Ticket,
    pub group: GroupId,
    /// Remaining timeout of the client.
    pub timeout_ms: u32,
    pub operation: Operation,
}

encodings! {
    enum Item {
        1 => Hello(hello: Hello),
        2 => Group(message: PeerMessage),
        FORWARD => Forward(forward: Forward),
        4 => Forwarded { ticket: Ticket, reply: Reply },
        5 => Map(map: Bytes),
        6 => Cancel { ticket: Ticket, group: GroupId },
        7 => SupportedLevel(level: u16),
        8 => Advertised(addresses: Advertised), // From format level 2.
        9 => Handover, // From format level 5.
        10 => Vitals(vitals: Box<Vitals>), // This and the next two: from format level 16.
        11 => Relay { to: MemberId, frame: Bytes },
        12 => Relayed { from: MemberId, frame: Bytes },
        14 => Claim(claim: Claim), // From format level 16.
        FORWARD_FOR => ForwardFor(client: Client, forward: Forward), // From format level 16.
    }
    struct Hello { cluster: ClusterId, from: MemberId, to: MemberId, epoch: u64 }
    struct Ticket { life: u64, number: u64 }
    struct Advertised { client_address: String, peer_address: String, admin_address: String }
}

impl Codec for Client {
    fn write(writer: &mut Writer, client: &Self) {
        writer.u64(client.0);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        reader.u64().map(Self)
    }
}

impl Codec for Forward {
    fn write(writer: &mut Writer, Self { ticket, group, timeout_ms, operation }: &Self) {
        write_forward(writer, *ticket, *group, *timeout_ms, operation);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        let (ticket, group) = (Ticket::read(reader)?, GroupId::read(reader)?);
        Ok(Self { ticket, group, timeout_ms: reader.u32()?, operation: Operation::read(reader)? })
    }
}

/// Writes a [`Forward`] with a borrowed operation.
fn write_forward(writer: &mut Writer, ticket: Ticket, group: GroupId, timeout_ms: u32, operation: &Operation) {
    Ticket::write(writer, &ticket);
    GroupId::write(writer, &group);
    writer.u32(timeout_ms);
    Operation::write(writer, operation);
}

/// Builds one frame.
#[derive(Debug)]
pub struct FrameWriter {
    writer: Writer,
}

impl Default for FrameWriter {
    fn default() -> Self {
        let mut writer = Writer::with_capacity(512);
        writer.u64(0);
        writer.u8(VERSION_WITHOUT_LEVEL);
        Self { writer }
    }
}

impl FrameWriter {
    /// A frame that begins with the highest format level that this release supports. Releases of format level 0 reject it.
    pub fn with_level() -> Self {
        Self::with_supported_level(level::SUPPORTED)
    }

    /// Like [`Self::with_level`], for a release that supports `level`.
    pub fn with_supported_level(level: u16) -> Self {
        let mut writer = Writer::with_capacity(512);
        writer.u64(0);
        writer.u8(VERSION_WITH_LEVEL);
        Item::write(&mut writer, &Item::SupportedLevel(level));
        Self { writer }
    }

    /// Whether no item was added.
    pub fn is_empty(&self) -> bool {
        self.writer.len() <= HEADER_BYTES + 1
    }

    /// Returns the current size in bytes, including the header.
    pub fn len(&self) -> usize {
        self.writer.len()
    }

    /// Adds an [`Item::Forward`], or with a client an [`Item::ForwardFor`]. The caller keeps the operation for a retry.
    pub fn push_forward(
        &mut self,
        client: Option<Client>,
        ticket: Ticket,
        group: GroupId,
        timeout_ms: u32,
        operation: &Operation,
    ) {
        self.writer.u8(if client.is_some() { FORWARD_FOR } else { FORWARD });
        client.inspect(|client| Client::write(&mut self.writer, client));
        write_forward(&mut self.writer, ticket, group, timeout_ms, operation);
    }

    /// Adds an item.
    pub fn push(&mut self, item: &Item) {
        Item::write(&mut self.writer, item);
    }

    /// Fills in the header and returns the encoded frame.
    pub fn finish(mut self) -> Bytes {
        let buffer = self.writer.written();
        let payload = &buffer[HEADER_BYTES..];
        let length = u32::try_from(payload.len()).expect("a frame is far below 4 GiB");
        let checksum = crc32fast::hash(payload);
        buffer[..4].copy_from_slice(&length.to_le_bytes());
        buffer[4..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        self.writer.finish()
    }
}

/// Returns a frame with one item.
pub fn of_item(item: &Item) -> Bytes {
    let mut frame = FrameWriter::default();
    frame.push(item);
    frame.finish()
}

/// Reads the frame of an [`Item::Relayed`]. It must have no item that belongs to a connection, and no further frame.
pub fn read_relayed(frame: &Bytes) -> Result<Vec<Item>> {
    let invalid = || Error::OutOfRange { what: "relayed frame" };
    let (length, checksum) = read_header(*frame.first_chunk().ok_or_else(invalid)?)?;
    let mut items = read_payload(frame.slice(HEADER_BYTES..), checksum)?;
    for item in &mut items {
        match item {
            Item::Group(message) => message.detach(length),
            Item::Forward(_) | Item::ForwardFor(..) | Item::Forwarded { .. } | Item::Cancel { .. } => {}
            Item::Map(_) | Item::Vitals(_) => {}
            _ => return Err(invalid()),
        }
    }
    Ok(items)
}

/// Parses a header into the length and the checksum of the payload.
pub fn read_header(header: [u8; HEADER_BYTES]) -> Result<(usize, u32)> {
    let [l0, l1, l2, l3, c0, c1, c2, c3] = header;
    let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if length == 0 || length > MAX_PAYLOAD_BYTES {
        return Err(Error::OutOfRange { what: "frame length" });
    }
    Ok((length, u32::from_le_bytes([c0, c1, c2, c3])))
}

/// Reads the items of a payload.
pub fn read_payload(payload: Bytes, checksum: u32) -> Result<Vec<Item>> {
    if crc32fast::hash(&payload) != checksum {
        return Err(Error::Checksum);
    }
    let mut reader = Reader::new(payload, "peer frame");
    if reader.version(VERSION)? < VERSION_WITHOUT_LEVEL {
        return Err(Error::OutOfRange { what: "frame version" });
    }
    // Items are large, and a list that grows would copy them.
    let mut items = Vec::with_capacity((reader.remaining() / USUAL_ITEM_BYTES).clamp(1, MAX_RESERVED_ITEMS));
    while reader.remaining() > 0 {
        items.push(Item::read(&mut reader)?);
    }
    Ok(items)
}
