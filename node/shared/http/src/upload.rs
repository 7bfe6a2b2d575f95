//! Reads the bodies of requests within limits on their size, their pace and the memory of all of them.
//!
//! A body may take as long as it needs while it makes progress. One that stalls or trickles ends with 408, because it holds memory.

use std::borrow::BorrowMut;
use std::time::Duration;

use annulus_types::quantity::readable;
use bytes::{Bytes, BytesMut};
use http::Version;
use http::header::EXPECT;
use http::request::Parts;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body as _;
use tokio::time::{Instant, timeout, timeout_at};

use crate::malformed;
use crate::memory::Memory;
use crate::problem::{Kind, Problem};
use crate::quota::Reservation;
use crate::request_body::{BodyError, RequestBody};

/// Bytes of a body that must arrive within its timeout, unless it ends before. With a timeout of 30 s, that is about 1 kB/s.
pub const PACE_BYTES: usize = 32 * 1024;

/// Largest body of a rejected request that is read, and the time for it.
const DISCARDED_BYTES: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(250);

/// Limits for the bodies of requests.
#[derive(Debug, Clone, Copy)]
pub struct Limits<'a> {
    /// Maximum size of this body.
    pub bytes: usize,
    /// Memory for all bodies.
    pub memory: &'a Memory,
    /// Time for each [`PACE_BYTES`] to arrive.
    pub timeout: Duration,
}

/// Reads the body of a request. Keep the reservation until the request has its response.
pub async fn read(mut body: impl BorrowMut<RequestBody>, limits: Limits<'_>) -> Result<(Bytes, Reservation), Problem> {
    let body = body.borrow_mut();
    // A body that never fits into the memory is too large. Retrying it later would not help.
    let limits = Limits { bytes: limits.bytes.min(limits.memory.quota.limit()), ..limits };
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if declared > limits.bytes {
        return Err(too_large(limits.bytes, body.size_hint().exact()));
    }
    let mut reservation = limits.memory.reserve(declared).map_err(Problem::closing)?;
    let body = collect(body, declared, limits, &mut reservation).await?;
    Ok((body, reservation))
}

/// Discards the rest of a rejected request's body if it is short. Otherwise the problem announces that the connection closes: without
/// that, the client would send its next write on it, and not learn the outcome.
pub async fn discard(parts: &Parts, body: &mut RequestBody, problem: Problem) -> Problem {
    if problem.closes() || skip(parts, body).await { problem } else { problem.closing() }
}

/// Discards the rest of a body if it is short. Returns whether the connection can serve another request.
pub async fn skip(parts: &Parts, body: &mut RequestBody) -> bool {
    // HTTP/2 can reset one stream, but curl 7 then loses the response. A body without a length can be an endless stream of gRPC.
    let is_http2 = parts.version == Version::HTTP_2;
    if body.is_end_stream() || (is_http2 && body.size_hint().exact().is_none()) {
        return true;
    }
    // Reading would ask the client for a body that it has not sent yet.
    if parts.headers.contains_key(EXPECT) || body.size_hint().lower() > DISCARDED_BYTES as u64 {
        return is_http2;
    }
    // No memory is reserved for this body, so each part is dropped at once.
    let emptied = Limited::new(body, DISCARDED_BYTES).map_frame(|frame| frame.map_data(|_| Bytes::new()));
    matches!(timeout(DISCARD_TIMEOUT, emptied.collect()).await, Ok(Ok(_))) || is_http2
}

/// The pace of a body.
#[derive(Debug)]
pub struct Pace {
    timeout: Duration,
    deadline: Instant,
    /// Bytes since the deadline was set.
    recent: usize,
}

impl Pace {
    /// Starts the time for the next [`PACE_BYTES`].
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, deadline: Instant::now() + timeout, recent: 0 }
    }

    /// Returns the time at which the body has stalled.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Counts received bytes.
    pub fn count(&mut self, bytes: usize) {
        self.recent += bytes;
        if self.recent >= PACE_BYTES {
            *self = Self::new(self.timeout);
        }
    }

    /// Returns the problem of a body that has stalled after `total` bytes.
    pub fn too_slow(&self, total: usize) -> Problem {
        let (recent, seconds) = (self.recent, self.timeout.as_secs());
        let detail = format!(
            "the body stalled: {recent} bytes arrived within {seconds}s, {total} in all; a body may take longer if {PACE_BYTES} bytes \
             arrive in that time"
        );
        Problem::new(Kind::BodyTimeout, detail).closing()
    }
}

async fn collect(
    body: &mut RequestBody,
    declared: usize,
    limits: Limits<'_>,
    reservation: &mut Reservation,
) -> Result<Bytes, Problem> {
    let mut first = Bytes::new();
    let mut joined = BytesMut::new();
    let (mut total, mut reserved) = (0_usize, declared);
    let mut pace = Pace::new(limits.timeout);
    while let Some(frame) = timeout_at(pace.deadline, body.frame()).await.map_err(|_| pace.too_slow(total))? {
        let frame = frame.map_err(|error| unreadable(&error))?;
        // Trailers have no meaning here.
        let Ok(data) = frame.into_data() else { continue };
        total = total.saturating_add(data.len());
        pace.count(data.len());
        if total > limits.bytes {
            return Err(too_large(limits.bytes, None));
        }
        if total > reserved {
            if !reservation.grow(total - reserved) {
                return Err(limits.memory.exhausted().closing());
            }
            reserved = total;
        }
        // A small body arrives in one part and is not copied.
        if first.is_empty() && joined.is_empty() {
            first = data;
        } else {
            if joined.is_empty() {
                joined.reserve(declared.max(total));
                joined.extend_from_slice(&std::mem::take(&mut first));
            }
            joined.extend_from_slice(&data);
        }
    }
    Ok(if joined.is_empty() { first } else { joined.freeze() })
}

/// The problem of a body that has ended early.
pub fn unreadable(error: &BodyError) -> Problem {
    match error {
        BodyError::Backlog => Problem::temporary(Kind::Overloaded, format!("{error}; nothing was changed")),
        BodyError::Connection(error) => {
            let reason = malformed::body(error);
            Problem::new(Kind::MalformedRequest, format!("the body cannot be read: {reason}")).closing()
        }
    }
}

/// The problem of a body with more bytes than the limit. `found` is its size, if the client has declared it.
pub fn too_large(limit: usize, found: Option<u64>) -> Problem {
    exceeded("the body", limit, found, "send less; nothing was changed").closing()
}

/// The problem of a body or a value, named `what`, with more bytes than the limit.
pub fn exceeded(what: &str, limit: usize, found: Option<u64>, remedy: &str) -> Problem {
    let most = readable(limit as u64);
    let problem = |detail: String| Problem::new(Kind::BodyTooLarge, detail).with("limit", limit);
    match found {
        Some(bytes) => {
            problem(format!("{what} has {}, and the limit is {most}; {remedy}", readable(bytes))).with("found", bytes)
        }
        None => problem(format!("{what} has more than the limit of {most}; {remedy}")),
    }
}

/// Returns the size in a problem of [`exceeded`], if it is known.
pub fn found_bytes(problem: &Problem) -> Option<u64> {
    problem.body().other.get("found")?.as_u64()
}
