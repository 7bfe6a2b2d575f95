//! Reads server-sent events from one member after another. The client and the sidecar share it.
//!
//! # Invariants
//!
//! - Only a complete event advances the id that a new connection continues from.
//! - A watch is open only when it has an id. Without one, a new connection would start later and miss changes.
//! - A reset continues only if this reader has received its start.

use std::time::Duration;

use annulus_api::header::{CONTINUE_RESET, LAST_EVENT_ID, PREFER};
use annulus_api::watch::EventName;
use bytes::{Bytes, BytesMut};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use rand::RngExt;
use tokio::time::{Instant, sleep, timeout_at};

use crate::call::{Call, Complete};
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Error, Result, unexpected_read};
use crate::long_body::READ_BUFFER_BYTES;
use crate::options::with_timeout;
use crate::problem::Problem;
use crate::rejection::read_refusal;
use crate::response_memory::{GrowingBuffer, MemoryLimit, ResponseMemory};
use crate::successor::is_not_primary;
use crate::transfer::Download;
use crate::transport::{MAX_RESPONSE_BYTES, Message, Reply};
use crate::verdict::Safety;

/// The longest time without an event that a watch requests.
pub(crate) const PROGRESS: Duration = Duration::from_secs(2);
/// A member that sends nothing for this time has failed.
const SILENCE: Duration = Duration::from_secs(5);
/// Timeout of one round of attempts to reconnect. A frozen member costs a quarter of it.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// A connection that lasted this long is replaced without a delay. For shorter ones, the delay doubles up to this time.
pub(super) const STABLE_AFTER: Duration = Duration::from_secs(1);
const FIRST_DELAY: Duration = Duration::from_millis(20);

/// An event or a comment, with its final blank line.
#[derive(Debug)]
pub(crate) struct Block(pub(crate) Bytes);

impl Block {
    /// Returns the value of the line `name: value`.
    pub(crate) fn field(&self, name: &str) -> Option<&[u8]> {
        let mut lines = self.0.split(|byte| *byte == b'\n');
        lines.find_map(|line| line.strip_prefix(name.as_bytes())?.strip_prefix(b":")).map(<[u8]>::trim_ascii_start)
    }
}

/// The reason why a watch did not start.
pub(crate) enum OpenError {
    /// The last response of a member.
    Rejected(Box<Reply>),
    Failed(Error),
}

/// A watch, with its current connection.
pub(crate) struct Reader {
    client: Client,
    path: PathAndQuery,
    headers: HeaderMap,
    last_id: Option<HeaderValue>,
    connection: Option<Connection>,
    memory: GrowingBuffer,
    /// Whether the path has an id to start from.
    has_start: bool,
    /// The event that opened the watch.
    first: Option<Block>,
    /// The reason why the last connection ended.
    last_error: String,
    /// Whether the last connection ended because the store is not a primary.
    needs_primary: bool,
    delay: Duration,
}

struct Connection {
    member: Authority,
    body: Download<Incoming>,
    since: Instant,
    buffer: BytesMut,
    /// Length of the start of `buffer` that has no blank line.
    searched: usize,
}

/// Returns the header for an id, or `None` if the text can't be an id.
pub(crate) fn id_header(id: &[u8]) -> Option<HeaderValue> {
    HeaderValue::from_bytes(id).ok().filter(|id| !id.is_empty())
}

impl Reader {
    /// `memory` limits the size of an event.
    pub(crate) fn new(
        client: Client,
        path: PathAndQuery,
        headers: HeaderMap,
        last_id: Option<HeaderValue>,
        memory: ResponseMemory,
    ) -> Self {
        let (memory, last_error) = (memory.growing_buffer(), "no member sent an event".to_owned());
        Self {
            client,
            path,
            headers,
            last_id,
            connection: None,
            memory,
            has_start: false,
            first: None,
            last_error,
            needs_primary: false,
            delay: Duration::ZERO,
        }
    }

    /// Records that the path has the parameter `from`.
    pub(crate) fn with_start_in_path(self, has_start: bool) -> Self {
        Self { has_start, ..self }
    }

    /// Returns the id from which the next connection continues.
    #[cfg(feature = "sidecar")]
    pub(crate) fn last_id(&self) -> Option<&[u8]> {
        self.last_id.as_ref().map(HeaderValue::as_bytes)
    }

    /// Connects, and waits for the first id if the watch has none.
    pub(crate) async fn open(mut self, time: Duration) -> std::result::Result<Self, OpenError> {
        let deadline = Instant::now() + time;
        self.connect(time).await?;
        while self.last_id.is_none() && !self.has_start {
            let Ok(block) = timeout_at(deadline, self.next()).await else {
                return Err(OpenError::Failed(Error::Unavailable {
                    reason: self.last_error,
                    overloaded: false,
                    attempts: 1,
                }));
            };
            let block = block.map_err(OpenError::Failed)?;
            self.first = self.last_id.is_some().then_some(block);
        }
        Ok(self)
    }

