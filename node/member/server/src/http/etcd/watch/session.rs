//! The task of one stream of watches. It runs the core's state machine as fast as the client reads.

use std::time::Duration;

use annulus_core::keyspace_watch::{Create, Next, Rejection, Request, Response as Output, WatchId};
use annulus_etcd::messages::{NO_DELETE, NO_PUT, WatchCreateRequest, WatchRequest};
use annulus_etcd::{Status, key_range};
use annulus_http::{Reservation, Response};
use bytes::Bytes;
use futures_util::future::poll_immediate;
use http::HeaderMap;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::encoder::{BatchHeaders, Encoder, status_of};
use super::subscription::{PAUSE, Subscription};
use crate::activity::watches::{Listed, MIN_LAG_MS};
use crate::http::etcd::activity;
use crate::http::etcd::call::Call;
use crate::http::etcd::requests::Requests;
use crate::http::etcd::responses::{self, Responses};
use crate::router::Router;

/// Interval of `progress_notify`. Kubernetes needs it to keep quiet watches above the compacted revision.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of steps, and of requests, before other tasks get a turn.
const MAX_STEPS: usize = 64;
/// Interval at which a stream that lags updates its entry in the member's list.
const DESCRIBE_INTERVAL: Duration = Duration::from_millis(MIN_LAG_MS / 2);

struct Session<R> {
    subscription: Subscription<R>,
    /// `None` after the last request. The watches continue.
    requests: Option<Requests>,
    encoder: Encoder,
    /// The share of the member's limit on watches.
    places: Option<Reservation>,
    /// The size of the events for which the encoder had no memory.
    deferred_bytes: usize,
    tick_at: Instant,
    /// The first watch that has events in the last part, and their first revision.
    unsent: Option<(WatchId, u64)>,
    /// Whether a watch was created or has ended since the member's list was updated.
    is_list_outdated: bool,
    describe_at: Instant,
}

/// Starts a stream of watches.
pub(crate) async fn handle<R: Router>(
    call: Call<R>,
    requests: Requests,
    headers: &HeaderMap,
) -> Result<Response, Status> {
    let watches = &call.edge.resources.watches;
    let mut session = Session {
        subscription: Subscription::start(&call).await?,
        requests: Some(requests),
        encoder: Encoder::new(call.format, BatchHeaders::of(headers), watches.memory.clone(), watches.open.limit()),
        places: None,
        deferred_bytes: 0,
        tick_at: Instant::now() + PROGRESS_INTERVAL,
        unsent: None,
        is_list_outdated: true,
        describe_at: Instant::now() + DESCRIBE_INTERVAL,
    };
    // If the first request has already arrived and is invalid, its error gets an HTTP status.
    session.receive().await?;
    responses::watch(&call, |responses, listed| async move { session.run(&responses, &listed).await })
}

impl<R: Router> Session<R> {
    async fn run(&mut self, responses: &Responses, listed: &Listed) -> Result<(), Status> {
        loop {
            self.receive().await?;
            let next = self.encode()?;
            if std::mem::take(&mut self.is_list_outdated) {
                listed.set_names(self.subscription.describe(None, false));
            }
            if let Some(part) = self.encoder.take(matches!(next, Next::Call(_))) {
                listed.start_part();
                responses.send_start(part, self.encoder.following_bytes()).await?;
                while timeout_at(self.describe_at, responses.ready()).await.is_err() {
                    self.describe_lag(listed);
                }
            } else if !matches!(next, Next::Idle) && self.describe_at <= Instant::now() {
                self.describe_lag(listed);
            }
            self.unsent = None;
            match next {
                Next::Send(_) | Next::Continue => tokio::task::yield_now().await,
                // Boxed, because an idle stream does not need this memory.
                Next::Call(call) => Box::pin(self.subscription.send(call)).await,
                Next::Idle if let Err(status) = self.subscription.check_role() => return Err(status),
                Next::Pause => self.pause().await,
                Next::Idle => {
                    listed.set_idle();
                    self.wait().await?;
                    listed.set_busy();
                    self.describe_at = Instant::now() + DESCRIBE_INTERVAL;
                }
                Next::End(ending) => return Err(status_of(ending)),
            }
        }
    }

    fn describe_lag(&mut self, listed: &Listed) {
        listed.set_names(self.subscription.describe(self.unsent, true));
        // The order changes little during a long lag, and a stream can have thousands of watches.
        self.describe_at = Instant::now() + (listed.lag() / 2).clamp(DESCRIBE_INTERVAL, PROGRESS_INTERVAL);
    }

