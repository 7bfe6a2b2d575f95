//! Lists the holders and waiters of locks. The results are informational and may be stale by the time they are read.

use std::time::Duration;

use annulus_api::lock::{Lock, LockMode, LockPlace};
use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_api::text;
use annulus_types::lock::Mode;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::percent_encode;

use super::requests::{name_of, path};
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Result, unexpected_read};
use crate::holder::Holder;
use crate::rejection::read_refusal;
use crate::request::{PLAIN, path_of};
use crate::transport::Message;
use crate::verdict::Safety;

/// A lock with its holders and waiters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    pub name: Bytes,
    /// One exclusive holder, or any number of shared holders.
    pub holders: Vec<Place>,
    /// The first waiters, in queue order.
    pub waiting: Vec<Place>,
    /// The total number of waiters.
    pub waiting_count: u64,
}

/// A holder or waiter of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// For a waiter, the token that it will get.
    pub token: u64,
    pub owner: Bytes,
    /// Empty if none was given.
    pub description: Bytes,
    pub mode: Mode,
    /// The requested lease duration.
    pub ttl: Duration,
    /// Time spent holding the lock or waiting for it.
    pub since: Duration,
    /// The minimum remaining time of the lease or the wait.
    pub left: Duration,
    /// Whether the client disconnected before it got a response. Unless it retries, it loses its position after `left`.
    pub is_disconnected: bool,
}

/// Options for listing locks.
#[derive(Debug, Clone, Default)]
pub struct Scan {
    /// Only locks whose names begin with this.
    pub prefix: Bytes,
    /// Maximum number of locks per page (1 to 1000), or `None` for the store's default.
    pub limit: Option<u32>,
    /// The cursor of the previous page.
    pub cursor: Option<String>,
    /// Timeout per page, including retries. Defaults to the client's timeout.
    pub deadline: Option<Duration>,
}

/// One page of locks in the order of their names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub locks: Vec<View>,
    /// The cursor for the next page, or `None` on the last page.
    pub cursor: Option<String>,
}

/// An iterator over pages of locks (see [`Client::lock_pages`]).
#[derive(Debug)]
pub struct Pages {
    client: Client,
    /// The next page; `None` after the last.
    scan: Option<Scan>,
    watch_id: Option<String>,
}

impl Client {
    /// Returns the holders and waiters of a lock, or `None` if there are none.
    pub async fn lock_info(&self, name: impl AsRef<[u8]>) -> Result<Option<View>> {
        view(self, name.as_ref()).await
    }

    /// Returns one page of held locks, sorted by name. Use [`Page::cursor`] to get the next page.
    pub async fn locks(&self, scan: &Scan) -> Result<Page> {
        Ok(page(self, scan).await?.0)
    }

    /// Iterates over all held locks with a prefix, page by page.
    pub fn lock_pages(&self, scan: Scan) -> Pages {
        Pages::new(self.clone(), scan)
    }
}

impl Pages {
    fn new(client: Client, scan: Scan) -> Self {
        Self { client, scan: Some(scan), watch_id: None }
    }

    /// Like [`crate::Pages::watch_id`].
    pub fn watch_id(&self) -> Option<&str> {
        self.watch_id.as_deref()
    }

    /// Fetches the next page, or returns `None` after the last. After an error, the next call retries the same page.
    pub async fn next(&mut self) -> Result<Option<Page>> {
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let (page, id) = page(&self.client, scan).await?;
        self.watch_id = self.watch_id.take().or(id);
        match &page.cursor {
            Some(cursor) => scan.cursor = Some(cursor.clone()),
            None => self.scan = None,
        }
        Ok(Some(page))
    }
}

async fn view(client: &Client, name: &[u8]) -> Result<Option<View>> {
    let name = name_of(name)?;
    let message = get(path(Route::Lock, &name, "")?);
    let reply = client.run(Target::Leader(name.bytes()), message, Safety::Read, None).await?;
    match reply.status {
        StatusCode::OK => View::read(&reply.body).map(Some).map_err(|reason| unexpected_read(&reason)),
        StatusCode::NOT_FOUND if reply.problem().is(Kind::LockNotFound) => Ok(None),
        StatusCode::NOT_FOUND => Err(unexpected_read("status 404 with an unexpected problem type")),
        _ => Err(read_refusal(&reply)),
    }
}

