//! The retry loop. Retries a call while that is safe, up to its deadline and attempt limit.

use std::borrow::Cow;
use std::pin::pin;
use std::time::Duration;

use annulus_api::header::{CLUSTER, IDEMPOTENCY_AGE, IDEMPOTENCY_KEY};
use annulus_types::UnknownCause;
use annulus_types::id::ClusterId;
use http::header::HeaderValue;
use http::uri::Authority;
use http::{Method, StatusCode};
use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};

use crate::connection::Failure;
use crate::directory::{Directory, Table, Target};
use crate::error::Error;
use crate::missing_leader;
use crate::readiness::is_suspicious;
use crate::response_memory::ResponseMemory;
use crate::transport::{Message, Reply, Transport, left_member, timed_out};
use crate::verdict::{MAX_TLS_ROUNDS, RetryCause, Safety, UnknownAttempt, Verdict, classify, needs_primary, settles};

/// Initial backoff between two rounds of attempts. Doubles after each round.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// Maximum backoff, unless a node requests a longer delay.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Interval at which the ring is refreshed during a backoff. A new leader ends the backoff.
const RING_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A retryable attempt times out after the call's timeout divided by this number, so that a hanging member cannot use
/// all the time.
const ATTEMPT_DIVISOR: u32 = 4;
/// No new round starts with less time left than the call's timeout divided by this number. The response would probably
/// arrive too late, and a definite rejection of a write would turn into an unknown outcome.
const MIN_ROUND_DIVISOR: u32 = 20;

/// Updates a message for one attempt, given the timeout of that attempt.
pub(crate) type Complete<'a> = dyn Fn(&mut Message, Duration) + Sync + 'a;

/// A request with its routing and retry settings.
pub(crate) struct Call<'a> {
    pub(crate) target: Target<'a>,
    pub(crate) message: Message,
    /// Set if the message includes the remaining time.
    pub(crate) complete: Option<&'a Complete<'a>>,
    pub(crate) safety: Safety,
    /// The store at which an earlier call may have applied the same request.
    pub(crate) earlier_store: Option<ClusterId>,
    /// The overall timeout. Time in which bodies make progress does not count.
    pub(crate) time: Duration,
    /// The timeout of one attempt. Defaults to the overall timeout, or to a fraction of it for retryable calls.
    pub(crate) attempt_timeout: Option<Duration>,
    pub(crate) max_attempts: u32,
    pub(crate) response_memory: ResponseMemory,
}

/// The retry state of a call.
#[derive(Debug)]
struct RetryState {
    began: Instant,
    deadline: Instant,
    /// The latest time at which a round of attempts may start.
    last_round: Instant,
    attempts: u32,
    waits: u32,
    /// Members tried since the last backoff.
    tried: Vec<Authority>,
    /// Failed TLS handshakes since the last wait.
    tls_failures: usize,
    /// Consecutive rounds in which every handshake failed.
    tls_rounds: u32,
    /// The presumed leader for the key at the last attempt.
    leader: Option<Authority>,
    /// Set if an earlier attempt may have been applied.
    first_unknown: Option<UnknownAttempt>,
    /// The store of that attempt, or of an earlier call.
    unknown_at: Option<ClusterId>,
    last_error: String,
    retry_cause: RetryCause,
    /// The response to the last attempt, if it was a temporary rejection.
    refusal: Option<Reply>,
}

/// A call without a response that reports the outcome.
#[derive(Debug, Clone)]
pub(crate) struct CallError {
    pub(crate) error: Error,
    /// Set if the outcome is unknown.
    pub(crate) cause: Option<UnknownCause>,
}

impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        Self { error, cause: None }
    }
}

#[derive(Debug)]
struct GaveUp {
    call_error: CallError,
    /// The node's original response, if the error is a rejection.
    refusal: Option<Reply>,
}

/// The action after a failed attempt.
enum Next {
    Retry,
    Wait(Option<Duration>),
}

