//! The connecting side of a link: finds a member, sends frames, and reconnects.
//!
//! ```text
//!  address in the map ──connect─┐
//!  other addresses ──a little later, connect─┴─▶ hello ─▶ accepted by the expected member ─▶ frames
//! ```

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::clones::PROCESS_LEVEL;
use annulus_core::flow::payload::LARGE_BYTES;
use annulus_core::frame::{FrameWriter, HEADER_BYTES, Hello, Item, MAX_PAYLOAD_BYTES};
use annulus_core::id::MemberId;
use annulus_core::map::{Map, MemberState};
use annulus_core::recovery::Phase;
use annulus_http::Stream;
use bytes::BytesMut;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::{ADVERTISED_LEVEL, KEEPALIVE_INTERVAL, LEVEL_TIMEOUT, OlderRelease, Peers, claims, describe, send};
use crate::runtime::{IS_CLONE, LinkState, QueuedFrame};
use crate::security::handshake;
use annulus_net::names;

/// Initial and maximum backoff after a failed attempt.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// A link that ends sooner counts as rejected, and does not reset the backoff. Fast retries would fill both logs.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// Time between the attempts at two addresses of a member.
const STAGGER: Duration = Duration::from_millis(50);
/// One in this many attempts also tries the configured peers.
const SEARCH_EVERY: u32 = 8;
/// Maximum time that an attempt waits for another one that is already connected.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time within which the wrong member closes a connection.
const CLOSED_WITHIN: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// `TCP_USER_TIMEOUT`: a link is closed if sent data is not acknowledged within this time.
#[cfg(target_os = "linux")]
const ACK_TIMEOUT: Duration = Duration::from_secs(4);
/// Time for the other member to read the rest of a connection that is replaced. It closes the new one after 2 s of silence.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of frames in one write.
const BATCH: usize = 64;

/// A connection that a member has accepted as a link.
struct Accepted {
    stream: Stream,
    /// The first bytes that the member has sent.
    received: BytesMut,
    address: String,
}

impl Accepted {
    fn is_tls(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }
}

/// Keeps a link to a member connected and sends its queued frames, until the member is removed from the map.
pub async fn dial(peers: Peers, member: MemberId) {
    let Some((mut frames, state)) = peers.links.add(member) else { return };
    let mut maps = peers.shared.map_changes();
    let mut backoff = MIN_BACKOFF;
    // The last logged error, to avoid repeating it.
    let mut logged = String::new();
    for attempt in 0_u32.. {
        if peers.shared.phase() == Phase::GivenUp {
            break;
        }
        let Some(in_map) = address(&peers, member) else {
            if peers.shared.map().is_some_and(|map| map.member(member).is_none()) {
                break;
            }
            // Another member has taken its address. Wait for the next map.
            if maps.changed().await.is_err() {
                break;
            }
            continue;
        };
        let searches = attempt.is_multiple_of(SEARCH_EVERY);
        let accepted = tokio::select! {
            accepted = connect(&peers, member, &in_map, searches) => accepted,
            () = moved_away(&mut maps, &peers, member, &in_map, &in_map) => continue,
        };
        match accepted {
            Ok(accepted) => {
                let (since, address) = (Instant::now(), accepted.address.clone());
                state.set_connected(true);
                peers.addresses.set_link(member, Some(&address));
                logged.clear();
                tracing::info!(peer = %member, address, tls = accepted.is_tls(), "link up");
                let error = tokio::select! {
                    error = run_link(accepted, &mut frames, &state, &peers, member) => error,
                    () = moved_away(&mut maps, &peers, member, &in_map, &address) => io::Error::other("the member was removed or has a new address in the map"),
                    () = restarted_elsewhere(&peers, member, &in_map, &address) => io::Error::other("the member has restarted with another address"),
                };
                state.set_connected(false);
                peers.addresses.set_link(member, None);
                drop_queued(&mut frames);
                peers.lost(member);
                tracing::warn!(peer = %member, error = %describe(&error), "link down");
                if since.elapsed() >= STABLE_AFTER {
                    backoff = MIN_BACKOFF;
                }
            }
            Err(ConnectError::Rejected(error)) if logged != error.to_string() => {
                logged = error.to_string();
                tracing::warn!(peer = %member, address = in_map, error = logged, "no link");
            }
            Err(error) => tracing::debug!(peer = %member, %error, "no link yet"),
        }
        tokio::select! {
            () = sleep(backoff) => backoff = (backoff * 2).min(MAX_BACKOFF),
            () = peers.addresses.connected(member) => backoff = MIN_BACKOFF,
            () = moved_away(&mut maps, &peers, member, &in_map, &in_map) => backoff = MIN_BACKOFF,
        }
    }
    peers.links.remove(member);
    tracing::info!(peer = %member, "closed the link, because one side is no longer a member");
}

