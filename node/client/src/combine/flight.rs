//! One request with the items of several attempts. It ends when no attempt waits for it.

use annulus_api::batch::{Batch, BatchItem, BatchResult};
use annulus_api::route::Route;
use annulus_clock::BootInstant;
use bytes::Bytes;
use http::header::USER_AGENT;
use http::response::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use tokio::sync::oneshot::Sender;

use super::convert;
use crate::connection::Failure;
use crate::request::json;
use crate::transport::{Reply, Transport, post};

/// Limit on a line, and on the body of an error. It fits the largest value of a combined get in any encoding.
const MAX_LINE_BYTES: usize = 8 * convert::MAX_VALUE_BYTES;

/// The attempts of one batch.
#[derive(Debug)]
pub(super) struct Flight {
    pub(super) to: Authority,
    pub(super) cluster: HeaderValue,
    /// The `User-Agent` of a sidecar's application, for the audit log and `top`.
    pub(super) agent: Option<HeaderValue>,
    pub(super) items: Vec<(BatchItem, Sender<Outcome>)>,
}

/// The result of a batch for one attempt.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Nothing was changed, and the attempt needs a single request.
    SendAlone,
    /// The value of a get is large, and needs a single request.
    ValueOmitted,
    Ended(Result<Reply, Failure>),
}

/// The attempts by the indexes of their items. One that has its outcome is `None`.
struct Waiters(Vec<Option<Sender<Outcome>>>);

impl Flight {
    /// Sends the batch. Calls `on_rejected` if the address does not accept batches, such as an older sidecar or a proxy.
    pub(super) async fn run(self, transport: Transport, on_rejected: impl FnOnce()) {
        let (items, waiters): (Vec<_>, _) = self.items.into_iter().map(|(item, waiter)| (item, Some(waiter))).unzip();
        let mut message = post(PathAndQuery::from_static(Route::Batch.path()), json(&Batch { items }));
        message.headers.extend(self.agent.map(|agent| (USER_AGENT, agent)));
        let (mut waiters, sent) = (Waiters(waiters), BootInstant::now());
        let Some(opened) = waiters.unless_gone(transport.open(&self.to, &message, &self.cluster)).await else { return };
        drop(message);
        let (head, body) = match opened {
            Ok(response) => response.into_parts(),
            Err(failure) => return waiters.end_all(|| Outcome::Ended(Err(failure.clone()))),
        };
        match head.status {
            StatusCode::OK => {
                if let Err(failure) = waiters.read_lines(&head, body, sent).await {
                    waiters.end_all(|| Outcome::Ended(Err(failure.clone())));
                }
            }
            // A batch needs memory in the member, which a small single request does not.
            StatusCode::TOO_MANY_REQUESTS => waiters.end_all(|| Outcome::SendAlone),
            status if applies_to_items(status) => {
                let collected = waiters.unless_gone(Limited::new(body, MAX_LINE_BYTES).collect()).await;
                let body = collected.and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default();
                waiters.end_all(|| Outcome::Ended(Ok(Reply::new(status, head.headers.clone(), body.clone(), sent))));
            }
            status if status.is_client_error() || status.is_redirection() => {
                on_rejected();
                waiters.end_all(|| Outcome::SendAlone);
            }
            status => {
                waiters.end_all(|| Outcome::Ended(Err(Failure::Broken(format!("a batch got the status {status}")))))
            }
        }
    }
}

/// Whether single requests would have got this status of a whole batch too.
fn applies_to_items(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::MISDIRECTED_REQUEST)
}

impl Waiters {
    /// Returns `None` as soon as all attempts have timed out or were cancelled.
    async fn unless_gone<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let is_finished = self.0.iter().all(Option::is_none);
        let gone = async {
            for waiter in self.0.iter_mut().flatten() {
                waiter.closed().await;
            }
            // The end of the body follows the last line, and lets the pool reuse the connection.
            if is_finished {
                tokio::time::sleep(crate::connection::CONNECT_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            result = future => Some(result),
            () = gone => None,
        }
    }

    async fn read_lines(&mut self, head: &Parts, mut body: Incoming, sent: BootInstant) -> Result<(), Failure> {
        let mut unread = Vec::new();
        while let Some(frame) = self.unless_gone(body.frame()).await.flatten() {
            let frame = frame.map_err(|error| Failure::Broken(format!("the connection broke ({error})")))?;
            unread.extend_from_slice(frame.data_ref().map_or(&[][..], Bytes::as_ref));
            let complete = unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            for result in serde_json::Deserializer::from_slice(&unread[..complete]).into_iter::<BatchResult>() {
                self.deliver(result.map_err(|_| unreadable())?, head, sent)?;
            }
            unread.drain(..complete);
            if unread.len() > MAX_LINE_BYTES {
                return Err(unreadable());
            }
        }
        Ok(())
    }

    fn deliver(&mut self, result: BatchResult<'_>, head: &Parts, sent: BootInstant) -> Result<(), Failure> {
        let index = result.index;
        let outcome = match result.value_omitted {
            true => Outcome::ValueOmitted,
            false => Outcome::Ended(Ok(convert::reply_of(result, &head.headers, sent).ok_or_else(unreadable)?)),
        };
        drop(self.0.get_mut(index).and_then(Option::take).ok_or_else(unreadable)?.send(outcome));
        Ok(())
    }

    fn end_all(self, outcome: impl Fn() -> Outcome) {
        self.0.into_iter().flatten().for_each(|waiter| drop(waiter.send(outcome())));
    }
}

fn unreadable() -> Failure {
    Failure::Broken("the response to a batch can't be read".to_owned())
}