/// Adds the time since the first attempt, so that a store that has forgotten the request does not apply it again. A
/// request forwarded by a sidecar may already have an age. An age in another format is left unchanged.
fn add_age(message: &mut Message, age: Duration) {
    let earlier_ms = match message.headers.get(IDEMPOTENCY_AGE) {
        None => 0,
        Some(value) => {
            let digits = value.to_str().ok().and_then(|value| value.strip_suffix("ms"));
            let Some(earlier_ms) = digits.and_then(|digits| digits.parse::<u64>().ok()) else { return };
            earlier_ms
        }
    };
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX).saturating_add(earlier_ms).max(1);
    let value = HeaderValue::try_from(format!("{age_ms}ms")).expect("digits and letters are visible ASCII");
    message.headers.insert(IDEMPOTENCY_AGE, value);
}

impl Call<'_> {
    /// Runs the call. Returns a response only if it reports the outcome.
    pub(crate) async fn run(&self, transport: &Transport, directory: &Directory) -> Result<Reply, CallError> {
        self.retry_loop(transport, directory).await.map_err(|gave_up| self.explained(gave_up.call_error, directory))
    }

    /// Runs the call for a proxy. Unlike [`Self::run`], it can also return the last temporary rejection or conflict
    /// response from a node.
    pub(crate) async fn relay(&self, transport: &Transport, directory: &Directory) -> Result<Reply, CallError> {
        self.retry_loop(transport, directory).await.or_else(|gave_up| {
            let GaveUp { call_error, refusal } = *gave_up;
            refusal.ok_or_else(|| self.explained(call_error, directory))
        })
    }

    /// Names a missing leader as the reason: it explains why the last attempt failed.
    fn explained(&self, call_error: CallError, directory: &Directory) -> CallError {
        let CallError { error, cause } = call_error;
        let missing = || missing_leader::explain(&*directory.current()?, &directory.reach, self.target);
        let error = match error {
            error if error.is_tls_failure() => error,
            Error::Unavailable { overloaded: false, attempts, reason } => {
                Error::Unavailable { overloaded: false, attempts, reason: missing().unwrap_or(reason) }
            }
            Error::OutcomeUnknown { reason } => match missing() {
                Some(missing) => Error::OutcomeUnknown { reason: format!("{reason}; {missing}") },
                None => Error::OutcomeUnknown { reason },
            },
            error => error,
        };
        CallError { error, cause }
    }

    async fn retry_loop(&self, transport: &Transport, directory: &Directory) -> Result<Reply, Box<GaveUp>> {
        let mut retry = RetryState::new(self.time, self.earlier_store);
        loop {
            let table = directory.table(retry.deadline).await.map_err(|error| retry.end(error))?;
            let Some(address) = directory.choose(&table, self.target, &retry.tried).await else {
                self.wait(directory, &table, &mut retry, None).await?;
                continue;
            };
            self.check_attempt(&table, &mut retry)?;
            retry.attempts += 1;
            if retry.attempts > 1 {
                directory.count_retry();
            }
            retry.leader = self.leader(&table);
            let until = self.attempt_deadline(retry.deadline);
            let age = retry.first_unknown.as_ref().map(|_| retry.began.elapsed());
            let sent = self.attempt(transport, directory, &table, &address, until, age).await;
            if sent.is_ok() {
                // The attempt can overrun its deadline only while a body makes progress.
                retry.extend(Instant::now().saturating_duration_since(until));
            }
            let next = match self.classify(&table, sent) {
                Verdict::Answered(reply) => {
                    self.learn(directory, &table, &address, &reply);
                    return self.finish(retry, reply);
                }
                Verdict::Elsewhere(reason) => {
                    directory.reach.mark_down(&address);
                    retry.record_error(&address, &reason, RetryCause::Unavailable);
                    self.after_loss(directory, &table, &mut retry, address).await?
                }
                Verdict::TlsFailed(reason) => retry.after_tls_failure(directory, address, &reason),
                Verdict::NotSent(reason) => {
                    retry.record_error(&address, &reason, RetryCause::OpenFiles);
                    Next::Wait(None)
                }
                Verdict::Unknown(UnknownAttempt { reason, cause }) => {
                    directory.reach.mark_down(&address);
                    retry.record_error(&address, &reason, RetryCause::Unavailable);
                    let reason = format!("{address}: {reason}");
                    retry.first_unknown.get_or_insert(UnknownAttempt { reason, cause });
                    retry.unknown_at.get_or_insert(table.ring.cluster);
                    let next = self.after_loss(directory, &table, &mut retry, address).await?;
                    if !self.safety.repeatable() {
                        return Err(retry.give_up());
                    }
                    next
                }
                Verdict::Later { reason, after, retry_cause, reply } => {
                    directory.reach.mark_up(&address);
                    retry.record_error(&address, &reason, retry_cause);
                    retry.refusal = Some(reply).filter(|reply| reply.exceeded_limit.is_none());
                    retry.tried.push(address);
                    match retry_cause {
                        RetryCause::Unavailable => self.after_refusal(directory, &table, &mut retry, after).await?,
                        RetryCause::Overloaded | RetryCause::Conflict | RetryCause::OpenFiles => Next::Wait(after),
                    }
                }
            };
            if retry.attempts >= self.max_attempts || Instant::now() >= retry.deadline {
                return Err(retry.give_up());
            }
            if let Next::Wait(after) = next {
                self.wait(directory, &table, &mut retry, after).await?;
            }
        }
    }

    /// Fails if a write must not be sent again.
    fn check_attempt(&self, table: &Table, retry: &mut RetryState) -> Result<(), Box<GaveUp>> {
        // A wait, or a request for the ring, can take longer than planned.
        let is_rejected_write = self.safety != Safety::Read && retry.attempts > 0 && retry.first_unknown.is_none();
        if is_rejected_write && Instant::now() >= retry.last_round {
            return Err(retry.give_up());
        }
        // A successor can have the write, but has neither its idempotency key nor the id of its transaction.
        let is_repeatable = matches!(self.safety, Safety::Read | Safety::Idempotent);
        if !is_repeatable && retry.unknown_at.is_some_and(|store| table.succeeds(store)) {
            let reason =
                "another store has taken over, and does not know whether an earlier attempt was applied".to_owned();
            retry.first_unknown.get_or_insert(UnknownAttempt { reason, cause: UnknownCause::Unreported });
            return Err(retry.give_up());
        }
        Ok(())
    }

    /// A GET fails if its body did not fit in memory. For other methods, the status is the result.
    fn finish(&self, mut retry: RetryState, reply: Reply) -> Result<Reply, Box<GaveUp>> {
        match reply.exceeded_limit {
            Some(exceeded_limit) if self.message.method == Method::GET => {
                Err(retry.end(exceeded_limit.error(retry.attempts)))
            }
            _ => retry.settle(self.safety, reply),
        }
    }

    /// Records the epoch and the leader reported in a response.
    fn learn(&self, directory: &Directory, table: &Table, address: &Authority, reply: &Reply) {
        directory.reach.mark_up(address);
        if let Some(epoch) = reply.epoch() {
            directory.saw_epoch(epoch, address);
        }
        if let (Target::Leader(key), Some(leader)) = (self.target, reply.leader()) {
            table.saw_leader(key, leader);
        }
    }

    fn classify(&self, table: &Table, sent: Result<Reply, Failure>) -> Verdict {
        match sent {
            // The request's own header names a different store.
            Ok(reply)
                if reply.status == StatusCode::MISDIRECTED_REQUEST
                    && self.message.headers.get_all(CLUSTER).iter().any(|named| *named != table.cluster)
                    && !table.succeeds_named(&self.message.headers) =>
            {
                Verdict::Answered(reply)
            }
            // The store has sent its ring with TLS, so this is probably temporary.
            Err(Failure::PlainResponse) => {
                Verdict::Elsewhere("it has too many connections, or no longer uses TLS".to_owned())
            }
            sent => classify(self.safety, sent),
        }
    }

    async fn attempt(
        &self,
        transport: &Transport,
        directory: &Directory,
        table: &Table,
        to: &Authority,
        deadline: Instant,
        age: Option<Duration>,
    ) -> Result<Reply, Failure> {
        let mut message = Cow::Borrowed(&self.message);
        if let Some(complete) = self.complete {
            complete(message.to_mut(), deadline.saturating_duration_since(Instant::now()));
        }
        if let Some(age) = age.filter(|_| self.message.headers.contains_key(IDEMPOTENCY_KEY)) {
            add_age(message.to_mut(), age);
        }
        if table.succeeds_named(&message.headers) {
            // The successor decides whether the token of the request is still valid.
            message.to_mut().headers.remove(CLUSTER);
        }
        let may_retry = self.max_attempts > 1;
        // An unready member, such as one that stops, may still report an outcome that no retry could find out. A wait for a lock
        // has an idempotency key, and its caller repeats it.
        let needs_response =
            matches!(self.safety, Safety::Once | Safety::Guarded) && !message.headers.contains_key(IDEMPOTENCY_KEY);
        let mut failed = pin!(async {
            tokio::select! {
                () = directory.frozen(table, to, may_retry) => {}
                () = directory.unready(table, to, may_retry && !needs_response) => {}
            }
        });
        let of_key = table.ring.has_batches().then(|| directory.combiner.begin(&message)).flatten();
        let mut combined = None;
        if let Some(attempt) = of_key.as_ref().filter(|attempt| attempt.may_combine(&message)) {
            let timeout = deadline.saturating_duration_since(Instant::now());
            combined = tokio::select! {
                biased;
                sent = attempt.combine(to, &table.cluster, &message) => sent.map(|sent| sent.map(|reply| self.count(reply))),
                () = sleep_until(deadline) => Some(Err(timed_out(timeout))),
                () = &mut failed => Some(Err(left_member())),
            };
        }
        let sent = match combined {
            Some(sent) => sent,
            // Boxed, because a batch keeps thousands of these futures.
            None => {
                Box::pin(transport.send_with(
                    to,
                    &message,
                    Some(&table.cluster),
                    deadline,
                    failed,
                    &self.response_memory,
                ))
                .await
            }
        };
        if let (Some(attempt), Ok(reply)) = (of_key, &sent) {
            attempt.end(reply);
        }
        if is_suspicious(&message, &sent) {
            directory.suspect(table, to);
            if sent.as_ref().is_ok_and(needs_primary) {
                Box::pin(directory.seek_successor(table, deadline)).await;
            }
        }
        sent
    }

    /// Applies the memory limit to a reply from a batch.
    fn count(&self, mut reply: Reply) -> Reply {
        match self.response_memory.hold(std::mem::take(&mut reply.body)) {
            Ok(body) => Reply { body, ..reply },
            Err(limit) => Reply { exceeded_limit: Some(limit), ..reply },
        }
    }

    /// Refreshes the ring after a member failed to respond, so that the next attempt can use another member.
    async fn after_loss(
        &self,
        directory: &Directory,
        table: &Table,
        retry: &mut RetryState,
        lost: Authority,
    ) -> Result<Next, Box<GaveUp>> {
        retry.tried.push(lost);
        directory.refresh(table, retry.deadline).await.map_err(|error| retry.end(error))?;
        Ok(Next::Retry)
    }

    /// Handles a temporary rejection. If the leader has changed, retries there immediately. Otherwise waits as the node
    /// requested, because other members would only forward to the same leader.
    async fn after_refusal(
        &self,
        directory: &Directory,
        table: &Table,
        retry: &mut RetryState,
        after: Option<Duration>,
    ) -> Result<Next, Box<GaveUp>> {
        let new = self.new_leader(directory, table, retry).await?;
        let untried = new.is_some_and(|leader| !retry.tried.contains(&leader));
        Ok(if untried || directory.store() != Some(table.ring.cluster) { Next::Retry } else { Next::Wait(after) })
    }

    /// Returns the leader for the key, if known.
    fn leader(&self, table: &Table) -> Option<Authority> {
        let Target::Leader(key) = self.target else { return None };
        table.leader_address(key).cloned()
    }

    /// Refreshes the ring. Returns the leader for the key if it has changed.
    async fn new_leader(
        &self,
        directory: &Directory,
        table: &Table,
        retry: &mut RetryState,
    ) -> Result<Option<Authority>, Box<GaveUp>> {
        let refreshed = directory.refresh(table, retry.deadline).await.map_err(|error| retry.end(error))?;
        let leader = refreshed.and_then(|refreshed| self.leader(&refreshed));
        Ok(leader.filter(|leader| Some(leader) != retry.leader.as_ref()))
    }

    /// Backs off before the next round. Returns early if the leader or the store changes, because the requested delay applied to the
    /// old one.
    async fn wait(
        &self,
        directory: &Directory,
        table: &Table,
        retry: &mut RetryState,
        after: Option<Duration>,
    ) -> Result<(), Box<GaveUp>> {
        let until = retry.next_round(after)?;
        while until - Instant::now() > RING_POLL_INTERVAL {
            sleep(RING_POLL_INTERVAL).await;
            if retry.retry_cause == RetryCause::Unavailable
                && (self.new_leader(directory, table, retry).await?.is_some()
                    || directory.store() != Some(table.ring.cluster))
            {
                return Ok(());
            }
        }
        sleep_until(until).await;
        Ok(())
    }

    fn attempt_deadline(&self, deadline: Instant) -> Instant {
        let share =
            if self.safety.repeatable() && self.max_attempts > 1 { self.time / ATTEMPT_DIVISOR } else { self.time };
        deadline.min(Instant::now() + self.attempt_timeout.unwrap_or(share))
    }
}

