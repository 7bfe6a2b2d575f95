//! Acquires a lock, with retries until the wait time has elapsed.
//!
//! All requests of one acquisition share an idempotency key, which the store uses to find the queue position or the
//! grant. After a lost response, the client sends a new request with the remaining wait time. It also sends a new
//! request before the previous one expires, so that even an unlimited wait consists of bounded requests. The intervals
//! are proportional to the client's timeout, which is 10 s here:
//!
//! ```text
//!  request 1, wait 60 s ──── 20 s ─────┬───────▶ dropped 5 s later; the store keeps the queue position
//!                                      │         for request 2
//!                                      └─▶ request 2, wait 60 s ───── 20 s ────┬──▶ …
//! ```
//!
//! The client also refreshes the ring each time. A hanging leader sends no error, but other members know its successor.

use std::pin::Pin;
use std::time::Duration;

use annulus_api::header::{PREFER, RENEWAL_BY_CLIENT};
use annulus_api::lock::{LockGranted, LockWish};
use annulus_api::route::Route;
use annulus_api::sidecar::Renewal;
use annulus_clock::{BootInstant, sleep_until};
use annulus_types::UnknownCause;
use annulus_types::lock::{MAX_DESCRIPTION_BYTES, MAX_OWNER_BYTES, MAX_TTL_MS, MAX_WAIT_MS, MIN_TTL_MS, Mode, Name};
use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::guard::{Holding, Lock};
use super::lease::{self, Lease};
use super::list::mode_text;
use super::requests::{name_of, path, refusal, release};
use crate::call::{Call, CallError};
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Error, Result, invalid};
use crate::options::{millis, with_timeout};
use crate::rejection::unexpected_write;
use crate::request::{add_idempotency_key, json};
use crate::response_memory::ResponseMemory;
use crate::transport::{Message, Reply, post};
use crate::verdict::Safety;

const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Maximum wait of one request, in multiples of the client's timeout. This limits how long a client stays in the queue
/// after its machine has failed silently.
const MAX_WAIT_FACTOR: u32 = 6;
/// Interval between two requests, in multiples of the client's timeout.
const RESEND_FACTOR: u32 = 2;
/// The previous request stays open for the client's timeout divided by this number.
const OVERLAP_DIVISOR: u32 = 2;
/// Timeout for refreshing the ring before a new request.
const RING_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// An attempt may exceed its wait by the client's timeout divided by this number.
const ATTEMPT_DIVISOR: u32 = 4;
/// No request is sent with less time left than the grace period divided by this number. The response would be too late.
const MIN_ATTEMPT_DIVISOR: u32 = 10;

/// A builder for a lock request. Send it with [`Request::acquire`].
///
/// By default, the lock is exclusive, the lease is 10 s, and the request does not wait.
#[derive(Debug, Clone)]
pub struct Request {
    client: Client,
    name: Vec<u8>,
    owner: String,
    description: String,
    mode: Mode,
    ttl: Duration,
    reserve: Duration,
    wait: Wait,
    idempotency_key: Option<String>,
    deadline: Option<Duration>,
    grace: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    For(Duration),
    Forever,
}

impl Client {
    /// Starts building a lock request. The name must be 1 to 512 bytes long.
    pub fn lock(&self, name: impl AsRef<[u8]>) -> Request {
        Request::new(self.clone(), name.as_ref())
    }
}

impl Request {
    fn new(client: Client, name: &[u8]) -> Self {
        let owner = format!("process-{}", std::process::id());
        let (name, description, mode) = (name.to_vec(), String::new(), Mode::Exclusive);
        let (ttl, wait) = (Duration::from_secs(10), Wait::For(Duration::ZERO));
        let (idempotency_key, deadline, grace) = (None, None, None);
        Self {
            client,
            name,
            owner,
            description,
            mode,
            ttl,
            reserve: Duration::ZERO,
            wait,
            idempotency_key,
            deadline,
            grace,
        }
    }

