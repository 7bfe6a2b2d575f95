//! The side of a link that listens.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_access::MemberTlsStep;
use annulus_core::codec::{self};
use annulus_core::frame::{FrameWriter, HEADER_BYTES, Hello, Item, MAX_PAYLOAD_BYTES, read_header, read_payload};
use annulus_core::map::Map;
use annulus_http::Stream;
use annulus_tls::{Peer, Role};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::{LEVEL_TIMEOUT, OlderRelease, Peers, SPEAK_EVERY, send};
use crate::security::Transport;
use crate::security::audit::Event;

/// Name of this port in the audit log.
const PORT: &str = "peer";
/// Most connections from other members at once.
const CONNECTIONS: usize = 2048;
/// A link that brings nothing for so long is given up: whoever waits for an answer on it is told, and asks elsewhere.
const SILENT_AFTER: Duration = SPEAK_EVERY.saturating_mul(4);
/// How long the hello may take.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// A hello comes with a map; nobody who has not said hello may send more.
const MAX_HELLO_BYTES: usize = 4 * 1024 * 1024;

/// Why a link ends.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("the connection broke: {0}")]
    Io(#[from] std::io::Error),
    #[error("what came is no frame: {0}")]
    Frame(#[from] codec::Error),
    #[error("nothing came for {waited:?}: the member hangs, or nothing passes between it and this one")]
    Silent { waited: Duration },
    #[error("the peer port requires TLS with the certificate of a member")]
    Unauthenticated,
    #[error("no hello came in time")]
    NoHelloInTime,
    #[error("it was closed before a hello")]
    Unused,
    #[error("it began with something else than a hello")]
    NoHello,
    #[error("it is of another cluster: {theirs}; this member belongs to {ours}")]
    OtherCluster { ours: annulus_core::id::ClusterId, theirs: annulus_core::id::ClusterId },
    #[error("it says that it is this very member, {here}: two processes run with copies of one volume")]
    Oneself { here: annulus_core::id::MemberId },
    #[error("it is from {from}, which is no member of this cluster")]
    Stranger { from: annulus_core::id::MemberId },
    #[error("it means member {meant}; this is member {here}")]
    OtherMember { meant: annulus_core::id::MemberId, here: annulus_core::id::MemberId },
    #[error(transparent)]
    OlderRelease(#[from] OlderRelease),
}

impl LinkError {
    /// Whether the map says that the member that was meant is here.
    fn is_by_map(&self, peers: &Peers) -> bool {
        let Self::OtherMember { meant, .. } = self else { return false };
        let map = peers.shared.map();
        let in_map = map.as_ref().and_then(|map| map.member(*meant)).map(|member| &member.peer_address);
        in_map == Some(&peers.addresses.own().peer_address)
    }
}

/// Takes connections from other members for as long as the node runs.
pub async fn serve(listener: TcpListener, peers: Peers) {
    let places = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok((stream, address)) = listener.accept().await else {
            // Out of descriptors, or a connection that was gone at once: neither passes quicker by asking again.
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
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
                // A member that has moved is looked for at several addresses.
                Err(error @ (LinkError::OtherMember { .. } | LinkError::Unused)) if !error.is_by_map(&peers) => {
                    tracing::debug!(%address, %error, "peer connection ended")
                }
                Err(error @ LinkError::OlderRelease(_)) => tracing::warn!(%address, %error, "peer connection rejected"),
                Err(error) => tracing::info!(%address, %error, "peer connection ended"),
            }
            drop(place);
        });
    }
}

async fn listen(stream: TcpStream, source: SocketAddr, peers: &Peers) -> Result<(), LinkError> {
    stream.set_nodelay(true)?;
    let handshake = timeout(HELLO_TIMEOUT, peers.security.accept(Stream::Tcp(stream), PORT, Some(source))).await;
    // The audit log has the cause of a failed handshake.
    let (mut stream, opening, transport) =
        handshake.map_err(|_| LinkError::NoHelloInTime)?.map_err(|_| LinkError::Unused)?;
    check_transport(&transport, peers)?;
    let mut buffer = BytesMut::with_capacity(64 * 1024);
    buffer.extend_from_slice(&opening);
    let first = timeout(HELLO_TIMEOUT, read_frame(&mut stream, &mut buffer, MAX_HELLO_BYTES)).await;
    let mut items = match first.map_err(|_| LinkError::NoHelloInTime)? {
        Err(LinkError::Io(_)) if buffer.is_empty() => return Err(LinkError::Unused),
        first => first?,
    };
    let (since, mut supported) = (Instant::now(), supported_level(&items));
    items.retain(|item| !matches!(item, Item::SupportedLevel(_)));
    let mut items = items.into_iter();
    let Some(Item::Hello(hello)) = items.next() else { return Err(LinkError::NoHello) };
    let items: Vec<Item> = items.collect();
    let checked = check(&hello, peers, &items).and_then(|()| check_level(peers.level(), supported, since));
    if let Err(LinkError::Stranger { .. }) = checked {
        say_goodbye(&mut stream, peers, &hello).await;
    }
    checked?;
    if transport != Transport::Plain {
        peers.security.note_tls_peer();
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
        supported = supported_level(&items).or(supported);
        // Until this member belongs to the cluster, there is nothing that a message could be for.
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
async fn say_goodbye(stream: &mut Stream, peers: &Peers, hello: &Hello) {
    let Some(map) = peers.shared.map().filter(|map| map.epoch > hello.epoch) else { return };
    let mut frame = FrameWriter::default();
    frame.push(&Item::Map(map.encode()));
    // It may not be there any more to hear it.
    let _ = timeout(HELLO_TIMEOUT, stream.write_all(&frame.finish())).await;
    let _ = timeout(HELLO_TIMEOUT, stream.shutdown()).await;
}

/// Whether a newer map that came with a hello says that whoever speaks is a member.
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
        return Err(LinkError::OtherMember { meant: hello.to, here: peers.shared.member });
    }
    if hello.from == peers.shared.member {
        return Err(LinkError::Oneself { here: hello.from });
    }
    match peers.shared.map() {
        Some(map) if map.cluster != hello.cluster => {
            Err(LinkError::OtherCluster { ours: map.cluster, theirs: hello.cluster })
        }
        Some(map) if map.member(hello.from).is_none() && !is_introduced(hello, &map, items) => {
            Err(LinkError::Stranger { from: hello.from })
        }
        _ => Ok(()),
    }
}

async fn read_frame(stream: &mut Stream, buffer: &mut BytesMut, most: usize) -> Result<Vec<Item>, LinkError> {
    fill(stream, buffer, HEADER_BYTES).await?;
    let header = buffer.split_to(HEADER_BYTES);
    let (length, checksum) = read_header(header[..].try_into().expect("as many bytes as a header has"))?;
    if length > most {
        return Err(codec::Error::OutOfRange { what: "frame length" }.into());
    }
    fill(stream, buffer, length).await?;
    // A copy of its own: a value that is kept must not keep the whole of the read buffer.
    let payload = Bytes::copy_from_slice(&buffer.split_to(length));
    Ok(read_payload(payload, checksum)?)
}

async fn fill(stream: &mut Stream, buffer: &mut BytesMut, bytes: usize) -> Result<(), LinkError> {
    while buffer.len() < bytes {
        buffer.reserve((bytes - buffer.len()).max(16 * 1024));
        let read = timeout(SILENT_AFTER, stream.read_buf(buffer)).await;
        if read.map_err(|_| LinkError::Silent { waited: SILENT_AFTER })?? == 0 {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(())
}