/// Returns a member's peer address. Returns `None` if it is not in the map, or if it is leaving and another member has
/// that address.
fn address(peers: &Peers, member: MemberId) -> Option<String> {
    let map = peers.shared.map()?;
    let known = map.member(member)?;
    let is_taken = |other: &annulus_core::map::Member| {
        other.id != member && other.state != MemberState::Leaving && other.peer_address == known.peer_address
    };
    let taken = known.state == MemberState::Leaving && map.members.iter().any(is_taken);
    (!taken).then(|| known.peer_address.clone())
}

/// Waits until the map has neither of these addresses for the member.
async fn moved_away(
    maps: &mut watch::Receiver<Option<Arc<Map>>>,
    peers: &Peers,
    member: MemberId,
    was_at: &str,
    is_at: &str,
) {
    while maps.changed().await.is_ok() {
        if address(peers, member).is_none_or(|now| now != was_at && now != is_at) {
            return;
        }
    }
    std::future::pending().await
}

/// Waits until the member advertises a new address other than that of the link. A frozen process would keep the link open.
async fn restarted_elsewhere(peers: &Peers, member: MemberId, in_map: &str, link: &str) {
    // The process may freeze before it has advertised an address.
    let current = || peers.addresses.advertised(member).unwrap_or_else(|| in_map.to_owned());
    let mut known = current();
    loop {
        sleep(KEEPALIVE_INTERVAL).await;
        let advertised = current();
        // Below that level, the new address may be that of a clone.
        if advertised != known && advertised != link && peers.level() >= PROCESS_LEVEL {
            return;
        }
        known = advertised;
    }
}

/// The reason why a link could not be established.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error(transparent)]
    NoConnection(#[from] io::Error),
    /// There was a connection, and the other side did not accept it as a link.
    #[error("{}", describe(.0))]
    Rejected(io::Error),
}

/// Connects to the first candidate address that accepts the link. Restarts if an incoming connection reveals another
/// address. With `searches`, also tries the configured peers.
async fn connect(peers: &Peers, member: MemberId, in_map: &str, searches: bool) -> Result<Accepted, ConnectError> {
    loop {
        let addresses = peers.addresses.of(member, in_map, searches);
        let connecting = connect_to_any(peers, member, in_map, &addresses);
        tokio::pin!(connecting);
        loop {
            tokio::select! {
                accepted = &mut connecting => return accepted,
                () = peers.addresses.connected(member) => {
                    if peers.addresses.of(member, in_map, searches) != addresses {
                        break;
                    }
                }
            }
        }
    }
}

async fn connect_to_any(
    peers: &Peers,
    member: MemberId,
    in_map: &str,
    addresses: &[String],
) -> Result<Accepted, ConnectError> {
    // The member must not get two links at once: the end of one would look like that of the other.
    let turn = Mutex::new(());
    let attempt = async |number: u32, address: &String| {
        sleep(STAGGER * number).await;
        connect_to(peers, member, address, address != in_map, &turn).await
    };
    let attempts = (0..).zip(addresses).map(|(number, address)| {
        let attempt = &attempt;
        async move { (address, attempt(number, address).await) }
    });
    let mut attempts: FuturesUnordered<_> = attempts.collect();
    let mut last_error =
        ConnectError::NoConnection(io::Error::other("the map has an old address, and no other one is known"));
    while let Some((address, ended)) = attempts.next().await {
        match ended {
            Ok(accepted) => return Ok(accepted),
            Err(error) if address == in_map => last_error = error,
            Err(error) => tracing::debug!(peer = %member, address, %error, "the member was not found at this address"),
        }
    }
    Err(last_error)
}

/// Connects to an address, and waits until the other side has accepted the link. `is_hint`: the address may belong to another member.
async fn connect_to(
    peers: &Peers,
    member: MemberId,
    address: &str,
    is_hint: bool,
    turn: &Mutex<()>,
) -> Result<Accepted, ConnectError> {
    // Resolve the name each time, because a restarted pod has another address.
    let found = names::resolve(address, CONNECT_TIMEOUT).await?;
    let mut last_error = ConnectError::NoConnection(io::Error::other(format!("`{address}` has no address")));
    for ip in &found {
        let within = CONNECT_TIMEOUT / u32::try_from(found.len()).unwrap_or(u32::MAX);
        last_error = match open(ip, within).await {
            Ok(stream) => {
                let _turn = timeout(TURN_TIMEOUT, turn.lock()).await;
                match greet(peers, member, stream, is_hint).await {
                    Ok((stream, received)) => return Ok(Accepted { stream, received, address: address.to_owned() }),
                    Err(error) => ConnectError::Rejected(annulus_tls::explain(&error).map_or(error, io::Error::other)),
                }
            }
            Err(error) => ConnectError::NoConnection(error),
        };
    }
    Err(last_error)
}