    /// Sets the human-readable name of the holder, 1 to 255 bytes. The default is `process-<pid>`.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.owner = owner.into();
        self
    }

    /// Sets a human-readable description of the purpose, up to 255 bytes.
    pub fn description(mut self, description: impl Into<String>) -> Self {
        self.description = description.into();
        self
    }

    /// Requests shared mode, in which several clients can hold the lock together.
    pub fn shared(mut self) -> Self {
        self.mode = Mode::Shared;
        self
    }

    /// Sets the lease duration, from 500 ms to 24 h. The default is 10 s.
    ///
    /// It determines how soon others get the lock if this process dies, and how long the store can be unreachable
    /// before this process loses the lock.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets the time that this process needs to stop its work. The store's lease is longer by this time. So after [`Loss::RanOut`](super::Loss),
    /// no other client gets the lock for 99 % of it. The sum is at most 24 hours.
    pub fn reserve(mut self, reserve: Duration) -> Self {
        self.reserve = reserve;
        self
    }

    /// Sets the maximum time to wait in the queue. Waiters are served in order of arrival.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Wait::For(wait);
        self
    }

    /// Waits for the lock without a time limit.
    pub fn wait_forever(mut self) -> Self {
        self.wait = Wait::Forever;
        self
    }

    /// Sets the idempotency key, 1 to 255 visible ASCII characters. The default is random. A request with the same key
    /// and owner gets the same queue position or grant.
    pub fn idempotency_key(mut self, name: impl Into<String>) -> Self {
        self.idempotency_key = Some(name.into());
        self
    }

    /// Sets how long the store may take to respond after the wait. The default is the client's timeout.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Overrides the client's timeout. The wait time is added to it.
    pub(crate) fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Like [`Request::acquire`], for a caller that renews the lock itself.
    pub(crate) async fn granted(self) -> std::result::Result<Granted, Refused> {
        self.acquisition().await.map(|(_, granted)| granted)
    }

    /// Acquires the lock for a client of the sidecar. If the future is dropped, it leaves the queue.
    async fn acquisition(self) -> std::result::Result<(Acquisition, Granted), Refused> {
        let until = Instant::now() + self.deadline.unwrap_or(self.client.deadline());
        self.client.directory().table(until).await.map_err(CallError::from)?;
        let (leaving, request) = LeaveOnDrop::new(self);
        let acquisition = Acquisition::new(request).map_err(CallError::from)?;
        let granted = acquisition.granted().await;
        leaving.disarm();
        Ok((acquisition, granted?))
    }

    /// Acquires the lock. Retries after member and connection failures until the wait time has elapsed.
    ///
    /// If the future is dropped, the client leaves the queue in the background, provided that the Tokio runtime keeps
    /// running. A request with your own [idempotency key](Request::idempotency_key) instead keeps its position for 10
    /// s, so that you can retry. [`Request::leave`] gives up that position.
    ///
    /// # Errors
    ///
    /// - [`Error::LockHeld`] if the lock is still held by others after the wait.
    /// - [`Error::Unavailable`] if the store is unreachable for the client's timeout, either at the start or after the
    ///   wait.
    /// - [`Error::OutcomeUnknown`] if the last response was lost. This owner may then hold the lock until the lease
    ///   expires.
    pub async fn acquire(self) -> Result<Lock> {
        let (leaving, request) = LeaveOnDrop::new(self);
        let acquired = request.acquired().await;
        leaving.disarm();
        acquired
    }

    async fn acquired(self) -> Result<Lock> {
        let acquisition = Acquisition::new(self)?;
        // Do not use the whole wait time on a store that has never responded.
        let remaining =
            acquisition.end().map_or(acquisition.deadline, |end| end.saturating_duration_since(BootInstant::now()));
        acquisition.client.directory().table(Instant::now() + remaining.min(acquisition.deadline)).await?;
        let granted = acquisition.granted().await.map_err(|refused| refused.call_error.error)?;
        Ok(acquisition.into_lock(&granted))
    }

    /// As [`Request::acquire`], with the response of the store.
    pub(crate) async fn acquire_with_answer(self) -> std::result::Result<(Lock, Reply), Refused> {
        let (acquisition, granted) = self.acquisition().await?;
        Ok((acquisition.into_lock(&granted), granted.reply))
    }

    /// Leaves the queue that an earlier call with the same [idempotency key](Request::idempotency_key) waits in, or releases the lock if
    /// that call has got it. Drop that call first.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and [`Error::OutcomeUnknown`] if the store does not respond. It then removes the place 10 s after the
    /// connection of the earlier call has ended.
    pub async fn leave(self) -> Result<()> {
        let acquisition = Acquisition::new(self.wait(Duration::ZERO))?;
        match acquisition.granted().await {
            Ok(Granted { token, .. }) => match release(&acquisition.client, &acquisition.name, token, None).await {
                Ok(()) | Err(Error::LockNotHeld(_)) => Ok(()),
                Err(error) => Err(error),
            },
            Err(refused) => match refused.call_error.error {
                Error::LockHeld(_) => Ok(()),
                error => Err(error),
            },
        }
    }
}

