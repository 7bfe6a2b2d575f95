//! The task of one watch. It runs the core's state machine as fast as the client reads.

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::lane::{Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::recovery::Rejection;
use annulus_core::watch::{Call, Event, EventKind, Next, ResetReason, Start, Watch};
use annulus_http::{Kind, Problem, Reservation, Sink, event_stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::access::Access;
use super::activity;
use super::events::{Encoder, reason_name};
use super::feeding::{STALLED_AFTER_POLLS, TICK, is_leaving};
use crate::activity::watches::{ENDED, Listed, Names};
use crate::http::admission::meter::Meter;
use crate::http::protocol::failure;
use crate::http::state::edge::Edge;
use crate::http::state::resources::Resources;
use crate::http::state::watch_hub::{BATCH_BYTES, FeedState, SharedFeed, Sleeper, send};
use crate::router::Router;

/// Pause after a failed request.
const PAUSE: Duration = Duration::from_millis(50);

/// After a change that many watches send, each of them collects further changes for this time per watch. This limits the
/// system calls of a member. The first change after a quiet time is not delayed.
const REST_PER_WATCH: Duration = Duration::from_micros(200);
const MIN_REST: Duration = Duration::from_millis(4);
const MAX_REST: Duration = Duration::from_millis(20);

/// Minimum time from the closing of a watch's first partition to its end. Closed partitions still finish their transactions.
const CLOSING_TIME: Duration = Duration::from_secs(1);
/// Maximum of that time. It applies while the watch has changes to send, or another partition may still acknowledge writes.
const MAX_CLOSING_TIME: Duration = Duration::from_secs(10);

/// A watch with its client.
pub(super) struct Session<R> {
    router: Rc<R>,
    resources: Arc<Resources>,
    subscription: Subscription,
    access: Access,
    progress: Duration,
    sink: Sink,
    listed: Listed,
    started: Instant,
    /// The client's id, with its scope: that of the last event, or else that of the request.
    last_id: Vec<u8>,
    /// Whether the client needs the next progress event: as its first id, or as the end of a reset.
    needs_progress: bool,
    /// Set while a partition of the watch is not a primary.
    closed_since: Option<Instant>,
    meter: Meter,
}

/// The body of a watch, and its entry in the member's list.
pub(super) struct Output {
    pub(super) sink: Sink,
    pub(super) listed: Listed,
    pub(super) meter: Meter,
}

struct Step {
    next: Next,
    /// Whether the client expects an event now.
    is_due: bool,
    /// The reason why the watch must end after its events.
    end: Option<Problem>,
}

/// A watch in the feed. Dropping it ends the watch.
struct Subscription {
    shared: Arc<SharedFeed>,
    watch: Watch,
}

impl Subscription {
    fn new(shared: Arc<SharedFeed>, map: &Map, access: &Access, start: Start, listed: &Listed) -> Self {
        listed.set_names(Names::Filter(Arc::clone(access.filter())));
        let watch = shared.change_filter(|FeedState { feed, sleepers, .. }| {
            let watch = Watch::new(feed, map, Arc::clone(access.filter()), start);
            let at = watch.subscriber().0;
            sleepers.resize_with(sleepers.len().max(at + 1), || None);
            sleepers[at] = Some(Sleeper { wake: Arc::clone(listed.wake()), progress_at: Instant::now() + 2 * TICK });
            watch
        });
        Self { shared, watch }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.sleepers[self.watch.subscriber().0] = None;
        self.watch.end(&mut state.feed);
    }
}

impl<R: Router> Session<R> {
    pub(super) fn new(
        edge: &Edge<R>,
        shared: Arc<SharedFeed>,
        access: Access,
        start: Start,
        last_id: Vec<u8>,
        progress: Duration,
        output: Output,
    ) -> Self {
        let Output { sink, listed, meter } = output;
        let (router, resources) = (Rc::clone(&edge.router), Arc::clone(&edge.resources));
        let needs_progress = !matches!(&start, Start::After(id) if !id.is_in_reset());
        let subscription =
            Subscription::new(shared, &router.map().expect("the handler had a map"), &access, start, &listed);
        Self {
            router,
            resources,
            subscription,
            access,
            progress,
            sink,
            listed,
            started: Instant::now(),
            last_id,
            needs_progress,
            closed_since: None,
            meter,
        }
    }

    /// Rejects a new watch if the feed already knows that the store is not a primary.
    pub(super) fn check_role(&self) -> Result<(), Problem> {
        let Subscription { shared, watch, .. } = &self.subscription;
        let refusal = watch.refusal(&shared.lock().feed).filter(|refusal| matches!(refusal, Refusal::NotPrimary(_)));
        refusal.map_or(Ok(()), |refusal| Err(failure::of_key(&Reply::Refused(refusal))))
    }

    /// Sends events until the client is gone, the member stops, or the watch can't continue here. Without the box, the task would
    /// store the session twice.
    pub(super) async fn run(mut self: Box<Self>, mut shutdown: watch::Receiver<bool>, _place: Reservation) {
        let sink = self.sink.clone();
        let serving = async {
            let problem = tokio::select! {
                biased;
                Err(problem) = self.serve() => problem,
                _ = shutdown.wait_for(|stop| *stop) => stopping(),
            };
            self.access.gate().reconnect_if_wrong_store(&problem);
            sink.send(event_stream::error(&problem, &self.last_id)).await;
        };
        tokio::select! {
            biased;
            () = serving => {}
            () = sink.closed() => {}
        }
    }

    async fn serve(&mut self) -> Result<Infallible, Problem> {
        self.sink.send(event_stream::opening(&self.last_id)).await;
        let _ = self.subscription.shared.is_ready.subscribe().wait_for(|is_ready| *is_ready).await;
        loop {
            self.listed.set_busy();
            self.sink.ready().await;
            self.listed.start_part();
            let mut events = Vec::new();
            let Step { next, is_due, end } = self.step(&mut events)?;
            if let Some(problem) = end {
                self.send(events).await?;
                return Err(problem);
            }
            if let Next::Call(call) = &next {
                // Boxed, because an idle watch does not need this memory.
                Box::pin(self.call(call, &mut events)).await;
            }
            if events.is_empty() && is_due {
                self.sink.send(event_stream::keep_alive(&self.last_id)).await;
            }
            let rest = rest_after(&events);
            self.send(events).await?;
            if matches!(next, Next::Idle) {
                self.listed.set_idle();
            }
            match next {
                Next::Continue | Next::Call(_) => {}
                Next::Pause => sleep(PAUSE).await,
                Next::Idle if rest >= MIN_REST => sleep(rest).await,
                Next::Idle => self.listed.wake().notified().await,
            }
        }
    }

    /// Checks that the watch may continue, and collects its events.
    fn step(&mut self, events: &mut Vec<Event>) -> Result<Step, Problem> {
        let (now, map) = (Instant::now(), self.router.map().expect("the handler had a map"));
        if self.router.is_given_up() {
            // Its replicas can have changes that the recovered store has lost.
            return Err(Problem::temporary(Kind::NoLeader, Rejection::GivenUp.to_string()));
        }
        if self.access.refresh(&self.resources.security, now)? {
            let (shared, start) = (Arc::clone(&self.subscription.shared), Start::Reset(ResetReason::AccessChanged));
            self.subscription = Subscription::new(shared, &map, &self.access, start, &self.listed);
        }
        let mut end = is_leaving(&self.subscription.shared, &self.resources, &map).then(stopping);
        end = end.or_else(|| self.listed.is_ended().then(|| Problem::temporary(Kind::WatchEnded, ENDED)));
        let Subscription { shared, watch, .. } = &mut self.subscription;
        let FeedState { feed, sleepers, stalled } = &mut *shared.lock();
        let refusal = watch.refusal(feed);
        if refusal == Some(Refusal::Restoring) {
            return Err(failure::restoring());
        }
        self.closed_since = refusal.map(|_| self.closed_since.unwrap_or(now));
        // A new watch also gets this time, because its other partitions may work.
        let patience = self.resources.limits.watches.poll_timeout * STALLED_AFTER_POLLS;
        let stalled = stalled.iter().find(|partition| watch.needs(**partition));
        if let Some(partition) = stalled
            && now >= self.started + patience
            && end.is_none()
            && refusal.is_none()
        {
            let detail =
                format!("this member can't reach a leader of {partition}; reconnect, if possible to another member");
            end = Some(Problem::temporary(Kind::NoLeader, detail));
        }
        let sleeper = sleepers[watch.subscriber().0].as_mut().expect("the watch has not ended");
        // With an old id, the client could get a reset at the next member.
        let is_due = sleeper.progress_at <= now || end.is_some();
        let next = watch.next(feed, &map, is_due, events);
        let has_sent_all = || matches!(next, Next::Idle) && watch.is_refused_by_all(feed);
        let closed_for = self.closed_since.map_or(Duration::ZERO, |since| now - since);
        if closed_for >= MAX_CLOSING_TIME || closed_for >= CLOSING_TIME && has_sent_all() {
            end = refusal.map(|refusal| failure::of_key(&Reply::Refused(refusal)));
        }
        if stalled.is_some() && !self.needs_progress {
            // A client that reconnects during an outage must not conclude that the store works.
            events.retain(|event| !matches!(event.kind, EventKind::Progress));
        }
        if is_due || !events.is_empty() {
            // The feed's next tick must not be too late.
            sleeper.progress_at = now + self.progress - TICK;
        }
        Ok(Step { next, is_due, end })
    }

    async fn call(&mut self, call: &Call, events: &mut Vec<Event>) {
        let limits = &self.resources.limits;
        let largest_value = if self.access.filter().values { limits.max_value_bytes } else { 0 };
        let _memory = self.resources.watches.replies.take(2 * BATCH_BYTES as usize + largest_value).await;
        let reply = send(&*self.router, call, limits.watches.poll_timeout).await;
        let Subscription { shared, watch, .. } = &mut self.subscription;
        watch.called(&mut shared.lock().feed, reply, events);
    }

    async fn send(&mut self, events: Vec<Event>) -> Result<(), Problem> {
        let Some(last) = events.last().map(|event| event.id.clone()) else { return Ok(()) };
        let metrics = &self.resources.metrics.watches;
        metrics.events.inc_by(events.len() as u64);
        if let EventKind::Reset(reason) = events[0].kind {
            metrics.count_reset(reason_name(reason));
            self.needs_progress = true;
        }
        self.needs_progress &= !events.iter().any(|event| matches!(event.kind, EventKind::Progress));
        let parts = self.encoder().parts(&events)?;
        activity::count(&self.meter, &events, self.access.filter().values);
        // The values must not stay in memory while a slow client reads.
        drop(events);
        let shared = &self.subscription.shared;
        let created = shared.lock().feed.created_bookmarks();
        shared.until_saved(created).await;
        for part in parts {
            self.sink.send(part).await;
        }
        self.last_id.clear();
        self.last_id.extend([&last[..], self.access.scope().as_bytes()].into_iter().flatten());
        Ok(())
    }

    fn encoder(&self) -> Encoder<'_> {
        Encoder {
            values: self.access.filter().values,
            scope: self.access.scope(),
            memory: &self.resources.watches.memory,
        }
    }
}

fn rest_after(events: &[Event]) -> Duration {
    let Some(Event { kind: EventKind::Change(published), .. }) = events.last() else { return Duration::ZERO };
    REST_PER_WATCH.saturating_mul(u32::try_from(published.watches).unwrap_or(u32::MAX)).min(MAX_REST)
}

fn stopping() -> Problem {
    Problem::temporary(Kind::NotReady, "this member is stopping or was removed; reconnect to another member")
}