impl RetryState {
    fn new(time: Duration, unknown_at: Option<ClusterId>) -> Self {
        let began = Instant::now();
        let deadline = began + time;
        Self {
            began,
            deadline,
            last_round: deadline - time / MIN_ROUND_DIVISOR,
            attempts: 0,
            waits: 0,
            tried: Vec::new(),
            tls_failures: 0,
            tls_rounds: 0,
            leader: None,
            first_unknown: None,
            unknown_at,
            last_error: "timed out before the first attempt".to_owned(),
            retry_cause: RetryCause::Unavailable,
            refusal: None,
        }
    }

    /// Adds time in which a body made progress.
    fn extend(&mut self, by: Duration) {
        self.deadline += by;
        self.last_round += by;
    }

    fn record_error(&mut self, address: &Authority, reason: &str, retry_cause: RetryCause) {
        self.last_error = format!("{address}: {reason}");
        self.retry_cause = retry_cause;
        self.refusal = None;
    }

    fn after_tls_failure(&mut self, directory: &Directory, address: Authority, reason: &str) -> Next {
        directory.reach.mark_down(&address);
        self.record_error(&address, reason, RetryCause::Unavailable);
        self.tls_failures += 1;
        self.tried.push(address);
        Next::Retry
    }

    /// Returns the start time of the next round. Fails immediately if too little time would be left.
    fn next_round(&mut self, after: Option<Duration>) -> Result<Instant, Box<GaveUp>> {
        let longest = (INITIAL_BACKOFF * 2_u32.pow(self.waits.min(10))).min(MAX_BACKOFF);
        let jittered = longest.mul_f64(rand::rng().random_range(0.5..1.0));
        let after = after.unwrap_or_default();
        // Conflicting transactions get the same delay. Add jitter so that they do not conflict again.
        let wait = if self.retry_cause == RetryCause::Conflict { after + jittered } else { after.max(jittered) };
        let begin = Instant::now() + wait;
        let only_tls_failed = std::mem::take(&mut self.tls_failures) >= self.tried.len().max(1);
        self.tls_rounds = if only_tls_failed { self.tls_rounds + 1 } else { 0 };
        if begin >= self.last_round || self.tls_rounds >= MAX_TLS_ROUNDS {
            return Err(self.give_up());
        }
        self.waits += 1;
        self.tried.clear();
        Ok(begin)
    }

