//! The accepting side of a link: checks the hello, and receives frames.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_access::MemberTlsStep;
use annulus_core::codec::{self};
use annulus_core::flow::payload::LARGE_BYTES;
use annulus_core::frame::{self, FrameWriter, HEADER_BYTES, Hello, Item, MAX_PAYLOAD_BYTES, read_header, read_payload};
use annulus_core::id::MemberId;
use annulus_core::map::Map;
use annulus_http::Stream;
use annulus_tls::{Peer, Role};
use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::claims::Claimant;
use super::{KEEPALIVE_INTERVAL, LEVEL_TIMEOUT, OlderRelease, Peers, describe, send};
use crate::security::audit::Event;
use crate::security::handshake::Transport;

/// Name of this port in the audit log.
const PORT: &str = "peer";
/// Maximum number of connections from other members.
const CONNECTIONS: usize = 2048;
/// A link without data for this time is closed. Requests that wait on it then fail or are retried elsewhere.
const READ_TIMEOUT: Duration = KEEPALIVE_INTERVAL.saturating_mul(4);
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit of the first frame, which has the hello and a map.
pub(super) const MAX_HELLO_BYTES: usize = 4 * 1024 * 1024;

/// The reason why an incoming link ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("the connection broke: {}", describe(.0))]
    Io(#[from] std::io::Error),
    #[error("received an invalid frame: {0}")]
    Frame(#[from] codec::Error),
    #[error("received nothing for {waited:?}: the member hangs, or the network to it is down")]
    Silent { waited: Duration },
    #[error("the peer port requires TLS with the certificate of a member")]
    Unauthenticated,
    #[error("timed out waiting for the hello")]
    HelloTimeout,
    #[error("it was closed before a hello")]
    Unused,
    #[error("the first message was not a hello")]
    NoHello,
    #[error("the peer belongs to another cluster: {theirs}; this member belongs to {ours}")]
    OtherCluster { ours: annulus_core::id::ClusterId, theirs: annulus_core::id::ClusterId },
    #[error("the peer has the id of this member, {here}: two processes run with copies of one volume")]
    SameId { here: MemberId },
    #[error("the peer {from} is not a member of this cluster")]
    NotAMember { from: MemberId },
    #[error("the peer expects member {expected}; this is member {here}")]
    OtherMember { expected: MemberId, here: MemberId },
    #[error(transparent)]
    OlderRelease(#[from] OlderRelease),
}

impl LinkError {
    /// Whether the map lists the expected member at this member's address.
    fn is_address_in_map(&self, peers: &Peers) -> bool {
        let Self::OtherMember { expected, .. } = self else { return false };
        let map = peers.shared.map();
        let in_map = map.as_ref().and_then(|map| map.member(*expected)).map(|member| &member.peer_address);
        in_map == Some(&peers.addresses.own().peer_address)
    }
}

/// Accepts connections from other members for as long as the node runs.
pub async fn serve(listener: TcpListener, peers: Peers) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok((stream, address)) = listener.accept().await else {
            // Out of file descriptors, or the connection was reset. An immediate retry would not help.
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            tracing::warn!(%address, "too many peer connections; this one is closed");
            continue;
        };
        let peers = peers.clone();
        tokio::task::spawn_local(async move {
            match listen(stream, address, &peers).await {
                Ok(()) => {}
                Err(error @ LinkError::Unauthenticated) => {
                    let event = Event { port: PORT, source: Some(address), ..Event::default() };
                    peers.security.audit.rejected(event, &error.to_string());
                }
                // Peers try several addresses to find a member that has moved.
                Err(error @ (LinkError::OtherMember { .. } | LinkError::Unused))
                    if !error.is_address_in_map(&peers) =>
                {
                    tracing::debug!(%address, %error, "peer connection ended")
                }
                Err(error @ LinkError::OlderRelease(_)) => tracing::warn!(%address, %error, "peer connection rejected"),
                Err(error) => tracing::info!(%address, %error, "peer connection ended"),
            }
            drop(permit);
        });
    }
}

