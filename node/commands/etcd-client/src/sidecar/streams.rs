//! The task of one stream. It connects the application with one member after another.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use annulus_etcd::{Code, Format, Method, Splitter, Status, success_trailers};
use annulus_http::response::content;
use annulus_http::{BodyError, Patience, RequestBody, Reservation, Response, Sink, Trailers};
use bytes::{Bytes, BytesMut};
use http::HeaderValue;
use http_body_util::BodyExt;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::sessions::{Action, Session};
use super::upstream::{RETRY_FOR, Upstream, pause, status_of};
use crate::link::{Failure, Link};
use crate::responses::{Piece, Responses};

/// Time for the first urgent response, before another member is tried. It doubles with each attempt.
const PATIENCE: Duration = Duration::from_secs(1);
/// A connection that has lasted this long counts as working, also without a response.
const STABLE_AFTER: Duration = Duration::from_secs(3);
/// Number of attempts at a busy member, before another one is tried.
const BUSY_ATTEMPTS: u32 = 8;
/// Waiting requests or responses share a frame up to this size. With a write for each message, a sidecar would need too long for
/// the renewals that a client repeats during a stall. Members of older releases also end a connection with thousands of small frames.
const FRAME_BYTES: usize = 8 * 1024;

/// The head of the application's call.
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) format: Format,
    /// Whether the stream must end while the keyspace has no leader.
    pub(super) needs_leader: bool,
    pub(super) agent: Option<HeaderValue>,
}

/// The requests of the application.
pub(super) struct Requests {
    splitter: Splitter,
    body: Option<RequestBody>,
    has_ended: bool,
}

struct Stream {
    upstream: Arc<Upstream>,
    call: Call,
    session: Box<dyn Session>,
    requests: Requests,
    sink: Sink,
    /// Reports the first accepted connection, so that an earlier error can have an HTTP status.
    started: Option<oneshot::Sender<Result<(), Status>>>,
    memory: Reservation,
    /// Consecutive attempts without a response for the application, and the time of the first failure.
    failures: (u32, Instant),
    /// Set within a large response: whether the application gets it.
    forwards_rest: Option<bool>,
}

impl Requests {
    pub(super) fn new(format: Format, start: Bytes, body: Option<RequestBody>) -> Self {
        let mut splitter = Splitter::new(format);
        splitter.push(start);
        Self { splitter, body, has_ended: false }
    }

    /// Returns a message, or `None` after a part of one and at the end. Cancelling it loses nothing.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(message) = self.splitter.pop()? {
            return Ok(Some(message));
        }
        let Some(body) = &mut self.body else {
            self.has_ended = true;
            let is_complete = self.splitter.buffered() == 0;
            return if is_complete { Ok(None) } else { Err(Status::invalid("the last request is incomplete")) };
        };
        let unreadable = |error| match error {
            BodyError::Backlog => Status::busy(&error.to_string()),
            BodyError::Connection(_) => Status::invalid(error),
        };
        match body.frame().await.transpose().map_err(unreadable)? {
            Some(frame) => self.splitter.push(frame.into_data().unwrap_or_default()),
            None => self.body = None,
        }
        Ok(None)
    }
}

/// Starts the task, and waits until a member has accepted the stream.
pub(super) async fn start(
    upstream: Arc<Upstream>,
    call: Call,
    session: Box<dyn Session>,
    requests: Requests,
    mut stop: watch::Receiver<bool>,
) -> Result<Response, Status> {
    let (place, memory) = upstream.streams.take(1).zip(upstream.memory.take(0)).ok_or(Status::TOO_MANY_REQUESTS)?;
    let (sink, body) = Sink::new(Patience { places: upstream.streams.clone(), memory: upstream.memory.clone() });
    let ((started, has_started), (trailers, later), format) = (oneshot::channel(), oneshot::channel(), call.format);
    let (started, failures) = (Some(started), (0, Instant::now()));
    let mut stream = Stream {
        upstream,
        call,
        session,
        requests,
        sink: sink.clone(),
        started,
        memory,
        failures,
        forwards_rest: None,
    };
    tokio::spawn(async move {
        let result = tokio::select! {
            () = sink.closed() => return,
            _ = stop.wait_for(|stop| *stop) => Err(Status::STOPPED),
            result = stream.run() => result,
        };
        let result = result.map_err(|status| stream.report(status));
        match (stream.started.take(), format, result) {
            (Some(started), _, result) => drop(started.send(result)),
            (None, Format::Grpc, result) => {
                drop(trailers.send(result.map_or_else(|it| it.to_trailers(), |()| success_trailers())))
            }
            (None, Format::Json, Err(status)) => sink.send(status.to_json_line()).await,
            (None, Format::Json, Ok(())) => {}
        }
        drop(place);
    });
    has_started.await.unwrap_or(Err(Status::STOPPED))?;
    Ok(content(
        format.content_type(),
        if format == Format::Grpc { body.with_trailers(Trailers::Later(later)) } else { body },
    ))
}

