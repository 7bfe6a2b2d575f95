//! Asking for a lock, for as long as its wait lasts.
//!
//! One wish has one name (its idempotency key), under which the store finds its place in the queue, or its grant, again.
//! So it is asked again whenever an answer was lost, by a new request that says how long is left; and also when none was,
//! before the wait that the store knows of is over, so that a wait of any length stays a wait of bounded requests. With a
//! deadline of 10 s, of which the others are multiples:
//!
//! ```text
//!  asked, to wait 60 s ──── 20 s ──────┬───────▶ given up 5 s later: the store lets the place be, since it was
//!                                      │         asked for again meanwhile
//!                                      └─▶ asked again, to wait 60 s ───── 20 s ────┬──▶ …
//! ```
//!
//! Each time the ring is looked at again too: a leader that hangs says nothing of its own, but others know of the next.

use std::pin::Pin;
use std::time::Duration;

use annulus_clock::{BootInstant, sleep_until};
use annulus_types::UnknownCause;
use annulus_types::lock::{MAX_DESCRIPTION_BYTES, MAX_OWNER_BYTES, MAX_TTL_MS, MAX_WAIT_MS, MIN_TTL_MS, Mode, Name};
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::leave::LeaveOnDrop;
use super::list::mode_text;
use super::{Holding, Lease, Lock, lease, name_of, path, post, refusal, release};
use crate::answer_memory::AnswerMemory;
use crate::call::{Call, Unanswered};
use crate::client::{invalid, name_request, strange_write};
use crate::directory::Place as Asked;
use crate::options::{millis, with_timeout};
use crate::transport::{Answer, Message};
use crate::verdict::Safety;
use crate::{Client, Error, Result};

/// The longest answer that is read, in bytes.
const LONGEST_ANSWER: usize = 64 * 1024;
/// The longest wait that one request asks for, in deadlines of the client: so long is a place kept for one whose machine is
/// gone without a word.
const LONGEST_WAIT: u32 = 6;
/// When the place is asked for again, in deadlines of the client.
const AGAIN_AFTER: u32 = 2;
/// For this part of a deadline after that the older request is kept.
const OLDER_SHARE: u32 = 2;
/// How long a look at the ring may take then.
const RING_PATIENCE: Duration = Duration::from_secs(2);
/// The pause after a request that failed.
const PAUSE: Duration = Duration::from_millis(100);
/// An attempt may take this part of the client's deadline beside its wait.
const ATTEMPT_SHARE: u32 = 4;
/// No further request is sent when less than this part of the deadline is left: its answer would come too late.
const LEAST_SHARE: u32 = 10;

/// A wish for a lock, to be asked with [`Request::acquire`].
///
/// Unless it says otherwise it is for the lock alone, with a lease of 10 s, and does not wait.
#[derive(Debug, Clone)]
pub struct Request {
    client: Client,
    name: Vec<u8>,
    owner: String,
    description: String,
    mode: Mode,
    ttl: Duration,
    wait: Wait,
    pub(super) idempotency_key: Option<String>,
    deadline: Option<Duration>,
    grace: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    For(Duration),
    Forever,
}

impl Request {
    pub(crate) fn new(client: Client, name: &[u8]) -> Self {
        let owner = format!("process-{}", std::process::id());
        let (name, description, mode) = (name.to_vec(), String::new(), Mode::Exclusive);
        let (ttl, wait) = (Duration::from_secs(10), Wait::For(Duration::ZERO));
        let (idempotency_key, deadline, grace) = (None, None, None);
        Self { client, name, owner, description, mode, ttl, wait, idempotency_key, deadline, grace }
    }