/// Leaves the queue in the background when a call of [`Request::acquire`] is dropped. Does nothing if the caller set
/// the idempotency key, because the caller may retry with it.
///
/// The store keeps the queue position of a disconnected client, because the client may retry. A client that no longer
/// wants the lock repeats its request with `wait_ms: 0`, which ends the wait immediately. If the lock was already
/// granted, the client releases it.
#[derive(Debug)]
struct LeaveOnDrop(Option<Request>);

impl LeaveOnDrop {
    /// Gives a request an idempotency key if it has none.
    fn new(request: Request) -> (Self, Request) {
        if request.idempotency_key.is_some() {
            return (Self(None), request);
        }
        let request = request.idempotency_key(format!("{:032x}", rand::random::<u128>()));
        (Self(Some(request.clone())), request)
    }

    /// Disables the guard after the call has completed.
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        if let (Some(request), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            // If this fails, the queue position expires in the store.
            runtime.spawn(async move { drop(request.leave().await) });
        }
    }
}

/// A validated lock request.
struct Acquisition {
    client: Client,
    name: Name,
    owner: String,
    description: String,
    mode: Mode,
    ttl: Duration,
    reserve: Duration,
    /// The end of the wait, or `None` to wait forever.
    until: Option<BootInstant>,
    deadline: Duration,
    /// Time allowed for a response after the wait.
    grace: Duration,
    message: Message,
}

/// A successful acquisition.
#[derive(Debug)]
pub(crate) struct Granted {
    pub(crate) token: u64,
    pub(crate) ends: BootInstant,
    pub(crate) reply: Reply,
}

/// A failed acquisition.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) call_error: CallError,
    pub(crate) reply: Option<Box<Reply>>,
}

impl From<CallError> for Refused {
    fn from(call_error: CallError) -> Self {
        Self { call_error, reply: None }
    }
}

/// The result of one attempt.
enum Attempt {
    Granted(Granted),
    /// A final failure.
    Failed(Refused),
    /// A failure that can be retried.
    Retry(CallError),
}

fn still_queued(denial: &Error) -> CallError {
    let reason = format!("an earlier request may still get the lock, and its retry was {denial}");
    CallError { error: Error::OutcomeUnknown { reason }, cause: Some(UnknownCause::NoReply) }
}

