//! Reads one keyspace for a command: keys, pages at one revision, and changes. It never writes, so it repeats each failed call
//! at another member until its timeout.

mod changes;
mod pages;
mod range;

use std::time::Duration;

use annulus_api::header::KEYSPACE;
use annulus_etcd::messages::{LeaseResponse, LeaseTimeToLiveRequest, RangeRequest, RangeResponse};
use annulus_etcd::{Code, Format, Message, Method, Status};
use annulus_http::Quota;
use annulus_types::keyspace::Name;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

pub use self::changes::{Changes, Update};
pub use self::pages::Pages;
pub use self::range::Range;
use crate::channel::Channel;
use crate::link::{Call, Failure, Link, Pings};
use crate::responses::Responses;

/// The pings for the [`Channel`] of a reader. A frozen member is left within the default timeout of a command.
pub const PINGS: Pings = Pings { interval: Duration::from_secs(1), timeout: Duration::from_secs(4), while_idle: false };
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// It fits a value of the largest size, or the events of one large delete.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// A client of one keyspace.
pub struct Reader {
    channel: Channel,
    headers: HeaderMap,
    token: Box<dyn Fn() -> Option<String>>,
    timeout: Duration,
    is_stale: bool,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("channel", &self.channel).finish_non_exhaustive()
    }
}

impl Reader {
    /// `token` is called for each attempt. `timeout` limits one call with its retries.
    pub fn new(channel: Channel, keyspace: &Name, token: Box<dyn Fn() -> Option<String>>, timeout: Duration) -> Self {
        let headers = HeaderMap::from_iter([
            (KEYSPACE, HeaderValue::from_str(keyspace.as_str()).expect("names are visible ASCII")),
            // A member without a majority then fails soon.
            (Format::Grpc.leader_header(), HeaderValue::from_static("true")),
        ]);
        Self { channel, headers, token, timeout, is_stale: false }
    }

    /// Lets any replica serve the reads of keys.
    pub fn allow_stale_reads(&mut self) {
        self.headers.remove(Format::Grpc.leader_header());
        self.is_stale = true;
    }

    /// Reads one key. The revision 0 is the current one.
    pub async fn get(&self, key: &[u8], revision: i64) -> Result<RangeResponse, Failure> {
        let key = Bytes::copy_from_slice(key);
        let request = RangeRequest { key, revision, serializable: self.is_stale, ..RangeRequest::default() };
        self.ask(Method::Range, &request, MAX_MESSAGE_BYTES).await
    }

    /// Returns the remaining time of a lease in whole seconds. It is zero if the lease has ended.
    pub async fn time_to_live(&self, id: i64) -> Result<Duration, Failure> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response: LeaseResponse = self.ask(Method::TimeToLive, &request, MAX_MESSAGE_BYTES).await?;
        Ok(Duration::from_secs(u64::try_from(response.ttl).unwrap_or_default()))
    }

    /// Returns the next page of keys, which can be empty, or `None` after the last one.
    pub async fn page(&self, pages: &mut Pages) -> Result<Option<RangeResponse>, Failure> {
        while let Some(request) = pages.request() {
            let max_bytes = if request.limit > 1 { pages::MAX_BYTES } else { MAX_MESSAGE_BYTES };
            match self.ask(Method::Range, &RangeRequest { serializable: self.is_stale, ..request }, max_bytes).await {
                Err(Failure::Status(status)) if status == Status::RESPONSE_TOO_LARGE && pages.shrink() => {}
                Err(failure) => return Err(failure),
                Ok(response) => return Ok(pages.advance(&response).map(|()| Some(response))?),
            }
        }
        Ok(None)
    }

    /// Starts to read the changes after a revision, or those from now on.
    pub async fn changes(&self, range: &Range, after: Option<i64>) -> Result<Changes, Failure> {
        let start = async |link: &Link| {
            let (sender, requests) = mpsc::channel(2);
            for request in changes::requests(range, after) {
                sender.try_send(Format::Grpc.single(&request)).expect("the channel has room for both");
            }
            let response = link.stream(&self.call(Method::Watch), requests).await?;
            Changes::start(link.clone(), responses(link, response, MAX_MESSAGE_BYTES).await?, sender).await
        };
        self.retry(start).await
    }

    /// Like [`Self::changes`], for a watch that must also get progress while the keyspace has no writes. Members send none before
    /// the revision at which a watch starts, unless they have chosen that revision.
    pub async fn resume(&self, range: &Range, after: i64) -> Result<Changes, Failure> {
        let current = Some(self.changes(range, None).await?).filter(|changes| changes.header.revision == after);
        match current {
            Some(changes) => Ok(changes),
            None => self.changes(range, Some(after)).await,
        }
    }

    /// Sends further calls to another member than the one of these changes.
    pub async fn leave(&self, changes: Changes) {
        self.channel.abandon(&changes.link);
        drop(changes);
        sleep(RETRY_INTERVAL).await;
    }

    fn call(&self, method: Method) -> Call {
        let mut headers = self.headers.clone();
        if let Some(mut value) = (self.token)().and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok())
        {
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        Call { path: method.grpc_path().to_owned(), format: Format::Grpc, headers }
    }

    async fn ask<M: prost::Message + Default>(
        &self,
        method: Method,
        request: &dyn Message,
        max_bytes: usize,
    ) -> Result<M, Failure> {
        let ask = async |link: &Link| {
            let response = link.send(&self.call(method), Format::Grpc.single(request)).await?;
            let mut responses = responses(link, response, max_bytes).await?;
            let message = responses.message::<M>().await?.ok_or(Status::UNEXPECTED_OUTPUT)?;
            responses.next().await.map(|_| message)
        };
        self.retry(ask).await
    }

    async fn retry<T>(&self, attempt: impl AsyncFn(&Link) -> Result<T, Failure>) -> Result<T, Failure> {
        let mut last = None;
        let attempts = async {
            loop {
                let failure = match self.channel.link().await {
                    Err(failure) => failure,
                    Ok(link) => match attempt(&link).await {
                        Err(failure) if is_temporary(&failure) => {
                            self.channel.abandon(&link);
                            failure
                        }
                        result => return result,
                    },
                };
                last = Some(failure);
                sleep(RETRY_INTERVAL).await;
            }
        };
        let result = timeout_at(Instant::now() + self.timeout, attempts).await;
        result.unwrap_or_else(|_| {
            Err(last.unwrap_or_else(|| Failure::Broken(format!("no response within {:?}", self.timeout))))
        })
    }
}

/// Whether a later attempt can succeed.
pub fn is_temporary(failure: &Failure) -> bool {
    match failure {
        Failure::Status(status) => status.code == Code::Unavailable || status.is_busy(),
        Failure::NotSent(_) | Failure::Broken(_) => true,
    }
}

async fn responses(
    link: &Link,
    response: http::Response<hyper::body::Incoming>,
    max_bytes: usize,
) -> Result<Responses, Failure> {
    Responses::of(link, response, Format::Grpc, &Quota::new(2 * max_bytes, Default::default()), max_bytes).await
}
