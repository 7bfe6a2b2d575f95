//! [`Client`] and its [`Builder`].

use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::MomentId;
use annulus_types::key::{Consistency, Key, MAX_IDEMPOTENCY_KEY_BYTES, MAX_VALUE_BYTES};
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use tokio::time::Instant;

#[cfg(feature = "admin")]
use crate::admin::Admin;
use crate::bulk::{self, Touched};
use crate::call::{Call, CallError, Complete, IDEMPOTENCY_AGE};
use crate::directory::{Directory, Target};
use crate::lock::{self, Fence};
#[cfg(feature = "admin")]
use crate::node::Nodes;
use crate::options::{consistency_text, millis, ttl_text, with_timeout};
use crate::response_memory::ResponseMemory;
use crate::transport::{MAX_RESPONSE_BYTES, Message, Reply, Transport};
use crate::txn;
use crate::verdict::Safety;
use crate::watch;
use crate::{
    Condition, DeleteOptions, Error, GetOptions, Item, Page, Pages, Problem, PutOptions, Result, Ring, Scan, Version,
    Written,
};

/// The percent-encoding set for paths and queries.
pub(crate) const PLAIN: &AsciiSet = &SEGMENT.remove(b'/');
/// The percent-encoding set for a single path segment.
pub(crate) const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A client of one store. Clones share connections and the cached ring.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    transport: Transport,
    directory: Directory,
    deadline: Duration,
    max_attempts: u32,
}

/// Configures and creates a [`Client`].
#[derive(Debug, Clone)]
pub struct Builder {
    endpoints: Vec<String>,
    deadline: Duration,
    max_attempts: u32,
    #[cfg(feature = "tls")]
    pub(crate) tls: crate::tls::Settings,
}

impl Builder {
    /// Sets the default timeout of a call, including retries. The default is 10 s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets the maximum number of attempts per call. The default is 64. A value of 1 disables retries.
    pub fn max_attempts(mut self, max_attempts: u32) -> Self {
        self.max_attempts = max_attempts.max(1);
        self
    }

    /// Creates the client. It does not connect until the first call.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOption`] when there is no endpoint, one is not `host:port`, an `http://` endpoint is combined with TLS, or a file
    /// can't be used.
    pub fn build(self) -> Result<Client> {
        let transport = self.transport()?;
        let seeds = self.endpoints.iter().map(|text| transport.address(text)).collect::<Result<Vec<_>>>()?;
        if seeds.is_empty() {
            return Err(invalid("endpoints", "", "specify at least one node, such as 127.0.0.1:7070"));
        }
        let directory = Directory::new(transport.clone(), seeds);
        let shared = Shared { transport, directory, deadline: self.deadline, max_attempts: self.max_attempts };
        Ok(Client { shared: Arc::new(shared) })
    }

    fn transport(&self) -> Result<Transport> {
        #[cfg(feature = "tls")]
        if !self.tls.is_empty() || self.endpoints.iter().any(|endpoint| endpoint.starts_with("https://")) {
            return Ok(Transport::Tls(Arc::new(crate::tls::Https::new(self.tls.clone())?)));
        }
        Ok(Transport::plain())
    }
}

impl Client {
    /// Returns a builder for a client of the store at these endpoints (`host:port`, with the client port).
    ///
    /// One endpoint is enough. The others are tried if the first does not respond. If any endpoint starts with
    /// `https://`, all connections use TLS.
    pub fn builder<I, S>(endpoints: I) -> Builder
    where
        I: IntoIterator<Item = S>,
        S: Into<String>,
    {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        Builder {
            endpoints,
            deadline: Duration::from_secs(10),
            max_attempts: 64,
            #[cfg(feature = "tls")]
            tls: crate::tls::Settings::default(),
        }
    }