async fn open(ip: &SocketAddr, within: Duration) -> io::Result<TcpStream> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no connection to {ip} within {within:?}"));
    let stream = timeout(within, TcpStream::connect(ip)).await.map_err(late)??;
    stream.set_nodelay(true)?;
    // A machine can disappear without closing its connections, while the member restarts elsewhere under the same name.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(ACK_TIMEOUT))?;
    Ok(stream)
}

/// Starts TLS if links use it, sends the hello, and returns the first bytes of the response.
async fn greet(peers: &Peers, member: MemberId, stream: TcpStream, is_hint: bool) -> io::Result<(Stream, BytesMut)> {
    let tls = peers.security.link_tls(peers.level());
    let mut stream = timeout(LEVEL_TIMEOUT, handshake::connect(tls, stream)).await??;
    let map = peers.shared.map().ok_or_else(|| io::Error::other("there is no map"))?;
    // Releases of format level 0 reject frames with a level. They may do so only if the map has one.
    let mut frame = if map.level == 0 { FrameWriter::default() } else { FrameWriter::with_level() };
    let (cluster, from, epoch) = (map.cluster, peers.shared.member, map.epoch);
    frame.push(&Item::Hello(Hello { cluster, from, to: member, epoch }));
    frame.push(&Item::Map(map.encode()));
    if map.level >= PROCESS_LEVEL {
        frame.push(&claims::own(peers));
    }
    timeout(WRITE_TIMEOUT, send(&mut stream, &frame.finish())).await??;
    let received = first_response(peers, &mut stream, is_hint).await?;
    Ok((stream, received))
}

/// Waits for the first bytes from the other member. Without this wait, a paused member would look like one whose
/// release is too old.
///
/// Releases of format level 0 send nothing. So a store of that level waits only at a hinted address, to see whether
/// another member closes the connection.
async fn first_response(peers: &Peers, stream: &mut Stream, is_hint: bool) -> io::Result<BytesMut> {
    let mut received = BytesMut::new();
    let waits = if peers.level() > 0 { LEVEL_TIMEOUT } else { CLOSED_WITHIN };
    if peers.level() == 0 && !is_hint {
        return Ok(received);
    }
    match timeout(waits, claims::read_acceptance(peers, stream, &mut received)).await {
        Ok(Ok(0)) => Err(closed(peers, 0)),
        Ok(Ok(_)) => Ok(received),
        Ok(Err(error)) => Err(error),
        Err(_) if peers.level() == 0 => Ok(received),
        Err(_) => {
            let reason = format!(
                "the member accepts connections, but did not respond within {LEVEL_TIMEOUT:?}: it is paused or overloaded"
            );
            Err(io::Error::other(reason))
        }
    }
}

/// Sends frames until the link fails, and returns the error.
async fn run_link(
    mut current: Accepted,
    frames: &mut mpsc::Receiver<QueuedFrame>,
    state: &Arc<LinkState>,
    peers: &Peers,
    member: MemberId,
) -> io::Error {
    loop {
        let _counted = (!current.is_tls()).then(|| peers.security.count_plain_link());
        let next = match send_frames(&mut current, frames, state, peers, member).await {
            Ok(next) => next,
            Err(error) => return error,
        };
        if let Err(error) = hand_over(std::mem::replace(&mut current, next).stream).await {
            return error;
        }
        tracing::info!(peer = %member, tls = current.is_tls(), "the link continues on a new connection");
    }
}

/// Waits until the policy turns TLS on or off, and returns a second connection to the member.
async fn replacement(peers: &Peers, member: MemberId, address: &str, is_tls: bool) -> Accepted {
    let mut has_logged = false;
    loop {
        sleep(KEEPALIVE_INTERVAL).await;
        if peers.security.link_tls(peers.level()).is_some() == is_tls {
            continue;
        }
        match connect_to(peers, member, address, false, &Mutex::new(())).await {
            Ok(accepted) => return accepted,
            Err(_) if has_logged => {}
            Err(error) => tracing::warn!(peer = %member, %error, tls = is_tls, "the link stays on its old connection"),
        }
        has_logged = true;
    }
}