    async fn connect(&mut self, time: Duration) -> std::result::Result<(), OpenError> {
        let mut headers = self.headers.clone();
        headers.extend(self.last_id.clone().map(|id| (LAST_EVENT_ID, id)));
        let complete = |message: &mut Message, left| message.path = with_timeout(&message.path, left);
        let complete: Option<&Complete<'_>> = Some(&complete);
        let call = Call {
            target: Target::AnyMember,
            message: Message { method: Method::GET, path: self.path.clone(), headers, body: Bytes::new() },
            complete,
            safety: Safety::Read,
            earlier_store: None,
            time,
            attempt_timeout: None,
            max_attempts: self.client.max_attempts(),
            response_memory: ResponseMemory::uncounted(MAX_RESPONSE_BYTES).streaming(),
        };
        let mut reply = self.client.relay(call).await.map_err(|failed| OpenError::Failed(failed.error))?;
        if reply.status != StatusCode::OK {
            return Err(OpenError::Rejected(Box::new(reply)));
        }
        let stream =
            reply.long_body.take().ok_or_else(|| OpenError::Failed(unexpected_read("not a stream of events")))?;
        let (body, member) = stream.into_parts();
        let (body, since) = (body.with_longest_pause(SILENCE), Instant::now());
        self.connection = Some(Connection { member, body, since, buffer: BytesMut::new(), searched: 0 });
        Ok(())
    }

    /// Returns the next block that has already arrived.
    pub(crate) fn next_buffered(&mut self) -> Option<Block> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        let Connection { buffer, searched, .. } = self.connection.as_mut()?;
        let Some(end) = buffer[*searched..].windows(2).position(|pair| pair == b"\n\n") else {
            *searched = buffer.len().saturating_sub(1);
            return None;
        };
        let block = Block(buffer.split_to(std::mem::take(searched) + end + 2).freeze());
        if block.0.len() > READ_BUFFER_BYTES {
            // Otherwise the rest would keep the large buffer.
            *buffer = BytesMut::from(&buffer[..]);
        }
        match block.field("event").and_then(|name| EventName::parse(str::from_utf8(name).ok()?)) {
            Some(EventName::Error) => {
                let problem = Problem::read(503, block.field("data").unwrap_or_default());
                self.needs_primary = is_not_primary(&problem);
                self.disconnect(problem.detail);
                return None;
            }
            Some(EventName::Reset) => drop(self.headers.insert(PREFER, HeaderValue::from_static(CONTINUE_RESET))),
            _ => {}
        }
        self.last_id = block.field("id").and_then(id_header).or(self.last_id.take());
        Some(block)
    }

    /// Waits for the next block. Reconnects until an error is permanent.
    pub(crate) async fn next(&mut self) -> Result<Block> {
        loop {
            if let Some(block) = self.next_buffered() {
                return Ok(block);
            }
            let Some(Connection { body, buffer, .. }) = &mut self.connection else {
                self.reconnect().await?;
                continue;
            };
            match self.memory.resize(buffer.len()) {
                Ok(()) => {}
                Err(limit @ MemoryLimit::TooLong(_)) => return Err(limit.error(1)),
                Err(limit) => {
                    self.disconnect(limit.to_string());
                    continue;
                }
            }
            match body.frame().await {
                Some(Ok(frame)) => buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                Some(Err(error)) => self.disconnect(error.to_string()),
                None => self.disconnect("the member closed the connection".to_owned()),
            }
        }
    }

    fn disconnect(&mut self, reason: String) {
        let Some(Connection { member, since, .. }) = self.connection.take() else { return };
        tracing::debug!(%member, reason, "a watch reconnects");
        self.client.directory().reach.mark_down(&member);
        self.last_error = format!("{member}: {reason}");
        let _ = self.memory.resize(0);
        if since.elapsed() >= STABLE_AFTER {
            self.delay = Duration::ZERO;
        }
    }

    async fn reconnect(&mut self) -> Result<()> {
        let delay = self.delay.mul_f64(rand::rng().random_range(0.5..1.0));
        self.delay = (2 * self.delay).clamp(FIRST_DELAY, STABLE_AFTER);
        sleep(delay).await;
        let directory = self.client.directory();
        if let Some(table) = directory.current().filter(|_| std::mem::take(&mut self.needs_primary)) {
            Box::pin(directory.seek_successor(&table, Instant::now() + RECONNECT_TIMEOUT)).await;
        }
        directory.count_retry();
        match self.connect(RECONNECT_TIMEOUT).await {
            Ok(()) | Err(OpenError::Failed(Error::Unavailable { .. })) => Ok(()),
            Err(OpenError::Rejected(reply)) if reply.retry_after().is_some() || reply.status.is_server_error() => {
                Ok(())
            }
            Err(OpenError::Rejected(reply)) => Err(read_refusal(&reply)),
            Err(OpenError::Failed(error)) => Err(error),
        }
    }
}