    /// By which name it is held, for people: 1 to 255 bytes (`process-` and this process's number).
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.owner = owner.into();
        self
    }

    /// What it is wanted for, for people: up to 255 bytes.
    pub fn description(mut self, description: impl Into<String>) -> Self {
        self.description = description.into();
        self
    }

    /// Lets others hold it too that share it.
    pub fn shared(mut self) -> Self {
        self.mode = Mode::Shared;
        self
    }

    /// How long the lease is, from 500 ms to 24 h (10 s): how soon others get the lock when this process dies, and how
    /// long the store may be gone before this process loses it.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// How long to wait for it, behind whoever came before.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Wait::For(wait);
        self
    }

    /// Waits for it without end.
    pub fn wait_forever(mut self) -> Self {
        self.wait = Wait::Forever;
        self
    }

    /// The name of this wish, 1 to 255 visible ASCII characters (drawn at random): asked again under the same name by the
    /// same owner, it finds its place or its grant again.
    pub fn idempotency_key(mut self, name: impl Into<String>) -> Self {
        self.idempotency_key = Some(name.into());
        self
    }

    /// How long the store may take to respond after the wait (as long as the client lets every call).
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// How long the store may take beside the wait (as long as the client lets every call).
    pub(crate) fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Asks as [`Request::acquire`] does, for somebody who keeps the lock himself.
    pub(crate) async fn granted(self) -> std::result::Result<Granted, Refused> {
        let wish = Wish::new(self).map_err(Unanswered::from)?;
        wish.client.directory().table(Instant::now() + wish.deadline).await.map_err(Unanswered::from)?;
        wish.granted().await
    }

    /// Asks for the lock until it is held or its wait is over, through lost members and connections.
    ///
    /// If the future is dropped before that, the client leaves the queue in the background, while its Tokio runtime runs. A request with an
    /// [idempotency key](Request::idempotency_key) of yours keeps its place for 10 s, so that you can ask again. [`Request::leave`] gives that
    /// place up.
    ///
    /// # Errors
    ///
    /// [`Error::LockHeld`] when others hold it and the wait is over. [`Error::Unavailable`] when the store can't be found
    /// within the client's deadline, or was not there for that long at the end of the wait. [`Error::OutcomeUnknown`]
    /// when the last answer was lost; the lock may then be held by this owner until its lease ends.
    pub async fn acquire(self) -> Result<Lock> {
        let (leaving, request) = LeaveOnDrop::new(self);
        let acquired = request.acquired().await;
        leaving.disarm();
        acquired
    }

    async fn acquired(self) -> Result<Lock> {
        let wish = Wish::new(self)?;
        // A store that was never there is not worth a wait.
        let patience = wish.end().map_or(wish.deadline, |end| end.saturating_duration_since(BootInstant::now()));
        wish.client.directory().table(Instant::now() + patience.min(wish.deadline)).await?;
        let granted = wish.granted().await.map_err(|refused| refused.unanswered.error)?;
        Ok(wish.keep(&granted))
    }

    /// As [`Request::acquire`], with the response of the store.
    pub(crate) async fn acquire_with_answer(self) -> std::result::Result<(Lock, Answer), Refused> {
        let (leaving, request) = LeaveOnDrop::new(self);
        let wish = Wish::new(request).map_err(Unanswered::from)?;
        let granted = wish.granted().await;
        leaving.disarm();
        granted.map(|granted| (wish.keep(&granted), granted.answer))
    }

    /// Leaves the queue that an earlier call with the same [idempotency key](Request::idempotency_key) waits in, or releases the lock if
    /// that call has got it. Drop that call first.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and [`Error::OutcomeUnknown`] if the store does not respond. It then removes the place 10 s after the
    /// connection of the earlier call has ended.
    pub async fn leave(self) -> Result<()> {
        let wish = Wish::new(self.wait(Duration::ZERO))?;
        match wish.granted().await {
            Ok(Granted { token, .. }) => match release(&wish.client, &wish.name, token).await {
                Ok(()) | Err(Error::LockNotHeld(_)) => Ok(()),
                Err(error) => Err(error),
            },
            Err(refused) => match refused.unanswered.error {
                Error::LockHeld(_) => Ok(()),
                error => Err(error),
            },
        }
    }
}

/// A wish that can be sent.
struct Wish {
    client: Client,
    name: Name,
    owner: String,
    description: String,
    mode: Mode,
    ttl: Duration,
    /// When the wait is over; `None`: never.
    until: Option<BootInstant>,
    deadline: Duration,
    /// How long a response may take after the wait.
    grace: Duration,
    message: Message,
}

/// A lock as it was granted.
#[derive(Debug)]
pub(crate) struct Granted {
    pub(crate) token: u64,
    pub(crate) ends: BootInstant,
    /// How the store said so.
    pub(crate) answer: Answer,
}

/// A lock is not to be had.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) unanswered: Unanswered,
    /// How the store said so, if it did.
    pub(crate) answer: Option<Box<Answer>>,
}

