//! Builds and starts a watch, and returns its events.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use annulus_api::route::Route;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use http::HeaderMap;
use percent_encoding::percent_encode;

use super::event::Event;
use super::reader::{OpenError, PROGRESS, Reader, id_header};
use crate::client::Client;
use crate::error::{Error, Result, invalid};
use crate::options::ttl_text;
use crate::rejection::read_refusal;
use crate::request::{PLAIN, path_of};
use crate::response_memory::ResponseMemory;
use crate::transport::MAX_RESPONSE_BYTES;

/// The options of a watch (see [`Client::watch`]). Without a prefix, key or lock, it covers all keys.
#[derive(Debug, Clone)]
#[must_use = "a watch does nothing until `start` is called"]
pub struct Request {
    client: Client,
    /// Query parameters, each with a leading `&`.
    selectors: String,
    values: bool,
    current: bool,
    after: Option<String>,
}

impl Client {
    /// Starts building a watch, which receives every change of some keys or locks.
    pub fn watch(&self) -> Request {
        Request::new(self.clone())
    }
}

impl Request {
    fn new(client: Client) -> Self {
        Self { client, selectors: String::new(), values: false, current: false, after: None }
    }

    fn select(mut self, parameter: &str, name: &[u8]) -> Self {
        self.selectors.push_str(&format!("&{parameter}={}", percent_encode(name, PLAIN)));
        self
    }

    /// Adds the keys with this prefix. A watch can have 64 prefixes, keys and locks.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        self.select("prefix", prefix.as_ref())
    }

    /// Adds one key.
    pub fn key(self, key: impl AsRef<[u8]>) -> Self {
        self.select("key", key.as_ref())
    }

    /// Adds the holders of one lock.
    pub fn lock(self, name: impl AsRef<[u8]>) -> Self {
        self.select("locks", name.as_ref())
    }

    /// Adds the holders of the locks with this prefix.
    pub fn lock_prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        self.select("lock_prefix", prefix.as_ref())
    }

    /// Sets whether events have the values of keys.
    pub fn values(self, values: bool) -> Self {
        Self { values, ..self }
    }

    /// Sets whether the watch starts with a reset, which sends the current state. [`Self::after`] takes precedence.
    pub fn current(self, current: bool) -> Self {
        Self { current, ..self }
    }

    /// Continues after the id of an event, or of a listing ([`Pages::watch_id`](crate::Pages::watch_id)).
    pub fn after(self, id: impl Into<String>) -> Self {
        Self { after: Some(id.into()), ..self }
    }

    /// Starts the watch. It receives every change after this call has returned.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if no member accepts it within the client's timeout. [`Error::Refused`] for invalid options,
    /// missing rights, or while members of an older release run.
    pub async fn start(self) -> Result<Watch> {
        let Self { client, selectors, values, current, after } = self;
        let path = format!(
            "{}?values={values}&current={current}&progress={}{selectors}",
            Route::Watch.path(),
            ttl_text(PROGRESS)
        );
        let id =
            after.map(|id| id_header(id.as_bytes()).ok_or_else(|| invalid("id", &id, "it is not the id of an event")));
        let (time, memory) = (client.deadline(), ResponseMemory::uncounted(MAX_RESPONSE_BYTES));
        let reader = Reader::new(client, path_of(path)?, HeaderMap::new(), id.transpose()?, memory);
        let reader = reader.open(time).await.map_err(|error| match error {
            OpenError::Rejected(reply) if reply.status.is_client_error() && reply.retry_after().is_none() => {
                read_refusal(&reply)
            }
            OpenError::Rejected(reply) => {
                let overloaded = reply.status.is_client_error();
                Error::Unavailable { reason: reply.problem().to_string(), overloaded, attempts: 1 }
            }
            OpenError::Failed(error) => error,
        })?;
        let events = stream::try_unfold(reader, |mut reader| async move {
            loop {
                let block = reader.next().await?;
                if let Some(event) = Event::read(&block)? {
                    return Ok(Some((event, reader)));
                }
            }
        });
        Ok(Watch { events: events.boxed(), error: None })
    }
}

/// A running watch. It reconnects by itself for as long as the store is unavailable. Dropping it ends the watch.
///
/// It is also a [`Stream`], which ends after its first error.
pub struct Watch {
    events: BoxStream<'static, Result<Event>>,
    /// The error that has ended the watch.
    error: Option<Error>,
}

impl Watch {
    /// Waits for the next event. If the future is dropped, no event is lost.
    ///
    /// # Errors
    ///
    /// Errors are permanent: the rights were revoked, or the endpoints now belong to another store (see
    /// [`Builder::follow_replaced_store`](crate::Builder::follow_replaced_store)).
    pub async fn next(&mut self) -> Result<Event> {
        let event = StreamExt::next(self).await;
        event.unwrap_or_else(|| Err(self.error.clone().expect("only an error ends a watch")))
    }
}

impl Stream for Watch {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Event>>> {
        if self.error.is_some() {
            return Poll::Ready(None);
        }
        let event = self.events.poll_next_unpin(cx);
        if let Poll::Ready(Some(Err(error))) = &event {
            self.error = Some(error.clone());
        }
        event
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("error", &self.error).finish_non_exhaustive()
    }
}