    /// Sets the value of a key, replacing any existing value.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written> {
        self.put_with(key, value, &PutOptions::default()).await
    }

    /// Sets the value of a key, with options. The size limit is 1 MiB unless the store configures another.
    pub async fn put_with(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        options: &PutOptions,
    ) -> Result<Written> {
        let key = key_of(key.as_ref())?;
        let value = value.into();
        if value.len() > MAX_VALUE_BYTES {
            let reason = format!("it has {} bytes, and no store accepts more than {MAX_VALUE_BYTES}", value.len());
            return Err(invalid("value of", &String::from_utf8_lossy(key.bytes()), &reason));
        }
        let query = match (options.ttl, options.keep_ttl) {
            (None, false) => String::new(),
            (Some(ttl), false) => format!("?ttl={}", ttl_text(ttl)),
            (None, true) => "?ttl=keep".to_owned(),
            (Some(ttl), true) => {
                return Err(invalid("ttl", &ttl_text(ttl), "cannot both set a new TTL and keep the old one"));
            }
        };
        let mut headers = write_headers(options.condition, options.fence.as_ref())?;
        add_idempotency_headers(&mut headers, options.idempotency_key.as_deref(), options.idempotency_age)?;
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        let message = Message { method: Method::PUT, path: key_path(&key, &query)?, headers, body: value };
        let safety = safety(options.condition, options.idempotency_key.is_some());
        let reply = self.run(Target::Leader(key.bytes()), message, safety, options.deadline).await?;
        let created = match reply.status {
            StatusCode::CREATED => true,
            StatusCode::NO_CONTENT | StatusCode::OK => false,
            _ => return Err(write_refusal(&reply)),
        };
        let version = version(&reply).ok_or_else(|| unexpected_write(&reply))?;
        Ok(Written { version, created, ttl: remaining(&reply) })
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Item>> {
        self.get_with(key, &GetOptions::default()).await
    }

    /// Like [`Client::get`], with a consistency level or a timeout.
    pub async fn get_with(&self, key: impl AsRef<[u8]>, options: &GetOptions) -> Result<Option<Item>> {
        self.get_from(key.as_ref(), options, None).await
    }

    /// Reads the current value of a key, or that in a moment.
    pub(crate) async fn get_from(
        &self,
        key: &[u8],
        options: &GetOptions,
        moment: Option<MomentId>,
    ) -> Result<Option<Item>> {
        let key = key_of(key)?;
        let query = options.consistency.map(|consistency| format!("?consistency={}", consistency_text(consistency)));
        let query = moment.map(|id| format!("?moment={id}")).or(query);
        let path = key_path(&key, &query.unwrap_or_default())?;
        let message = Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() };
        let target = match options.consistency {
            Some(Consistency::Stale) => Target::Holder(key.bytes()),
            _ => Target::Leader(key.bytes()),
        };
        let reply = self.run(target, message, Safety::Read, options.deadline).await?;
        match reply.status {
            StatusCode::OK => {
                let version = version(&reply).ok_or_else(|| unexpected_read("a value without a version"))?;
                Ok(Some(Item { ttl: remaining(&reply), value: reply.body, version }))
            }
            // A node reports a missing key with a problem type. Any other 404 means that the URL was not found.
            StatusCode::NOT_FOUND if reply.problem().r#type.is_empty() => {
                Err(unexpected_read("status 404 without a problem type"))
            }
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(read_refusal(&reply)),
        }
    }

    /// Deletes a key. Returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.delete_with(key, &DeleteOptions::default()).await
    }

    /// Like [`Client::delete`], with options such as a condition or a fence.
    pub async fn delete_with(&self, key: impl AsRef<[u8]>, options: &DeleteOptions) -> Result<bool> {
        let key = key_of(key.as_ref())?;
        let mut headers = write_headers(options.condition, options.fence.as_ref())?;
        add_idempotency_headers(&mut headers, options.idempotency_key.as_deref(), options.idempotency_age)?;
        let message = Message { method: Method::DELETE, path: key_path(&key, "")?, headers, body: Bytes::new() };
        let safety = safety(options.condition, options.idempotency_key.is_some());
        let reply = self.run(Target::Leader(key.bytes()), message, safety, options.deadline).await?;
        match reply.status {
            StatusCode::NO_CONTENT | StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(write_refusal(&reply)),
        }
    }

    /// Sets the TTL of keys without changing their values or versions. A `ttl` of `None` removes the expiry. The result
    /// has `None` for each key that does not exist. Each key is updated independently.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] while members of an older release run. After an error, some keys may have the new time: repeat the call.
    pub async fn touch<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        ttl: Option<Duration>,
    ) -> Result<Vec<Option<Touched>>> {
        let keys: Vec<Bytes> = keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        bulk::touch(self, &keys, ttl).await
    }

    /// Deletes up to 1000 keys that begin with `prefix`, which must not be empty. Returns how many were deleted, and whether there are more.
    /// With a fence, nothing is deleted unless its token holds the lock.
    pub async fn delete_some(&self, prefix: impl AsRef<[u8]>, fence: Option<&Fence>) -> Result<(u64, bool)> {
        bulk::delete_some(self, prefix.as_ref(), fence).await
    }

    /// Returns one page of keys in order. Use [`Page::cursor`] to get the next page.
    pub async fn scan(&self, scan: &Scan) -> Result<Page> {
        Ok(self.scan_from(scan, None, None).await?.0)
    }

    /// Returns a page that starts at or after `start`, and its id for a watch.
    pub(crate) async fn scan_from(
        &self,
        scan: &Scan,
        start: Option<&[u8]>,
        moment: Option<MomentId>,
    ) -> Result<(Page, Option<String>)> {
        let encode = |bytes: &[u8]| percent_encode(bytes, PLAIN).to_string();
        let mut path = format!("/v1/kv?prefix={}&values={}", encode(&scan.prefix), scan.values);
        if let Some(limit) = scan.limit {
            path.push_str(&format!("&limit={limit}"));
        }
        if let (Some(start), None) = (start, &scan.cursor) {
            path.push_str(&format!("&start={}", encode(start)));
        }
        if let Some(cursor) = &scan.cursor {
            path.push_str(&format!("&cursor={}", encode(cursor.as_bytes())));
        }
        if let Some(id) = moment {
            path.push_str(&format!("&moment={id}"));
        }
        if let Some(consistency) = scan.consistency {
            path.push_str(&format!("&consistency={}", consistency_text(consistency)));
        }
        let message =
            Message { method: Method::GET, path: path_of(path)?, headers: HeaderMap::new(), body: Bytes::new() };
        let reply = self.run(Target::AnyMember, message, Safety::Read, scan.deadline).await?;
        match reply.status {
            StatusCode::OK => Page::read_with_id(&reply.body, scan.values).map_err(|reason| unexpected_read(&reason)),
            _ => Err(read_refusal(&reply)),
        }
    }

    /// Iterates over all keys with a prefix, page by page.
    pub fn pages(&self, scan: Scan) -> Pages {
        Pages::new(self.clone(), scan)
    }

    /// Starts building a watch, which receives every change of some keys or locks.
    pub fn watch(&self) -> watch::Request {
        watch::Request::new(self.clone())
    }

    /// Reads several keys atomically. Returns the values in the order of `keys`, with `None` for missing keys. The
    /// limits are 128 distinct keys and 4 MiB of values.
    pub async fn get_many<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Result<Vec<Option<Item>>> {
        let keys = keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        txn::get_many(self, keys).await
    }

    /// Begins a transaction.
    pub fn txn(&self) -> txn::Request {
        txn::Request::new(self.clone())
    }

    /// Parses a transaction in the JSON format of the HTTP API: `{"id":…,"if":[…],"then":[…],"else":[…]}`.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOption`] if the JSON is invalid or has a duplicate or unknown field. The store validates the
    /// rest.
    pub fn txn_from_json(&self, json: &[u8]) -> Result<txn::Request> {
        txn::Request::from_json(self.clone(), json)
    }

    /// Looks up the outcome of a transaction.
    ///
    /// Returns `None` if the store has no record of it: it has not run, or it is older than ten minutes (two minutes if
    /// its id starts with `~`). `None` and "aborted" can still change while an attempt is in flight, which lasts up to
    /// the transaction's timeout plus two seconds.
    pub async fn txn_fate(&self, id: &str) -> Result<Option<txn::Fate>> {
        txn::fate(self, id).await
    }

    /// Lists open transactions, oldest first. `limit` is 1 to 1000, or `None` for the store's default.
    pub async fn txns(&self, limit: Option<u32>) -> Result<txn::Opens> {
        txn::open(self, limit).await
    }

    /// Starts building a lock request. The name must be 1 to 512 bytes long.
    pub fn lock(&self, name: impl AsRef<[u8]>) -> lock::Request {
        lock::Request::new(self.clone(), name.as_ref())
    }

    /// Returns the holders and waiters of a lock, or `None` if there are none.
    pub async fn lock_info(&self, name: impl AsRef<[u8]>) -> Result<Option<lock::View>> {
        lock::view(self, name.as_ref()).await
    }

    /// Returns one page of held locks, sorted by name. Use [`lock::Page::cursor`] to get the next page.
    pub async fn locks(&self, scan: &lock::Scan) -> Result<lock::Page> {
        Ok(lock::page(self, scan).await?.0)
    }

    /// Iterates over all held locks with a prefix, page by page.
    pub fn lock_pages(&self, scan: lock::Scan) -> lock::Pages {
        lock::Pages::new(self.clone(), scan)
    }

    /// Returns the cached ring. Fetches it first if none is cached or a response has reported a newer epoch.
    pub async fn ring(&self) -> Result<Arc<Ring>> {
        let deadline = Instant::now() + self.shared.deadline;
        let table = self.shared.directory.table(deadline).await?;
        Ok(Arc::clone(&table.ring))
    }

    /// Fetches the current ring from the store.
    pub async fn fresh_ring(&self) -> Result<Arc<Ring>> {
        let deadline = Instant::now() + self.shared.deadline;
        let table = self.shared.directory.table(deadline).await?;
        let fresh = self.shared.directory.refresh(&table, deadline).await?;
        let reason = || "no member returned the ring in time".to_owned();
        let fresh = fresh.ok_or_else(|| Error::Unavailable { reason: reason(), overloaded: false, attempts: 1 })?;
        Ok(Arc::clone(&fresh.ring))
    }

    /// Whether an endpoint has responded so far.
    pub fn has_found_store(&self) -> bool {
        self.shared.directory.current().is_some()
    }

    /// Whether its connections use TLS.
    pub fn uses_tls(&self) -> bool {
        self.shared.transport.uses_tls()
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.shared.transport.has_credentials()
    }

    /// Returns the default timeout of a call.
    pub(crate) fn deadline(&self) -> Duration {
        self.shared.deadline
    }

    pub(crate) fn max_attempts(&self) -> u32 {
        self.shared.max_attempts
    }

    pub(crate) async fn run(
        &self,
        target: Target<'_>,
        message: Message,
        safety: Safety,
        deadline: Option<Duration>,
    ) -> Result<Reply> {
        let time = deadline.unwrap_or(self.shared.deadline);
        let (max_attempts, response_memory) = (self.shared.max_attempts, ResponseMemory::uncounted(MAX_RESPONSE_BYTES));
        let complete = |message: &mut Message, left| message.path = with_timeout(&message.path, left);
        let complete: Option<&Complete<'_>> = Some(&complete);
        self.call(Call {
            target,
            message,
            complete,
            safety,
            time,
            attempt_timeout: None,
            max_attempts,
            response_memory,
        })
        .await
    }

    pub(crate) async fn call(&self, call: Call<'_>) -> Result<Reply> {
        self.call_with_cause(call).await.map_err(|call_error| call_error.error)
    }

    /// As [`Client::call`], with the cause of an unknown outcome.
    pub(crate) async fn call_with_cause(&self, call: Call<'_>) -> std::result::Result<Reply, CallError> {
        call.run(&self.shared.transport, &self.shared.directory).await
    }

    /// As [`Client::call_with_cause`], but can also return the last rejection of a member (see [`Call::relay`]).
    pub(crate) async fn relay(&self, call: Call<'_>) -> std::result::Result<Reply, CallError> {
        call.relay(&self.shared.transport, &self.shared.directory).await
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.shared.directory
    }
}