impl From<Unanswered> for Refused {
    fn from(unanswered: Unanswered) -> Self {
        Self { unanswered, answer: None }
    }
}

#[derive(Deserialize)]
struct WireGranted {
    token: u64,
    valid_ms: u64,
}

/// How a request ended.
enum Asking {
    Granted(Granted),
    /// No better answer will come.
    Over(Refused),
    /// It may be asked again.
    Again(Unanswered),
}

fn still_queued(denial: &Error) -> Unanswered {
    let reason = format!("an earlier request may still get the lock, and its repetition was {denial}");
    Unanswered { error: Error::OutcomeUnknown { reason }, cause: Some(UnknownCause::NoReply) }
}

impl Wish {
    fn new(request: Request) -> Result<Self> {
        let Request { client, name, owner, description, mode, ttl, wait, idempotency_key, deadline, grace } = request;
        let name = name_of(&name)?;
        if !(MIN_TTL_MS..=MAX_TTL_MS).contains(&millis(ttl)) {
            return Err(invalid("lease", &format!("{ttl:?}"), "it must be 500ms to 24h"));
        }
        if owner.is_empty() || owner.len() > MAX_OWNER_BYTES {
            return Err(invalid("owner", &owner, &format!("it must be 1 to {MAX_OWNER_BYTES} bytes")));
        }
        if description.len() > MAX_DESCRIPTION_BYTES {
            let reason = format!("it must be at most {MAX_DESCRIPTION_BYTES} bytes");
            return Err(invalid("description", &description, &reason));
        }
        let mut message = post(path(&name, "")?, Bytes::new());
        let key = idempotency_key.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        name_request(&mut message.headers, &key)?;
        let until = match wait {
            Wait::For(wait) => BootInstant::now().checked_add(wait),
            Wait::Forever => None,
        };
        let deadline = deadline.unwrap_or(client.deadline());
        let grace = grace.unwrap_or(deadline);
        Ok(Self { client, name, owner, description, mode, ttl, until, deadline, grace, message })
    }

    /// The lock that was granted, which is renewed from now on.
    fn keep(self, granted: &Granted) -> Lock {
        let Self { client, name, owner, mode, ttl, .. } = self;
        let lease = Lease::new(granted.ends);
        Lock::new(Holding { client, name, token: granted.token, owner, mode, ttl, lease })
    }

    /// Asks until there is an answer or no time is left.
    async fn granted(&self) -> std::result::Result<Granted, Refused> {
        let (mut doubt, mut has_waited) = (None, false);
        let mut older: Option<Pin<Box<_>>> = None;
        let mut older_until = BootInstant::now();
        loop {
            let again_at = BootInstant::now() + self.deadline * AGAIN_AFTER;
            let mut newest = Box::pin(self.ask(older.is_some()));
            let ended = loop {
                tokio::select! {
                    // A grant is what both wait for: it does not matter whom it is told.
                    ended = &mut newest => break Some(ended),
                    ended = async { older.as_mut().expect("it is there").await }, if older.is_some() => {
                        older = None;
                        if let Asking::Granted(granted) = ended {
                            return Ok(granted);
                        }
                    }
                    () = sleep_until(older_until), if older.is_some() => older = None,
                    () = sleep_until(again_at) => break None,
                }
            };
            match ended {
                Some(Asking::Granted(granted)) => return Ok(granted),
                // This does not show the outcome of earlier requests, which can still get the lock.
                Some(Asking::Over(refused)) if refused.unanswered.error.is_denied() => {
                    let doubt = doubt.or_else(|| has_waited.then(|| still_queued(&refused.unanswered.error)));
                    return Err(doubt.map_or(refused, Refused::from));
                }
                Some(Asking::Over(refused)) => return Err(refused),
                Some(Asking::Again(unanswered)) => {
                    if let Error::OutcomeUnknown { .. } = unanswered.error {
                        doubt.get_or_insert_with(|| unanswered.clone());
                    }
                    // A client in the queue keeps its place while certificates are corrected.
                    let is_misconfigured = unanswered.error.is_tls_failure() && doubt.is_none() && !has_waited;
                    if is_misconfigured || self.no_time_left() || self.client.max_attempts() == 1 {
                        return Err(doubt.unwrap_or(unanswered).into());
                    }
                    sleep(PAUSE).await;
                }
                None => {
                    has_waited = true;
                    (older, older_until) = (Some(newest), BootInstant::now() + self.deadline / OLDER_SHARE);
                }
            }
        }
    }