impl Stream {
    /// Returns an error as the application must get it. Its client then usually starts the stream again without a message.
    fn report(&self, status: Status) -> Status {
        if status.is_busy() {
            self.upstream.warn_of_stream(self.call.method, &status.clone().into());
        }
        self.call.method.report(self.call.format, status)
    }

    async fn run(&mut self) -> Result<(), Status> {
        let mut unsent = VecDeque::new();
        loop {
            let (began, link) = (Instant::now(), self.upstream.channel.link().await);
            let failure = match &link {
                Ok(link) => match self.relay(link, unsent).await {
                    Ok(result) => return result,
                    Err(failure) => failure,
                },
                Err(failure) => failure.clone(),
            };
            let was_stable = link.is_ok() && began.elapsed() > STABLE_AFTER && !self.session.is_urgent();
            if self.failures.0 == 0 || was_stable {
                self.failures = (0, Instant::now());
            }
            self.failures.0 += 1;
            let (is_rejected, is_busy) = match &failure {
                Failure::Status(status) => (status.code == Code::Unauthenticated, status.is_busy()),
                _ => (false, false),
            };
            // A limit can be that of the subject, so the sidecar does not leave its member at once.
            if let Some(link) = link.as_ref().ok().filter(|_| is_busy && self.failures.0.is_multiple_of(BUSY_ATTEMPTS))
            {
                self.upstream.channel.abandon(link);
            }
            let continues = is_busy || self.upstream.is_temporary(link.as_ref().ok(), &failure);
            if !continues || self.forwards_rest.take() == Some(true) {
                return Err(status_of(failure));
            }
            if self.failures.1.elapsed() > RETRY_FOR {
                self.upstream.warn_of_stream(self.call.method, &failure);
                // A started stream waits out a limit, because only the sidecar knows the revisions of its quiet watches.
                if is_rejected || (is_busy && self.started.is_some()) {
                    return Err(status_of(failure));
                }
                if self.call.needs_leader && !is_busy {
                    return Err(Status::NO_LEADER);
                }
            }
            unsent = self.session.resume()?.into();
            self.upstream.metrics.retries.inc();
            sleep(pause(self.failures.0)).await;
        }
    }