/// Ends a connection that is replaced. The other member closes it when it has read all frames, so none is lost or overtaken.
async fn hand_over(mut old: Stream) -> io::Result<()> {
    let mut frame = FrameWriter::default();
    frame.push(&Item::Handover);
    let closing = async {
        send(&mut old, &frame.finish()).await?;
        while matches!(old.read(&mut [0; 64]).await, Ok(1..)) {}
        Ok(())
    };
    timeout(HANDOVER_TIMEOUT, closing).await?
}

/// Sends frames until the connection fails or has a replacement. For what the other side sends, see [`Peers::read_responses`].
async fn send_frames(
    current: &mut Accepted,
    frames: &mut mpsc::Receiver<QueuedFrame>,
    state: &Arc<LinkState>,
    peers: &Peers,
    member: MemberId,
) -> io::Result<Accepted> {
    let mut replacement = Box::pin(replacement(peers, member, &current.address, current.is_tls()));
    let Accepted { stream, received, .. } = current;
    let mut batch = Vec::with_capacity(BATCH);
    let since = Instant::now();
    peers.read_responses(member, state, received);
    if state.supported_level() > 0 {
        push(&mut batch, state, FrameWriter::with_level());
    }
    // The first tick of `due` completes immediately.
    let (mut has_advertised, mut has_claimed) = (false, false);
    let mut due = interval(KEEPALIVE_INTERVAL);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            next = &mut replacement, if batch.is_empty() => return Ok(next),
            read = stream.read_buf(received) => {
                match read {
                    Ok(bytes) if bytes > 0 && received.len() <= HEADER_BYTES + MAX_PAYLOAD_BYTES => {}
                    Ok(_) => return Err(closed(peers, state.supported_level())),
                    Err(error) => return Err(error),
                }
                let before = state.supported_level();
                peers.read_responses(member, state, received);
                if before == state.supported_level() {
                    continue;
                }
                push(&mut batch, state, FrameWriter::with_level());
            }
            count = frames.recv_many(&mut batch, BATCH) => {
                if count == 0 {
                    return Err(io::Error::other("the node is stopping"));
                }
            }
            _ = due.tick() => {
                let (level, supported) = (peers.level(), state.supported_level());
                if supported < level && since.elapsed() >= LEVEL_TIMEOUT {
                    return Err(io::Error::other(OlderRelease { supported, level }));
                }
                if peers.shared.is_clone() {
                    return Err(io::Error::other(IS_CLONE));
                }
                let mut frame = FrameWriter::default();
                if level >= PROCESS_LEVEL && !std::mem::replace(&mut has_claimed, true) {
                    frame.push(&claims::own(peers));
                }
                if !has_advertised && level >= ADVERTISED_LEVEL {
                    frame.push(&Item::Advertised(peers.addresses.own().clone()));
                    has_advertised = true;
                }
                push(&mut batch, state, frame);
            }
        }
        match timeout(WRITE_TIMEOUT, send_batch(stream, &mut batch)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(io::Error::other("a write timed out, because the other member does not read")),
        }
    }
}

/// Sends and removes all frames. Small frames share a write, and large ones are not copied.
async fn send_batch(stream: &mut Stream, batch: &mut Vec<QueuedFrame>) -> io::Result<()> {
    let is_single = batch.len() == 1;
    let mut joined = Vec::new();
    for frame in batch.drain(..) {
        if frame.bytes().len() < LARGE_BYTES && !is_single {
            joined.extend_from_slice(frame.bytes());
            continue;
        }
        stream.write_all(&std::mem::take(&mut joined)).await?;
        stream.write_all(frame.bytes()).await?;
    }
    send(stream, &joined).await
}

fn push(batch: &mut Vec<QueuedFrame>, state: &Arc<LinkState>, frame: FrameWriter) {
    batch.push(QueuedFrame::new(frame.finish(), state));
}

/// The error when the other member closes the connection. Releases of format level 0 do so at once if the store has a higher level.
fn closed(peers: &Peers, supported: u16) -> io::Error {
    let level = peers.level();
    let hint = if supported < level {
        format!(
            ". If its release does not support format level {level}, start it with the release that the others run, or a newer one"
        )
    } else {
        String::new()
    };
    io::Error::other(format!("the other member closed the connection; its log has the reason{hint}"))
}

/// Discards the frames of a lost link. They would be stale on the next connection.
fn drop_queued(frames: &mut mpsc::Receiver<QueuedFrame>) {
    while frames.try_recv().is_ok() {}
}