    /// Passes the requests that have arrived to the stream, without waiting.
    async fn receive(&mut self) -> Result<(), Status> {
        for _ in 0..MAX_STEPS {
            let Some(requests) = self.requests.as_mut().filter(|_| self.subscription.stream.has_room()) else { break };
            let Some(request) = poll_immediate(requests.next()).await else { break };
            self.accept(request?);
        }
        Ok(())
    }

    fn accept(&mut self, request: Option<WatchRequest>) {
        let request = match request {
            Some(WatchRequest { create_request: Some(create), .. }) => self.admit(options(&create)),
            Some(WatchRequest { cancel_request: Some(cancel), .. }) => Request::Cancel(cancel.watch_id),
            Some(WatchRequest { progress_request: Some(_), .. }) => Request::Progress,
            Some(_) => return,
            None => return self.requests = None,
        };
        self.subscription.stream.request(request);
    }

    fn admit(&mut self, create: Create) -> Request {
        if self.subscription.call.check_read(&create.range).is_err() {
            return Request::Reject(Rejection::Forbidden);
        }
        let fits = if let Some(places) = &mut self.places {
            places.grow(create.places())
        } else {
            self.places = self.subscription.call.edge.resources.watches.open.take(create.places());
            self.places.is_some()
        };
        if fits { Request::Create(create) } else { Request::Reject(Rejection::TooManyWatches) }
    }

    /// Encodes responses until the part is full, or the stream needs another action.
    fn encode(&mut self) -> Result<Next, Status> {
        let Self { subscription, encoder, places, deferred_bytes, tick_at, unsent, is_list_outdated, .. } = self;
        subscription.check()?;
        if *tick_at <= Instant::now() {
            *tick_at = Instant::now() + PROGRESS_INTERVAL;
            subscription.stream.tick();
        }
        for _ in 0..MAX_STEPS {
            let mut reserve = |bytes| {
                *deferred_bytes = if encoder.reserve(bytes) { 0 } else { bytes };
                *deferred_bytes == 0
            };
            let response = match subscription.step(&mut reserve) {
                Next::Send(response) => response,
                Next::Continue => continue,
                next => return Ok(next),
            };
            let metrics = &subscription.call.edge.resources.metrics.watches;
            if matches!(response, Output::Compacted { .. }) {
                metrics.count_reset("compacted");
            }
            subscription.call.meter.iter().for_each(|meter| activity::count_events(meter, &response));
            match &response {
                Output::Events { watch, events, .. } | Output::Part { watch, events, .. } => {
                    *unsent = unsent.or(events.first().map(|event| (*watch, event.item.head.position.revision)));
                }
                Output::Progress { .. } | Output::Rejected { .. } => {}
                Output::Created { .. } | Output::Cancelled { .. } | Output::Compacted { .. } => {
                    *is_list_outdated = true
                }
            }
            metrics.events.inc_by(encoder.push(subscription.header(0), response)? as u64);
            places.iter_mut().for_each(|places| places.shrink_to(subscription.stream.places()));
            if encoder.is_full() {
                break;
            }
        }
        Ok(Next::Continue)
    }

    /// Waits before a retry. Deferred events are read again only when their memory is reserved.
    async fn pause(&mut self) {
        sleep(PAUSE).await;
        while !self.encoder.reserve(self.deferred_bytes) {
            sleep(PAUSE).await;
        }
        self.deferred_bytes = 0;
    }

    async fn wait(&mut self) -> Result<(), Status> {
        let request = tokio::select! {
            biased;
            () = self.subscription.wake.notified() => return Ok(()),
            Some(request) = async { Some(self.requests.as_mut()?.next().await) } => request?,
            () = sleep_until(self.tick_at) => return Ok(()),
        };
        self.accept(request);
        // A client can send empty requests without a pause.
        tokio::task::coop::consume_budget().await;
        Ok(())
    }
}

fn options(request: &WatchCreateRequest) -> Create {
    let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key };
    Create {
        id: request.watch_id,
        // Copied, because the rest of the message can be large.
        range: key_range(Bytes::copy_from_slice(key), Bytes::copy_from_slice(&request.range_end)),
        start_revision: request.start_revision,
        with_puts: !request.filters.contains(&NO_PUT),
        with_deletes: !request.filters.contains(&NO_DELETE),
        with_previous: request.prev_kv,
        with_progress: request.progress_notify,
        allows_fragments: request.fragment,
    }
}
