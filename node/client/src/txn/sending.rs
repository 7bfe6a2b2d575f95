//! Sends a transaction, and retries until its outcome is known or it times out.

use std::time::Duration;

use annulus_api::route::Route;
use annulus_api::txn::Txn;
use annulus_types::id::ClusterId;
use annulus_types::txn::MAX_OPERATIONS;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tokio::time::{Instant, sleep};

use super::body::{first_key, is_snapshot};
use super::done::Report;
use crate::call::Call;
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Error, Result, invalid, unexpected_read};
use crate::fence::{Fence, require_store};
use crate::options::ttl_text;
use crate::rejection::{unexpected_write, write_refusal};
use crate::request::json;
use crate::response_memory::ResponseMemory;
use crate::transport::{MAX_RESPONSE_BYTES, Message, Reply};
use crate::verdict::Safety;

/// An attempt times out after the overall timeout divided by this number. That is longer than for other calls, because
/// a conflicting transaction keeps its priority only while the same member retries it.
pub(super) const ATTEMPT_DIVISOR: u32 = 2;
/// Time that a member may need after its timeout to resolve the outcome.
const RESOLVE_TIME: Duration = Duration::from_secs(2);
/// The largest timeout that a member accepts.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay after an unparsable response.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A validated and encoded transaction.
pub(super) struct Submission {
    client: Client,
    id: String,
    key: Option<Bytes>,
    message: Message,
    safety: Safety,
    time: Duration,
    until: Instant,
}

impl Submission {
    pub(super) fn new(
        client: Client,
        body: Txn,
        id: String,
        fence: Option<Fence>,
        store: Option<ClusterId>,
        deadline: Option<Duration>,
    ) -> Result<Self> {
        let is_snapshot = is_snapshot(&body);
        let count = body.conditions.len() + body.then.len() + body.otherwise.len();
        if !(1..=MAX_OPERATIONS).contains(&count) {
            let reason = format!("it has {count} conditions and operations; it must have 1 to {MAX_OPERATIONS}");
            return Err(invalid("transaction", &id, &reason));
        }
        let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        if let Some(fence) = &fence {
            fence.add_to(&mut headers);
        }
        require_store(&mut headers, store);
        let key = first_key(&body);
        let body = Txn { id: (!is_snapshot).then(|| id.clone()), ..body };
        let body = json(&body);
        let message =
            Message { method: Method::POST, path: PathAndQuery::from_static(Route::NewTxn.path()), headers, body };
        let safety = if is_snapshot { Safety::Read } else { Safety::Transaction };
        let time = deadline.unwrap_or(client.deadline());
        Ok(Self { id, key, message, safety, time, until: Instant::now() + time, client })
    }

    pub(super) async fn done(&self) -> Result<Report> {
        let (mut unknown_attempt, first_store) = (None, self.client.directory().store());
        loop {
            let reply = match self.attempt(first_store.filter(|_| unknown_attempt.is_some())).await {
                Ok(reply) => reply,
                Err(error) => return Err(self.end(unknown_attempt, error)),
            };
            let reason = match self.read(&reply) {
                Ok(done) => return Ok(done),
                Err(error) if reply.status == StatusCode::OK => error.to_string(),
                Err(error) => return Err(self.end(unknown_attempt, error)),
            };
            if Instant::now() + RETRY_DELAY >= self.until || self.client.max_attempts() == 1 {
                return Err(self.unknown(unknown_attempt.as_deref().unwrap_or(&reason)));
            }
            unknown_attempt.get_or_insert(reason);
            sleep(RETRY_DELAY).await;
        }
    }

    async fn attempt(&self, earlier_store: Option<ClusterId>) -> Result<Reply> {
        let complete = |message: &mut Message, left| message.path = timed(Route::NewTxn.path(), left);
        let max_attempts = self.client.max_attempts();
        let share = if max_attempts > 1 { ATTEMPT_DIVISOR } else { 1 };
        let call = Call {
            target: self.key.as_ref().map_or(Target::AnyMember, |key| Target::Leader(key)),
            message: self.message.clone(),
            complete: Some(&complete),
            safety: self.safety,
            earlier_store,
            time: self.until.saturating_duration_since(Instant::now()),
            attempt_timeout: Some(self.time / share),
            max_attempts,
            response_memory: ResponseMemory::uncounted(MAX_RESPONSE_BYTES),
        };
        self.client.call(call).await
    }

    fn read(&self, reply: &Reply) -> Result<Report> {
        match reply.status {
            StatusCode::OK => Report::read(&reply.body).map_err(|_| unexpected_write(reply)),
            _ => Err(write_refusal(reply)),
        }
    }

    fn end(&self, unknown_attempt: Option<String>, error: Error) -> Error {
        match (unknown_attempt, error) {
            (Some(reason), _) | (None, Error::OutcomeUnknown { reason }) => self.unknown(&reason),
            (None, error) => error,
        }
    }

    fn unknown(&self, reason: &str) -> Error {
        if self.safety == Safety::Read {
            return unexpected_read(reason);
        }
        Error::OutcomeUnknown { reason: format!("transaction {}: {reason}", self.id) }
    }
}

/// Adds the store's `timeout` parameter for an attempt with this much time left.
pub(super) fn timed(path: &str, left: Duration) -> PathAndQuery {
    let path = format!("{path}?timeout={}", ttl_text(timeout(left)));
    PathAndQuery::try_from(path).expect("a path and a duration")
}

/// Returns the store's timeout for an attempt. It leaves time to resolve and report the outcome.
pub(crate) fn timeout(left: Duration) -> Duration {
    let reserve = RESOLVE_TIME.min(left / 2);
    (left - reserve).clamp(Duration::from_millis(1), MAX_TIMEOUT)
}