    /// Returns the response if it determines the outcome of all attempts.
    fn settle(mut self, safety: Safety, reply: Reply) -> Result<Reply, Box<GaveUp>> {
        let after_unknown_attempt = self.first_unknown.is_some();
        if !after_unknown_attempt || settles(safety, reply.status) {
            Ok(Reply { after_unknown_attempt, ..reply })
        } else {
            Err(self.give_up())
        }
    }

    /// Fails the call with `error`, or with an unknown outcome if an earlier attempt may have been applied.
    fn end(&mut self, error: Error) -> Box<GaveUp> {
        let call_error = match self.first_unknown.take() {
            Some(UnknownAttempt { reason, cause }) => {
                CallError { error: Error::OutcomeUnknown { reason }, cause: Some(cause) }
            }
            None => error.into(),
        };
        Box::new(GaveUp { call_error, refusal: None })
    }

    fn give_up(&mut self) -> Box<GaveUp> {
        let reason = std::mem::take(&mut self.last_error);
        let attempts = self.attempts;
        let refusal = self.refusal.take().filter(|_| self.first_unknown.is_none());
        let mut gave_up = self.end(match self.retry_cause {
            RetryCause::Conflict => Error::TxnConflict { reason, attempts },
            retry_cause => Error::Unavailable { reason, overloaded: retry_cause == RetryCause::Overloaded, attempts },
        });
        gave_up.refusal = refusal;
        gave_up
    }
}