async fn listen(stream: TcpStream, source: SocketAddr, peers: &Peers) -> Result<(), LinkError> {
    stream.set_nodelay(true)?;
    let handshake = timeout(HELLO_TIMEOUT, peers.security.accept(Stream::Tcp(stream), PORT, Some(source))).await;
    // The audit log has the cause of a failed handshake.
    let (mut stream, opening, transport) =
        handshake.map_err(|_| LinkError::HelloTimeout)?.map_err(|_| LinkError::Unused)?;
    check_transport(&transport, peers)?;
    let mut buffer = BytesMut::with_capacity(64 * 1024);
    buffer.extend_from_slice(&opening);
    let first = timeout(HELLO_TIMEOUT, read_frame(&mut stream, &mut buffer, MAX_HELLO_BYTES)).await;
    let mut items = match first.map_err(|_| LinkError::HelloTimeout)? {
        Err(LinkError::Io(_)) if buffer.is_empty() => return Err(LinkError::Unused),
        first => first?,
    };
    let (since, mut supported) = (Instant::now(), supported_level(&items));
    items.retain(|item| !matches!(item, Item::SupportedLevel(_)));
    let mut items = items.into_iter();
    let Some(Item::Hello(hello)) = items.next() else { return Err(LinkError::NoHello) };
    let items: Vec<Item> = items.collect();
    let checked = check(&hello, peers, &items).and_then(|()| check_level(peers.level(), supported, since));
    if let Err(LinkError::NotAMember { .. }) = checked {
        send_newer_map(&mut stream, peers, &hello).await;
    }
    checked?;
    if let [Item::Vitals(_)] = items[..] {
        return exchange_vitals(&mut stream, peers, hello.from, items).await;
    }
    if transport != Transport::Plain {
        peers.security.note_tls_peer();
    }
    let mut claimant = Claimant::new(peers, hello.from);
    if !timeout(HELLO_TIMEOUT, claimant.admit(&mut stream, &items)).await.map_err(std::io::Error::from)?? {
        return Ok(());
    }
    let own_level = FrameWriter::with_level().finish();
    timeout(HELLO_TIMEOUT, send(&mut stream, &own_level)).await.map_err(std::io::Error::from)??;
    tracing::debug!(from = %hello.from, "peer connected");
    peers.addresses.connected_from(hello.from, source);
    peers.links.opened_by(hello.from);
    peers.deliver(hello.from, items);
    let error = loop {
        let items = match read_frame(&mut stream, &mut buffer, MAX_PAYLOAD_BYTES).await {
            Ok(items) => items,
            Err(error) => break error,
        };
        if matches!(items[..], [Item::Handover]) {
            peers.links.closed_by(hello.from);
            return Ok(());
        }
        if let Err(error) = claimant.check(&mut stream, &items).await {
            break error.into();
        }
        supported = supported_level(&items).or(supported);
        // Without a map, this member has no replicas that could receive messages.
        let Some(map) = peers.shared.map() else { continue };
        if let Err(error) = check_level(map.level, supported, since).and_then(|()| check_transport(&transport, peers)) {
            break error;
        }
        peers.deliver(hello.from, items);
    };
    peers.links.closed_by(hello.from);
    peers.lost(hello.from);
    Err(error)
}

/// Responds to a member whose links are blocked. See [`super::vitals`].
async fn exchange_vitals(
    stream: &mut Stream,
    peers: &Peers,
    from: MemberId,
    items: Vec<Item>,
) -> Result<(), LinkError> {
    // If the member has a working link, the sender may be its clone.
    if !peers.links.is_up(from) {
        peers.deliver(from, items);
    }
    let own = frame::of_item(&Item::Vitals(Box::new(peers.shared.health.monitor().vitals().clone())));
    Ok(timeout(HELLO_TIMEOUT, send(stream, &own)).await.map_err(std::io::Error::from)??)
}

fn check_transport(transport: &Transport, peers: &Peers) -> Result<(), LinkError> {
    match transport {
        Transport::Tls(Some(Peer { role: Role::Member, .. })) => Ok(()),
        Transport::Plain if peers.security.in_effect().tls.members != MemberTlsStep::Required => Ok(()),
        _ => Err(LinkError::Unauthenticated),
    }
}

/// Highest format level that the sender of a frame supports, if the frame begins with it.
fn supported_level(items: &[Item]) -> Option<u16> {
    if let Some(Item::SupportedLevel(level)) = items.first() { Some(*level) } else { None }
}