    fn no_time_left(&self) -> bool {
        self.end().is_some_and(|end| BootInstant::now() + PAUSE + self.grace / LEAST_SHARE >= end)
    }

    /// When an answer must be there, however many requests it takes; `None`: the wait has no end.
    fn end(&self) -> Option<BootInstant> {
        self.until.map(|until| until + self.grace)
    }

    /// The longest wait that one request asks for.
    fn longest_wait(&self) -> Duration {
        (self.deadline * LONGEST_WAIT).min(Duration::from_millis(MAX_WAIT_MS))
    }

    /// How long a request that is sent now has to wait.
    fn wait(&self, now: BootInstant) -> Duration {
        let longest = self.longest_wait();
        self.until.map_or(longest, |until| until.saturating_duration_since(now).min(longest))
    }

    /// Asks once. A request that broke off is not sent again by the call: the next one is to be the newest at the store.
    async fn ask(&self, looks: bool) -> Asking {
        if looks {
            // Whether or not somebody tells it: it is asked all the same.
            let _ = timeout(RING_PATIENCE, self.client.fresh_ring()).await;
        }
        let complete = |message: &mut Message, left: Duration| {
            let wait = self.wait(BootInstant::now());
            let mut wish = json!({
                "owner": self.owner, "description": self.description, "mode": mode_text(self.mode),
                "ttl_ms": millis(self.ttl), "wait_ms": millis(wait),
            });
            // By default, a sidecar would keep the lock after this process has died.
            if self.client.directory().uses_sidecar() {
                wish["renewal"] = json!("client");
            }
            message.path = with_timeout(&message.path, left.saturating_sub(wait));
            message.body = Bytes::from(wish.to_string());
        };
        let now = BootInstant::now();
        let wait = self.wait(now);
        let longest = wait + self.deadline;
        let call = Call {
            place: Asked::Leader(self.name.bytes()),
            message: self.message.clone(),
            complete: Some(&complete),
            safety: Safety::Once,
            time: self.end().map_or(longest, |end| end.saturating_duration_since(now).min(longest)),
            patience: Some(wait + self.deadline / ATTEMPT_SHARE),
            max_attempts: self.client.max_attempts(),
            room: AnswerMemory::uncounted(LONGEST_ANSWER),
        };
        match self.client.make_with_cause(call).await {
            Ok(answer) => self.judge(answer),
            Err(unanswered) => match unanswered.error {
                Error::Unavailable { .. } | Error::OutcomeUnknown { .. } => Asking::Again(unanswered),
                _ => Asking::Over(unanswered.into()),
            },
        }
    }

    fn judge(&self, answer: Answer) -> Asking {
        if answer.status == StatusCode::OK {
            let Ok(granted) = serde_json::from_slice::<WireGranted>(&answer.body) else {
                let error = strange_write(&answer);
                return Asking::Again(Unanswered { error, cause: Some(UnknownCause::Unreported) });
            };
            let ends = lease::ends(answer.sent, Duration::from_millis(granted.valid_ms));
            if ends <= BootInstant::now() {
                let reason = "the response arrived after the end of the lease".into();
                let error = Error::OutcomeUnknown { reason };
                return Asking::Again(Unanswered { error, cause: Some(UnknownCause::NoReply) });
            }
            return Asking::Granted(Granted { token: granted.token, ends, answer });
        }
        let is_last =
            self.until.is_some_and(|until| until.saturating_duration_since(answer.sent) <= self.longest_wait());
        let error = refusal(&answer);
        let is_over = match &error {
            Error::Conflict(_) | Error::Refused(_) => true,
            Error::LockHeld(_) => is_last,
            // The disk may have space again before the end of a wait.
            Error::Unavailable { .. } if answer.status == StatusCode::INSUFFICIENT_STORAGE => {
                self.wait(BootInstant::now()).is_zero()
            }
            _ => false,
        };
        let unanswered = error.into();
        if is_over {
            Asking::Over(Refused { unanswered, answer: Some(Box::new(answer)) })
        } else {
            Asking::Again(unanswered)
        }
    }
}
