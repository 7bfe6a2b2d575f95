//! Lists the holders and waiters of locks. The results are informational and may be stale by the time they are read.

use std::fmt;
use std::time::Duration;

use annulus_types::lock::Mode;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::percent_encode;
use serde::Deserialize;

use super::{name_of, path, problem_is};
use crate::client::{PLAIN, path_of, read_refusal, unexpected_read};
use crate::directory::Target;
use crate::transport::Message;
use crate::verdict::Safety;
use crate::{Client, Problem, Result, text};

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

/// The holder that blocks a lock request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub token: u64,
    pub owner: Bytes,
    /// Empty if none was given.
    pub description: Bytes,
}

/// The state of a lock that could not be acquired.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Held {
    /// The holder, if the store reported it.
    pub by: Option<Holder>,
    /// The number of waiters.
    pub waiting: u64,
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

impl Pages {
    pub(crate) fn new(client: Client, scan: Scan) -> Self {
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

pub(crate) async fn view(client: &Client, name: &[u8]) -> Result<Option<View>> {
    let name = name_of(name)?;
    let message = get(path(&name, "")?);
    let reply = client.run(Target::Leader(name.bytes()), message, Safety::Read, None).await?;
    match reply.status {
        StatusCode::OK => View::read(&reply.body).map(Some).map_err(|reason| unexpected_read(&reason)),
        StatusCode::NOT_FOUND if problem_is(&reply, "lock-not-found") => Ok(None),
        StatusCode::NOT_FOUND => Err(unexpected_read("status 404 with an unexpected problem type")),
        _ => Err(read_refusal(&reply)),
    }
}

/// Returns a page, and its id for a watch.
pub(crate) async fn page(client: &Client, scan: &Scan) -> Result<(Page, Option<String>)> {
    let encode = |bytes: &[u8]| percent_encode(bytes, PLAIN).to_string();
    let mut path = format!("/v1/locks?prefix={}", encode(&scan.prefix));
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

#[derive(Deserialize)]
struct WirePage {
    items: Vec<WireView>,
    #[serde(default)]
    cursor: Option<String>,
    id: Option<String>,
}

#[derive(Deserialize)]
struct WireView {
    name: Option<String>,
    name_base64: Option<String>,
    holders: Vec<WirePlace>,
    waiting: Vec<WirePlace>,
    waiting_count: u64,
}

#[derive(Deserialize)]
pub(crate) struct WireHolder {
    token: u64,
    owner: Option<String>,
    owner_base64: Option<String>,
    description: Option<String>,
    description_base64: Option<String>,
}

#[derive(Deserialize)]
struct WirePlace {
    #[serde(flatten)]
    who: WireHolder,
    mode: String,
    ttl_ms: u64,
    #[serde(alias = "waited_ms")]
    held_ms: u64,
    left_ms: u64,
    #[serde(default)]
    disconnected: bool,
}

impl Page {
    fn read_with_id(body: &[u8]) -> std::result::Result<(Self, Option<String>), String> {
        let wire: WirePage = serde_json::from_slice(body).map_err(|error| format!("not a page of locks: {error}"))?;
        let locks = wire.items.into_iter().map(View::try_from).collect::<std::result::Result<_, _>>()?;
        Ok((Self { locks, cursor: wire.cursor }, wire.id))
    }
}

impl View {
    fn read(body: &[u8]) -> std::result::Result<Self, String> {
        let wire: WireView = serde_json::from_slice(body).map_err(|error| format!("not a lock: {error}"))?;
        Self::try_from(wire)
    }
}

impl TryFrom<WireView> for View {
    type Error = String;

    fn try_from(wire: WireView) -> std::result::Result<Self, String> {
        let places = |wire: Vec<WirePlace>| wire.into_iter().map(Place::try_from).collect();
        let name = text::read(wire.name, wire.name_base64).ok_or("a lock name is missing or invalid")?;
        let (holders, waiting): (std::result::Result<_, String>, _) = (places(wire.holders), places(wire.waiting));
        Ok(Self { name: name.into(), holders: holders?, waiting: waiting?, waiting_count: wire.waiting_count })
    }
}

impl TryFrom<WireHolder> for Holder {
    type Error = String;

    fn try_from(wire: WireHolder) -> std::result::Result<Self, String> {
        let owner = text::read(wire.owner, wire.owner_base64).ok_or("an owner is missing or invalid")?;
        let description = text::read(wire.description, wire.description_base64).unwrap_or_default();
        Ok(Self { token: wire.token, owner: owner.into(), description: description.into() })
    }
}

impl TryFrom<WirePlace> for Place {
    type Error = String;

    fn try_from(wire: WirePlace) -> std::result::Result<Self, String> {
        let Holder { token, owner, description } = wire.who.try_into()?;
        let mode = mode_of(&wire.mode).ok_or_else(|| format!("unknown lock mode `{}`", wire.mode))?;
        let [ttl, since, left] = [wire.ttl_ms, wire.held_ms, wire.left_ms].map(Duration::from_millis);
        Ok(Self { token, owner, description, mode, ttl, since, left, is_disconnected: wire.disconnected })
    }
}

impl Held {
    /// Extracts the holder and the number of waiters from an error response.
    pub(super) fn read(problem: &Problem) -> Self {
        let holder = problem.other.get("holder").cloned();
        let holder = holder.and_then(|holder| serde_json::from_value::<WireHolder>(holder).ok());
        let waiting = problem.other.get("waiting").and_then(serde_json::Value::as_u64).unwrap_or_default();
        Self { by: holder.and_then(|holder| holder.try_into().ok()), waiting }
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.by {
            Some(holder) => write!(f, "held by {holder}")?,
            None => write!(f, "held by another client")?,
        }
        match self.waiting {
            0 => Ok(()),
            1 => write!(f, "; 1 client is waiting"),
            waiting => write!(f, "; {waiting} clients are waiting"),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Replace control characters, so that a holder cannot inject newlines or escape sequences into a terminal.
        let plain = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(char::is_control, "\u{fffd}");
        write!(f, "`{}`", plain(&self.owner))?;
        if !self.description.is_empty() {
            write!(f, " ({})", plain(&self.description))?;
        }
        write!(f, " with token {}", self.token)
    }
}

/// The name of a mode: `exclusive` or `shared`.
pub fn mode_text(mode: Mode) -> &'static str {
    match mode {
        Mode::Exclusive => "exclusive",
        Mode::Shared => "shared",
    }
}

/// Parses the name of a mode.
pub(crate) fn mode_of(text: &str) -> Option<Mode> {
    [Mode::Exclusive, Mode::Shared].into_iter().find(|mode| mode_text(*mode) == text)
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

    #[test]
    fn error_names_the_holder_if_the_store_reports_it() {
        let body = br#"{"type":"lock-held","holder":{"token":7,"owner":"pod\n1","description":"nightly"},"waiting":2}"#;
        let held = Held::read(&Problem::read(423, body));
        assert_eq!(held.to_string(), "held by `pod\u{fffd}1` (nightly) with token 7; 2 clients are waiting");
        assert_eq!(Held::read(&Problem::read(423, b"")).to_string(), "held by another client");
    }
}