    /// Runs the stream at one member. Returns the result of the whole stream, or the failure of the member.
    async fn relay(&mut self, link: &Link, mut unsent: VecDeque<Bytes>) -> Result<Result<(), Status>, Failure> {
        let (upstream, (sender, receiver)) = (Arc::clone(&self.upstream), mpsc::channel(16));
        let (call, mut sender, mut responses) = (
            upstream.call_for(self.call.agent.as_ref(), &self.call.path, self.call.format),
            Some(sender),
            None::<Responses>,
        );
        let mut opening =
            pin!(async { upstream.responses(link, link.stream(&call, receiver).await?, call.format).await });
        let mut replaced = pin!(upstream.replaced(link));
        let mut calm_at = Instant::now();
        loop {
            sender.take_if(|_| unsent.is_empty() && self.requests.has_ended);
            let (is_urgent, patience) = (self.session.is_urgent(), PATIENCE * (1 << self.failures.0.min(3)));
            tokio::select! {
                opened = &mut opening, if responses.is_none() => {
                    responses = Some(opened?);
                    self.started.take().map(|started| started.send(Ok(())));
                }
                Some(piece) = async { Some(responses.as_mut()?.next().await) } => {
                    match piece?.zip(responses.as_mut()) {
                        Some((first, rest)) => if let Err(status) = self.deliver(first, rest).await? { return Ok(Err(status)) },
                        None if self.requests.has_ended && self.session.is_finished() => return Ok(Ok(())),
                        None => return Err(Status::STOPPED.into()),
                    }
                    calm_at = Instant::now();
                }
                // If the member has ended the stream, its response has the reason.
                Some(room) = async { sender.clone()?.reserve_owned().await.ok() }, if !unsent.is_empty() => {
                    room.send(next_frame(&mut unsent));
                }
                request = self.requests.next(), if unsent.is_empty() && !self.requests.has_ended => {
                    if let Err(status) = self.accept(request, &mut unsent) {
                        return Ok(Err(status));
                    }
                    calm_at = if is_urgent { calm_at } else { Instant::now() };
                }
                failure = &mut replaced, if self.forwards_rest.is_none() => return Err(failure),
                () = sleep_until(calm_at + patience), if is_urgent => {
                    return Err(Failure::Broken(format!("{}: no response within {patience:?}", link.address())));
                }
            }
        }
    }

    /// Queues a request of the application, and those that have arrived with it.
    fn accept(&mut self, first: Result<Option<Bytes>, Status>, unsent: &mut VecDeque<Bytes>) -> Result<(), Status> {
        let (mut next, mut bytes) = (first?, 0);
        while let Some(message) = next {
            let request = self.session.request(message)?;
            bytes += request.len();
            unsent.push_back(request);
            next = if bytes < FRAME_BYTES { self.requests.splitter.pop()? } else { None };
        }
        let needed = self.session.bytes() + self.requests.splitter.buffered();
        self.memory.shrink_to(needed);
        let has_room = self.memory.grow(needed.saturating_sub(self.memory.amount()));
        if has_room { Ok(()) } else { Err(Status::TOO_MANY_REQUESTS) }
    }

    /// Sends a response to the application, with those that have arrived with it.
    async fn deliver(&mut self, first: Piece, rest: &mut Responses) -> Result<Result<(), Status>, Failure> {
        let (mut next, mut room, mut parts, mut result) = (Some(first), FRAME_BYTES, Vec::new(), Ok(Ok(())));
        while let Some(piece) = next.take() {
            room = room.saturating_sub(piece.bytes.len());
            match self.action_for(&piece) {
                Ok(Action::Forward) => parts.push(piece.bytes),
                Ok(Action::Replace(bytes)) => parts.push(bytes),
                Ok(Action::Skip) => {}
                Ok(Action::Reconnect) => {
                    result = Err(Status::new(Code::Unavailable, "the member can't accept more watches").into());
                }
                Err(status) => result = Ok(Err(status)),
            }
            if matches!(result, Ok(Ok(()))) {
                next = rest.next_arrived(room);
            }
        }
        self.memory.shrink_to(self.session.bytes() + self.requests.splitter.buffered());
        // The session has recorded these responses, so they are also sent before a failure.
        if !parts.is_empty() {
            self.failures.0 = 0;
            self.sink.send(if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() }).await;
        }
        result
    }

    fn action_for(&mut self, piece: &Piece) -> Result<Action, Status> {
        let action = match self.forwards_rest {
            Some(true) => Action::Forward,
            Some(false) => Action::Skip,
            None => self.session.response(&piece.bytes)?,
        };
        self.forwards_rest = (!piece.ends_message).then_some(action == Action::Forward);
        Ok(action)
    }
}

/// Joins the first waiting requests.
fn next_frame(unsent: &mut VecDeque<Bytes>) -> Bytes {
    let mut frame = BytesMut::from(unsent.pop_front().unwrap_or_default());
    while let Some(request) = unsent.front().filter(|request| frame.len() + request.len() <= FRAME_BYTES) {
        frame.extend_from_slice(request);
        unsent.pop_front();
    }
    frame.freeze()
}