/// Fails if the other member does not support the store's format level. A member that has an older map sends its level only after
/// the hello, so it has [`LEVEL_TIMEOUT`] for that.
fn check_level(level: u16, supported: Option<u16>, since: Instant) -> Result<(), LinkError> {
    let is_known = supported.is_some() || since.elapsed() >= LEVEL_TIMEOUT;
    let supported = supported.unwrap_or_default();
    if is_known && supported < level { Err(OlderRelease { supported, level }.into()) } else { Ok(()) }
}

/// Sends a member that was removed, and does not know that yet, the newer map.
async fn send_newer_map(stream: &mut Stream, peers: &Peers, hello: &Hello) {
    let Some(map) = peers.shared.map().filter(|map| map.epoch > hello.epoch) else { return };
    let mut frame = FrameWriter::default();
    frame.push(&Item::Map(map.encode()));
    // The peer may have disconnected.
    let _ = timeout(HELLO_TIMEOUT, stream.write_all(&frame.finish())).await;
    let _ = timeout(HELLO_TIMEOUT, stream.shutdown()).await;
}

/// Whether the hello came with a newer map that contains its sender.
fn is_introduced(hello: &Hello, ours: &Map, items: &[Item]) -> bool {
    let maps = items.iter().filter_map(|item| match item {
        Item::Map(map) if hello.epoch > ours.epoch => Map::decode(map.clone()).ok(),
        _ => None,
    });
    maps.into_iter()
        .any(|map| map.cluster == ours.cluster && map.epoch > ours.epoch && map.member(hello.from).is_some())
}

fn check(hello: &Hello, peers: &Peers, items: &[Item]) -> Result<(), LinkError> {
    if hello.to != peers.shared.member {
        return Err(LinkError::OtherMember { expected: hello.to, here: peers.shared.member });
    }
    if hello.from == peers.shared.member {
        return Err(LinkError::SameId { here: hello.from });
    }
    match peers.shared.map() {
        Some(map) if map.cluster != hello.cluster => {
            Err(LinkError::OtherCluster { ours: map.cluster, theirs: hello.cluster })
        }
        Some(map) if map.member(hello.from).is_none() && !is_introduced(hello, &map, items) => {
            Err(LinkError::NotAMember { from: hello.from })
        }
        _ => Ok(()),
    }
}

pub(super) async fn read_frame(
    stream: &mut Stream,
    buffer: &mut BytesMut,
    max_bytes: usize,
) -> Result<Vec<Item>, LinkError> {
    fill(stream, buffer, HEADER_BYTES).await?;
    let header = buffer.split_to(HEADER_BYTES);
    let (length, checksum) = read_header(header[..].try_into().expect("as many bytes as a header has"))?;
    if length > max_bytes {
        return Err(codec::Error::OutOfRange { what: "frame length" }.into());
    }
    let payload = if length < LARGE_BYTES {
        fill(stream, buffer, length).await?;
        // Copy the payload, so that a stored value does not keep the whole read buffer alive.
        Bytes::copy_from_slice(&buffer.split_to(length))
    } else {
        // A large payload has its own buffer, so that the buffer of the link stays small.
        let mut payload = BytesMut::with_capacity(length);
        payload.extend_from_slice(&buffer.split_to(length.min(buffer.len())));
        while payload.len() < length {
            let missing = length - payload.len();
            read_more(stream, &mut (&mut payload).limit(missing)).await?;
        }
        payload.freeze()
    };
    let mut items = read_payload(payload, checksum)?;
    for item in &mut items {
        if let Item::Group(message) = item {
            message.detach(length);
        }
    }
    Ok(items)
}

async fn fill(stream: &mut Stream, buffer: &mut BytesMut, bytes: usize) -> Result<(), LinkError> {
    while buffer.len() < bytes {
        buffer.reserve((bytes - buffer.len()).max(16 * 1024));
        read_more(stream, buffer).await?;
    }
    Ok(())
}

async fn read_more(stream: &mut Stream, buffer: &mut impl BufMut) -> Result<(), LinkError> {
    let read = timeout(READ_TIMEOUT, stream.read_buf(buffer)).await;
    if read.map_err(|_| LinkError::Silent { waited: READ_TIMEOUT })?? == 0 {
        return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
    }
    Ok(())
}