impl Acquisition {
    fn new(request: Request) -> Result<Self> {
        let Request { client, name, owner, description, mode, ttl, reserve, wait, idempotency_key, deadline, grace } =
            request;
        let name = name_of(&name)?;
        if !(MIN_TTL_MS..=MAX_TTL_MS).contains(&millis(ttl)) {
            return Err(invalid("lease", &format!("{ttl:?}"), "it must be 500ms to 24h"));
        }
        if owner.is_empty() || owner.len() > MAX_OWNER_BYTES {
            return Err(invalid("owner", &owner, &format!("it must be 1 to {MAX_OWNER_BYTES} bytes")));
        }
        if description.len() > MAX_DESCRIPTION_BYTES {
            let reason =
                format!("it has {} bytes, and must be at most {MAX_DESCRIPTION_BYTES} bytes", description.len());
            return Err(invalid("description", &description, &reason));
        }
        let mut message = post(path(Route::Lock, &name, "")?, Bytes::new());
        let key = idempotency_key.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        add_idempotency_key(&mut message.headers, &key)?;
        // A sidecar without TLS is not detected, and gets the request if no member can be reached directly.
        message.headers.insert(PREFER, HeaderValue::from_static(RENEWAL_BY_CLIENT));
        let until = match wait {
            Wait::For(wait) => BootInstant::now().checked_add(wait),
            Wait::Forever => None,
        };
        let deadline = deadline.unwrap_or(client.deadline());
        let grace = grace.unwrap_or(deadline);
        // The longest lease has no space for the reserve, which then takes up to half of it.
        let longest = Duration::from_millis(MAX_TTL_MS);
        let reserve = reserve.min(longest / 2);
        let ttl = ttl.min(longest - reserve);
        Ok(Self { client, name, owner, description, mode, ttl, reserve, until, deadline, grace, message })
    }

    /// Creates the guard for a granted lock and starts renewing it.
    fn into_lock(self, granted: &Granted) -> Lock {
        let Self { client, name, owner, mode, ttl, reserve, .. } = self;
        let (lease, store) = (Lease::new(granted.ends), client.directory().changeable_store());
        Lock::new(Holding { client, name, token: granted.token, store, owner, mode, ttl, reserve, lease })
    }

    /// Retries until there is a final result or the time is up.
    async fn granted(&self) -> std::result::Result<Granted, Refused> {
        let (mut unknown_attempt, mut has_waited) = (None, false);
        let mut older: Option<Pin<Box<_>>> = None;
        let mut older_until = BootInstant::now();
        loop {
            let again_at = BootInstant::now() + self.deadline * RESEND_FACTOR;
            let mut newest = Box::pin(self.attempt(older.is_some()));
            let result = loop {
                tokio::select! {
                    // Either request may receive the grant.
                    result = &mut newest => break Some(result),
                    result = async { older.as_mut().expect("checked by the guard").await }, if older.is_some() => {
                        older = None;
                        if let Attempt::Granted(granted) = result {
                            return Ok(granted);
                        }
                    }
                    () = sleep_until(older_until), if older.is_some() => older = None,
                    () = sleep_until(again_at) => break None,
                }
            };
            match result {
                Some(Attempt::Granted(granted)) => return Ok(granted),
                // This does not show the outcome of earlier requests, which can still get the lock.
                Some(Attempt::Failed(refused)) if refused.call_error.error.is_denied() => {
                    let unknown_attempt =
                        unknown_attempt.or_else(|| has_waited.then(|| still_queued(&refused.call_error.error)));
                    return Err(unknown_attempt.map_or(refused, Refused::from));
                }
                Some(Attempt::Failed(refused)) => return Err(refused),
                Some(Attempt::Retry(call_error)) => {
                    if let Error::OutcomeUnknown { .. } = call_error.error {
                        unknown_attempt.get_or_insert_with(|| call_error.clone());
                    }
                    // A client in the queue keeps its place while certificates are corrected.
                    let is_misconfigured =
                        call_error.error.is_tls_failure() && unknown_attempt.is_none() && !has_waited;
                    if is_misconfigured || self.no_time_left() || self.client.max_attempts() == 1 {
                        return Err(unknown_attempt.unwrap_or(call_error).into());
                    }
                    sleep(RETRY_DELAY).await;
                }
                None => {
                    has_waited = true;
                    (older, older_until) = (Some(newest), BootInstant::now() + self.deadline / OVERLAP_DIVISOR);
                }
            }
        }
    }

    fn no_time_left(&self) -> bool {
        self.end().is_some_and(|end| BootInstant::now() + RETRY_DELAY + self.grace / MIN_ATTEMPT_DIVISOR >= end)
    }

    /// Returns the deadline for all attempts, or `None` if the wait is unlimited.
    fn end(&self) -> Option<BootInstant> {
        self.until.map(|until| until + self.grace)
    }

