//! Reads the messages of a call, within the limits on the memory and the pace of bodies.

use std::sync::Arc;

use annulus_etcd::{Format, MAX_JSON_BYTES, Message, Splitter, Status, is_beyond_limits, max_json_bytes};
use annulus_http::upload::Pace;
use annulus_http::{BodyError, Kind, Problem, RequestBody, Reservation};
use annulus_types::keyspace::RequestLimits;
use bytes::Bytes;
use futures_util::future::poll_immediate;
use http_body_util::BodyExt;
use tokio::time::timeout_at;

use super::call::Call;
use super::errors;
use crate::http::state::resources::Resources;
use crate::router::Router;

/// The messages from the client.
pub(super) struct Requests {
    resources: Arc<Resources>,
    format: Format,
    /// `None` after its end.
    body: Option<RequestBody>,
    /// The message of a call that has one, after it has arrived.
    whole: Option<Bytes>,
    splitter: Splitter,
    /// Covers the splitter and the last message.
    memory: Reservation,
    /// Set while the rest of a message is awaited.
    pace: Option<Pace>,
    /// Limit on the bytes in the splitter.
    limit: usize,
    /// Those of the keyspace, after a request has exceeded the default ones.
    raised: Option<RequestLimits>,
    /// Whether a part of the body was dropped.
    is_truncated: bool,
}

impl Requests {
    /// Reads the messages as they arrive.
    pub(super) fn streamed(
        resources: &Arc<Resources>,
        format: Format,
        body: RequestBody,
        limit: usize,
    ) -> Result<Self, Status> {
        let memory = resources.memory.quota.take(0).ok_or_else(|| errors::out_of_memory(resources))?;
        let mut requests = Self { body: Some(body), limit, ..Self::new(resources, format, memory) };
        requests.splitter.limit_unpacked(limit);
        Ok(requests)
    }

    /// Reads the messages from a complete JSON body.
    pub(super) fn of_json(resources: &Arc<Resources>, body: Bytes, memory: Reservation, is_stream: bool) -> Self {
        let mut requests = Self::new(resources, Format::Json, memory);
        match is_stream {
            true => requests.splitter.push(body),
            false => requests.whole = Some(body),
        }
        requests
    }

    fn new(resources: &Arc<Resources>, format: Format, memory: Reservation) -> Self {
        let (resources, splitter) = (Arc::clone(resources), Splitter::new(format));
        Self {
            resources,
            format,
            body: None,
            whole: None,
            splitter,
            memory,
            pace: None,
            limit: MAX_JSON_BYTES,
            raised: None,
            is_truncated: false,
        }
    }

    /// Whether the client can send further messages.
    pub(super) fn is_open(&self) -> bool {
        self.body.is_some()
    }

    /// Counts further memory of the request, until this is dropped.
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes == 0 || self.memory.grow(bytes) { Ok(()) } else { Err(errors::out_of_memory(&self.resources)) }
    }

    /// Returns the message of a call that has exactly one.
    pub(super) async fn only<M: Message>(&mut self) -> Result<M, Status> {
        self.receive_only().await?;
        M::read(self.format, self.whole.take().ok_or_else(incomplete)?)
    }

    /// Like [`Self::receive_only`], within the limits of the keyspace.
    pub(super) async fn receive_within_limits<R: Router>(&mut self, call: &Call<R>) -> Result<(), Status> {
        while let Err(status) = self.receive_only().await {
            Box::pin(self.raise_limits(call, status)).await?;
        }
        Ok(())
    }

    /// Converts the message of a call that has exactly one, within the limits of the keyspace. It must have arrived.
    pub(super) async fn convert<R: Router, M: Message, T>(
        &mut self,
        call: &Call<R>,
        convert: impl Fn(M, RequestLimits) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let whole = self.whole.take().ok_or_else(incomplete)?;
        loop {
            let limits = self.raised.unwrap_or(RequestLimits::DEFAULT);
            match M::read_within(self.format, whole.clone(), limits).and_then(|message| convert(message, limits)) {
                Ok(converted) => return Ok(converted),
                Err(status) => Box::pin(self.raise_limits(call, status)).await?,
            }
        }
    }

    /// Adopts the limits of the keyspace after a failure. Returns that failure if they can't help.
    async fn raise_limits<R: Router>(&mut self, call: &Call<R>, status: Status) -> Result<(), Status> {
        if self.raised.is_some() || self.is_truncated || !is_beyond_limits(&status) {
            return Err(status);
        }
        let limits = *self.raised.insert(call.request_limits().await?);
        self.limit = max_json_bytes(limits.bytes);
        self.splitter.raise_limits(limits);
        Ok(())
    }

    /// Reads the whole body of a call that has exactly one message.
    pub(super) async fn receive_only(&mut self) -> Result<(), Status> {
        loop {
            if self.whole.is_none() {
                self.whole = self.splitter.pop()?;
                // A compressed message has grown.
                self.reserve(self.whole.as_ref().map_or(0, Bytes::len).saturating_sub(self.memory.amount()))?;
            }
            if self.whole.is_some() && self.splitter.buffered() > 0 {
                return Err(Status::invalid("this call accepts only one request"));
            }
            if !self.is_open() {
                return Ok(());
            }
            self.receive(true).await?;
        }
    }

    /// Returns the next message of a stream, or `None` after the last one. Dropping the future loses no message.
    pub(super) async fn next<M: Message>(&mut self) -> Result<Option<M>, Status> {
        loop {
            self.memory.shrink_to(self.splitter.buffered());
            if let Some(message) = self.splitter.pop()? {
                self.pace = None;
                // A watch keeps its keys, and a slice would keep the buffer of the connection.
                return M::read(self.format, Bytes::copy_from_slice(&message)).map(Some);
            }
            match (self.is_open(), self.splitter.buffered() > 0) {
                (true, has_started) => self.receive(has_started).await?,
                (false, true) => return Err(incomplete()),
                (false, false) => return Ok(None),
            }
        }
    }

    /// Reads one frame of the body. It must arrive in time if it `is_due`.
    async fn receive(&mut self, is_due: bool) -> Result<(), Status> {
        let Self { body: Some(body), resources, splitter, pace, .. } = self else { return Ok(()) };
        let frame = match poll_immediate(body.frame()).await {
            Some(frame) => frame,
            None if is_due => {
                let pace = pace.get_or_insert_with(|| Pace::new(resources.limits.body_timeout));
                let frame = timeout_at(pace.deadline(), body.frame()).await;
                frame.map_err(|_| errors::of_problem(resources, &pace.too_slow(splitter.buffered())))?
            }
            None => body.frame().await,
        };
        let unreadable = |error| match error {
            BodyError::Backlog => Status::busy(&error.to_string()),
            BodyError::Connection(_) => incomplete(),
        };
        match frame.transpose().map_err(unreadable)?.and_then(|frame| frame.into_data().ok()) {
            Some(part) if splitter.buffered() + part.len() > self.limit => {
                self.is_truncated = true;
                return Err(errors::of_problem(
                    resources,
                    &Problem::new(Kind::BodyTooLarge, Status::TOO_LARGE.message),
                ));
            }
            Some(part) => {
                pace.iter_mut().for_each(|pace| pace.count(part.len()));
                self.reserve(part.len())?;
                self.splitter.push(part);
            }
            None => self.body = None,
        }
        Ok(())
    }
}

fn incomplete() -> Status {
    Status::invalid("the body ended before the request was complete")
}