/// Returns a page, and its id for a watch.
async fn page(client: &Client, scan: &Scan) -> Result<(Page, Option<String>)> {
    let encode = |bytes: &[u8]| percent_encode(bytes, PLAIN).to_string();
    let mut path = format!("{}?prefix={}", Route::Locks.path(), encode(&scan.prefix));
    if let Some(limit) = scan.limit {
        path.push_str(&format!("&limit={limit}"));
    }
    if let Some(cursor) = &scan.cursor {
        path.push_str(&format!("&cursor={}", encode(cursor.as_bytes())));
    }
    let reply = client.run(Target::AnyMember, get(path_of(path)?), Safety::Read, scan.deadline).await?;
    match reply.status {
        StatusCode::OK => Page::read_with_id(&reply.body).map_err(|reason| unexpected_read(&reason)),
        _ => Err(read_refusal(&reply)),
    }
}

fn get(path: http::uri::PathAndQuery) -> Message {
    Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() }
}

impl Page {
    /// Reads a response to `GET /v1/locks` that has arrived in another way, such as port forwarding.
    pub fn from_json(body: &[u8]) -> Result<Self> {
        Self::read_with_id(body).map(|(page, _)| page).map_err(|reason| unexpected_read(&reason))
    }

    fn read_with_id(body: &[u8]) -> std::result::Result<(Self, Option<String>), String> {
        let page: annulus_api::Page<Lock<'_>> =
            serde_json::from_slice(body).map_err(|error| format!("not a page of locks: {error}"))?;
        let locks = page.items.into_iter().map(View::from_body).collect::<std::result::Result<_, _>>()?;
        Ok((Self { locks, cursor: page.cursor }, page.id))
    }
}

impl View {
    fn read(body: &[u8]) -> std::result::Result<Self, String> {
        Self::from_body(serde_json::from_slice(body).map_err(|error| format!("not a lock: {error}"))?)
    }

    fn from_body(body: Lock<'_>) -> std::result::Result<Self, String> {
        let name = text::decode(body.name, body.name_base64).ok_or("a lock name is missing or invalid")?;
        let holders = body.holders.into_iter().map(|held| Place::from_body(held.place, held.held_ms, held.left_ms));
        let waiting =
            body.waiting.into_iter().map(|waiter| Place::from_body(waiter.place, waiter.waited_ms, waiter.left_ms));
        Ok(Self {
            name: name.into(),
            holders: holders.collect::<std::result::Result<_, _>>()?,
            waiting: waiting.collect::<std::result::Result<_, _>>()?,
            waiting_count: body.waiting_count,
        })
    }
}

impl Place {
    fn from_body(body: LockPlace<'_>, since_ms: u64, left_ms: u64) -> std::result::Result<Self, String> {
        let Holder { token, owner, description } = Holder::from_body(body.client)?;
        let mode = mode_of(&body.mode).ok_or_else(|| format!("unknown lock mode `{}`", body.mode))?;
        let [ttl, since, left] = [body.ttl_ms, since_ms, left_ms].map(Duration::from_millis);
        Ok(Self { token, owner, description, mode, ttl, since, left, is_disconnected: body.disconnected })
    }
}

/// The name of a mode: `exclusive` or `shared`.
pub fn mode_text(mode: Mode) -> &'static str {
    LockMode::from(mode).name()
}

/// Parses the name of a mode.
pub(crate) fn mode_of(text: &str) -> Option<Mode> {
    LockMode::parse(text).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_holders_and_waiters() {
        let body = br#"{"name_base64":"/w==","holders":[{"token":7,"owner":"a","description":"d","mode":"shared",
            "ttl_ms":10000,"held_ms":5,"left_ms":9}],"waiting":[{"token":8,"owner_base64":"/w==","mode":"exclusive",
            "ttl_ms":500,"waited_ms":6,"left_ms":4,"disconnected":true}],"waiting_count":101}"#;
        let view = View::read(body).unwrap();
        let (holder, waiting) = (&view.holders[0], &view.waiting[0]);
        assert_eq!((&view.name[..], view.waiting_count, holder.mode), (&[0xff][..], 101, Mode::Shared));
        assert_eq!((holder.since, holder.left), (Duration::from_millis(5), Duration::from_millis(9)));
        assert!(waiting.is_disconnected && !holder.is_disconnected);
        assert_eq!((&waiting.owner[..], waiting.since, waiting.token), (&[0xff][..], Duration::from_millis(6), 8));
        assert!(View::read(br#"{"name":"a","holders":[],"waiting":[]}"#).is_err());
    }
}