    /// Returns the maximum wait of one request.
    fn longest_wait(&self) -> Duration {
        (self.deadline * MAX_WAIT_FACTOR).min(Duration::from_millis(MAX_WAIT_MS))
    }

    /// Returns the wait time for a request that is sent now.
    fn wait(&self, now: BootInstant) -> Duration {
        let longest = self.longest_wait();
        self.until.map_or(longest, |until| until.saturating_duration_since(now).min(longest))
    }

    /// Makes one attempt. `Call` must not resend an interrupted request, because the next attempt has to be the newest
    /// at the store.
    async fn attempt(&self, refresh_ring: bool) -> Attempt {
        if refresh_ring {
            // Send the request even if the refresh fails.
            let _ = timeout(RING_TIMEOUT, self.client.fresh_ring()).await;
        }
        let complete = |message: &mut Message, left: Duration| {
            let wait = self.wait(BootInstant::now());
            let body = LockWish {
                owner: self.owner.as_str().into(),
                ttl_ms: millis(self.ttl + self.reserve).into(),
                wait_ms: Some(millis(wait).into()),
                mode: Some(mode_text(self.mode).into()),
                description: Some(self.description.as_str().into()),
                // By default, a sidecar would keep the lock after this process has died.
                renewal: self.client.directory().uses_sidecar().then(|| Renewal::Client.into()),
            };
            message.path = with_timeout(&message.path, left.saturating_sub(wait));
            message.body = json(&body);
        };
        let now = BootInstant::now();
        let wait = self.wait(now);
        let longest = wait + self.deadline;
        let call = Call {
            target: Target::Leader(self.name.bytes()),
            message: self.message.clone(),
            complete: Some(&complete),
            safety: Safety::Once,
            earlier_store: None,
            time: self.end().map_or(longest, |end| end.saturating_duration_since(now).min(longest)),
            attempt_timeout: Some(wait + self.deadline / ATTEMPT_DIVISOR),
            max_attempts: self.client.max_attempts(),
            response_memory: ResponseMemory::uncounted(MAX_RESPONSE_BYTES),
        };
        match self.client.call_with_cause(call).await {
            Ok(reply) => self.classify(reply),
            Err(call_error) => match call_error.error {
                Error::Unavailable { .. } | Error::OutcomeUnknown { .. } => Attempt::Retry(call_error),
                _ => Attempt::Failed(call_error.into()),
            },
        }
    }

    fn classify(&self, reply: Reply) -> Attempt {
        if reply.status == StatusCode::OK {
            let Ok(granted) = serde_json::from_slice::<LockGranted<'_>>(&reply.body) else {
                let error = unexpected_write(&reply);
                return Attempt::Retry(CallError { error, cause: Some(UnknownCause::Unreported) });
            };
            let ends = lease::ends(reply.sent, Duration::from_millis(granted.valid_ms).saturating_sub(self.reserve));
            if ends <= BootInstant::now() {
                let reason = "the response arrived after the end of the lease".into();
                let error = Error::OutcomeUnknown { reason };
                return Attempt::Retry(CallError { error, cause: Some(UnknownCause::NoReply) });
            }
            return Attempt::Granted(Granted { token: granted.token, ends, reply });
        }
        let is_last =
            self.until.is_some_and(|until| until.saturating_duration_since(reply.sent) <= self.longest_wait());
        let error = refusal(&reply);
        let is_over = match &error {
            Error::Conflict(_) | Error::Refused(_) => true,
            Error::LockHeld(_) => is_last,
            // The disk may have space again before the end of a wait.
            Error::Unavailable { .. } if reply.status == StatusCode::INSUFFICIENT_STORAGE => {
                self.wait(BootInstant::now()).is_zero()
            }
            _ => false,
        };
        let call_error = error.into();
        if is_over {
            Attempt::Failed(Refused { call_error, reply: Some(Box::new(reply)) })
        } else {
            Attempt::Retry(call_error)
        }
    }
}
