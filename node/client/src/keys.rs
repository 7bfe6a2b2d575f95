//! Reads, writes and deletes single keys.

use std::time::Duration;

use annulus_api::header::{IDEMPOTENCY_AGE, IDEMPOTENCY_KEY, TTL};
use annulus_api::route::Route;
use annulus_types::id::MomentId;
use annulus_types::key::{Consistency, Key, MAX_VALUE_BYTES};
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_encode;

use crate::client::Client;
use crate::directory::Target;
use crate::error::{Result, invalid, unexpected_read};
use crate::fence::Fence;
use crate::options::{
    Condition, DeleteOptions, GetOptions, Item, PutOptions, Written, consistency_text, millis, ttl_text,
};
use crate::rejection::{read_refusal, unexpected_write, write_refusal};
use crate::request::{PLAIN, add_idempotency_key, path_of};
use crate::transport::{Message, Reply};
use crate::verdict::Safety;
use crate::version::Version;

impl Client {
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
        let safety = safety(options.condition, self.ensure_idempotency_key(&mut headers)?);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        let message = Message { method: Method::PUT, path: key_path(&key, &query)?, headers, body: value };
        let reply = self.run(Target::Leader(key.bytes()), message, safety, options.deadline).await?;
        let created = match reply.status {
            StatusCode::CREATED => true,
            StatusCode::NO_CONTENT | StatusCode::OK => false,
            _ => return Err(write_refusal(&reply)),
        };
        let version = reply.version().ok_or_else(|| unexpected_write(&reply))?;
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
                let version = reply.version().ok_or_else(|| unexpected_read("a value without a version"))?;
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
        let safety = safety(options.condition, self.ensure_idempotency_key(&mut headers)?);
        let message = Message { method: Method::DELETE, path: key_path(&key, "")?, headers, body: Bytes::new() };
        let reply = self.run(Target::Leader(key.bytes()), message, safety, options.deadline).await?;
        match reply.status {
            StatusCode::NO_CONTENT | StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(write_refusal(&reply)),
        }
    }

    /// Adds a random idempotency key if the client is configured for that. Returns whether the write has a key.
    fn ensure_idempotency_key(&self, headers: &mut HeaderMap) -> Result<bool> {
        if self.has_idempotent_writes() && !headers.contains_key(IDEMPOTENCY_KEY) {
            add_idempotency_key(headers, &format!("{:032x}", rand::random::<u128>()))?;
        }
        Ok(headers.contains_key(IDEMPOTENCY_KEY))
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
        fence.add_to(&mut headers);
    }
    Ok(headers)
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
            headers.insert(IDEMPOTENCY_AGE, age);
        }
    }
    Ok(())
}

fn key_of(bytes: &[u8]) -> Result<Key> {
    Ok(Key::new(Bytes::copy_from_slice(bytes))?)
}

fn key_path(key: &Key, query: &str) -> Result<PathAndQuery> {
    path_of(Route::Key.path_with(percent_encode(key.bytes(), PLAIN)) + query)
}

/// The remaining time of the key, which members send in milliseconds.
fn remaining(reply: &Reply) -> Option<Duration> {
    let ttl = reply.headers.get(TTL)?.to_str().ok()?;
    ttl.strip_suffix("ms")?.parse().ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Error;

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