#[cfg(feature = "admin")]
impl Client {
    /// Returns an admin client that uses the admin addresses in the ring.
    ///
    /// # Errors
    ///
    /// [`Error::UnexpectedAnswer`] if the ring has no admin addresses, as in older releases.
    pub async fn admin(&self) -> Result<Admin> {
        let ring = self.ring().await?;
        let addresses: Vec<&str> = ring.members.iter().filter_map(|member| member.admin_address.as_deref()).collect();
        if addresses.is_empty() {
            return Err(unexpected_read("the ring has no admin addresses; the members run an older version"));
        }
        self.admin_at(addresses)
    }

    /// Returns an admin client that uses these admin addresses (`host:port`).
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOption`] if the list is empty or an address is not `host:port`.
    pub fn admin_at<'a>(&self, addresses: impl IntoIterator<Item = &'a str>) -> Result<Admin> {
        let addresses =
            addresses.into_iter().map(|text| self.shared.transport.address(text)).collect::<Result<Vec<_>>>()?;
        if addresses.is_empty() {
            return Err(invalid("admin addresses", "", "specify at least one, such as 127.0.0.1:7170"));
        }
        Ok(Admin::new(self.shared.transport.clone(), addresses, self.shared.deadline))
    }

    /// Returns a handle for querying individual nodes over this client's connections.
    pub fn nodes(&self) -> Nodes {
        Nodes::new(self.shared.transport.clone())
    }
}

/// Determines whether a write is safe to retry (see [`PutOptions`]).
fn safety(condition: Condition, named: bool) -> Safety {
    match condition {
        _ if named => Safety::Keyed,
        // Version 0 means that the key is absent, and a key can become absent again.
        Condition::Version(Version(1..)) => Safety::Guarded,
        Condition::Version(Version(0)) | Condition::Always | Condition::Exists | Condition::Absent => Safety::Once,
    }
}

fn write_headers(condition: Condition, fence: Option<&Fence>) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    match condition {
        Condition::Always => {}
        Condition::Exists => drop(headers.insert(header::IF_MATCH, HeaderValue::from_static("*"))),
        Condition::Absent => drop(headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"))),
        Condition::Version(version) => {
            let etag = HeaderValue::try_from(format!("\"{version}\"")).expect("digits in quotes");
            headers.insert(header::IF_MATCH, etag);
        }
    }
    if let Some(fence) = fence {
        headers.insert(HeaderName::from_static("annulus-fence"), fence_header(fence));
    }
    Ok(headers)
}

pub(crate) fn fence_header(fence: &Fence) -> HeaderValue {
    HeaderValue::try_from(fence.to_string()).expect("a percent-encoded name and a number")
}

/// Adds the idempotency key of a write, and its age if the caller repeats it.
fn add_idempotency_headers(headers: &mut HeaderMap, key: Option<&str>, age: Option<Duration>) -> Result<()> {
    if let Some(key) = key {
        add_idempotency_key(headers, key)?;
    }
    match age.map(millis) {
        None | Some(0) => {}
        Some(age_ms) if key.is_none() => {
            return Err(invalid("idempotency age", &format!("{age_ms}ms"), "it needs an idempotency key"));
        }
        Some(age_ms) => {
            let age = HeaderValue::try_from(format!("{age_ms}ms")).expect("digits and letters are visible ASCII");
            headers.insert(HeaderName::from_static(IDEMPOTENCY_AGE), age);
        }
    }
    Ok(())
}

/// Validates the idempotency key and adds its header.
pub(crate) fn add_idempotency_key(headers: &mut HeaderMap, name: &str) -> Result<()> {
    let visible = name.bytes().all(|byte| byte.is_ascii_graphic());
    let value = HeaderValue::try_from(name).ok();
    let value = value.filter(|_| visible && !name.is_empty() && name.len() <= MAX_IDEMPOTENCY_KEY_BYTES);
    let reason = || format!("it must be 1 to {MAX_IDEMPOTENCY_KEY_BYTES} visible ASCII characters");
    let value = value.ok_or_else(|| invalid("idempotency key", name, &reason()))?;
    headers.insert(HeaderName::from_static("idempotency-key"), value);
    Ok(())
}

fn key_of(bytes: &[u8]) -> Result<Key> {
    Ok(Key::new(Bytes::copy_from_slice(bytes))?)
}

fn key_path(key: &Key, query: &str) -> Result<PathAndQuery> {
    path_of(format!("/v1/kv/{}{query}", percent_encode(key.bytes(), PLAIN)))
}

/// Fails only when the path is longer than HTTP's types allow (64 KiB).
pub(crate) fn path_of(text: String) -> Result<PathAndQuery> {
    PathAndQuery::try_from(text).map_err(|error| invalid("prefix or cursor", "…", &error.to_string()))
}

/// Reads `host:port`, `http://host:port` and `https://host:port`.
pub(crate) fn endpoint(text: &str) -> Result<Authority> {
    let error = |reason: &str| invalid("endpoint", text, reason);
    let rest = text.strip_prefix("http://").or(text.strip_prefix("https://")).unwrap_or(text);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let authority: Authority = rest.parse().map_err(|_| error("it should be host:port, such as 127.0.0.1:7070"))?;
    match authority.port_u16() {
        Some(port) if port > 0 && !rest.contains('@') => Ok(authority),
        _ => Err(error("it should be host:port, such as 127.0.0.1:7070")),
    }
}

pub(crate) fn invalid(what: &'static str, value: &str, reason: &str) -> Error {
    Error::InvalidOption { what, value: value.to_owned(), reason: reason.to_owned() }
}

fn version(reply: &Reply) -> Option<Version> {
    reply.headers.get(header::ETAG)?.to_str().ok()?.parse().ok()
}

/// The remaining time of the key, which members send in milliseconds.
fn remaining(reply: &Reply) -> Option<Duration> {
    let ttl = reply.headers.get("annulus-ttl")?.to_str().ok()?;
    ttl.strip_suffix("ms")?.parse().ok().map(Duration::from_millis)
}

/// Converts an unsuccessful response to a write into an error.
pub(crate) fn write_refusal(reply: &Reply) -> Error {
    match reply.status {
        StatusCode::PRECONDITION_FAILED => Error::ConditionFailed { current: version(reply) },
        StatusCode::CONFLICT => match Box::new(reply.problem()) {
            problem if problem.kind() == "stale-token" => Error::StaleToken(problem),
            problem if problem.kind() == "idempotency-forgotten" => {
                Error::OutcomeUnknown { reason: problem.to_string() }
            }
            problem => Error::Conflict(problem),
        },
        StatusCode::INSUFFICIENT_STORAGE => {
            Error::Unavailable { reason: reply.problem().to_string(), overloaded: true, attempts: 1 }
        }
        status if status.is_client_error() => refused(reply.problem()),
        _ => unexpected_write(reply),
    }
}

/// Returns the error for a status that nodes never send for a write. The outcome is unknown.
pub(crate) fn unexpected_write(reply: &Reply) -> Error {
    Error::OutcomeUnknown { reason: format!("unexpected response to a write: {}", reply.problem()) }
}

pub(crate) fn read_refusal(reply: &Reply) -> Error {
    if reply.status.is_client_error() {
        refused(reply.problem())
    } else {
        unexpected_read(&reply.problem().to_string())
    }
}

fn refused(problem: Problem) -> Error {
    Error::Refused(Box::new(problem))
}

pub(crate) fn unexpected_read(reason: &str) -> Error {
    Error::UnexpectedAnswer { reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_host_and_a_port() {
        for text in ["127.0.0.1:7070", "http://node-1.annulus:7070", "https://[::1]:7070/"] {
            assert!(endpoint(text).is_ok(), "{text}");
        }
        for text in ["", "127.0.0.1", "ftp://a:1", "a:0", "a:99999", "http://a:1/path", "user@a:1", "a b:1"] {
            assert!(endpoint(text).is_err(), "{text}");
        }
    }

    #[test]
    fn every_byte_of_a_key_reaches_the_path_unchanged() {
        let path = |key: &[u8]| key_path(&key_of(key).unwrap(), "").unwrap().to_string();
        assert_eq!(path(b"a/../b"), "/v1/kv/a/../b");
        assert_eq!(path(b"/"), "/v1/kv//");
        assert_eq!(path(b"a b?c#d%2F\0\xff"), "/v1/kv/a%20b%3Fc%23d%252F%00%FF");
        assert!(matches!(key_of(b""), Err(Error::InvalidKey(_))));
        assert_eq!(path(&[0xff; 4096]).len(), 7 + 3 * 4096);
    }

    #[test]
    fn only_an_idempotency_key_or_a_version_makes_a_write_retryable() {
        assert_eq!(safety(Condition::Always, false), Safety::Once);
        assert_eq!(safety(Condition::Absent, false), Safety::Once);
        assert_eq!(safety(Condition::Exists, false), Safety::Once);
        assert_eq!(safety(Condition::Version(Version(3)), false), Safety::Guarded);
        assert_eq!(safety(Condition::Version(Version(3)), true), Safety::Keyed);
        assert_eq!(safety(Condition::Always, true), Safety::Keyed);
    }
}
