//! Non-atomic bulk operations: batches, setting TTLs and deleting by prefix.

use std::time::Duration;

use annulus_api::key::{self, KeyTtl, KeysDeleted, Touch};
use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_api::text;
use annulus_types::key::{Key, MAX_TOUCHED};
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::percent_encode;

use crate::batch::{self, Operation, Outcome, Pipeline};
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Error, Result};
use crate::fence::Fence;
use crate::options::millis;
use crate::problem::Problem;
use crate::rejection::{unexpected_write, write_refusal};
use crate::request::{PLAIN, path_of};
use crate::transport::{Message, post};
use crate::verdict::Safety;
use crate::version::Version;

/// Result of [`Client::touch`] for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Touched {
    /// The version of the key, which does not change.
    pub version: Version,
    /// Remaining time of the key; `None`: it does not expire.
    pub ttl: Option<Duration>,
}

impl Client {
    /// Runs any number of [operations](crate::batch), and returns their results in the same order.
    ///
    /// The timeout applies to each operation. If all operations of that much time have failed because the store is unavailable, the
    /// remaining ones are not sent, and fail with [`Error::Unavailable`].
    pub async fn batch(&self, operations: impl IntoIterator<Item = Operation>) -> Vec<Result<Outcome>> {
        batch::run_all(self, Vec::from_iter(operations)).await
    }

    /// Returns an empty pipeline, for operations that don't fit into memory together.
    pub fn pipeline(&self) -> Pipeline {
        Pipeline::new(self)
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
        self.touch_fenced(keys, ttl, None).await
    }

    /// Like [`Self::touch`]. With a fence, nothing is changed unless its token holds the lock.
    pub async fn touch_fenced<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        ttl: Option<Duration>,
        fence: Option<&Fence>,
    ) -> Result<Vec<Option<Touched>>> {
        let keys: Vec<Bytes> = keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        touch(self, &keys, ttl, fence).await
    }

    /// Deletes up to 1000 keys that begin with `prefix`, which must not be empty. Returns how many were deleted, and whether there are more.
    /// With a fence, nothing is deleted unless its token holds the lock.
    pub async fn delete_some(&self, prefix: impl AsRef<[u8]>, fence: Option<&Fence>) -> Result<(u64, bool)> {
        delete_some(self, prefix.as_ref(), fence).await
    }
}

/// Sets the TTL of keys, in batches.
async fn touch(
    client: &Client,
    keys: &[Bytes],
    ttl: Option<Duration>,
    fence: Option<&Fence>,
) -> Result<Vec<Option<Touched>>> {
    for key in keys {
        Key::new(key.clone())?;
    }
    let mut touched = Vec::with_capacity(keys.len());
    for keys in keys.chunks(MAX_TOUCHED) {
        let entries = keys.iter().map(|key| {
            let (key, key_base64) = text::encode(key);
            KeyTtl { key, key_base64, ttl_ms: Some(ttl.map(|ttl| millis(ttl).into())) }
        });
        let body = serde_json::to_vec(&Touch { keys: entries.collect::<Vec<_>>() }).expect("strings and numbers");
        let mut message = post(PathAndQuery::from_static(Route::Touch.path()), Bytes::from(body));
        fence.inspect(|fence| fence.add_to(&mut message.headers));
        let reply = client.run(Target::AnyMember, message, Safety::Idempotent, None).await?;
        if reply.status != StatusCode::OK {
            return Err(write_refusal(&reply));
        }
        let parsed: key::Touched<'_, Problem> =
            serde_json::from_slice(&reply.body).map_err(|_| unexpected_write(&reply))?;
        if parsed.keys.len() != keys.len() {
            return Err(unexpected_write(&reply));
        }
        let mut problems = parsed.keys.iter().filter_map(|result| result.problem.as_ref());
        if let Some(problem) = problems.find(|problem| problem.is(Kind::OutcomeUnknown) || problem.is(Kind::Internal)) {
            return Err(Error::OutcomeUnknown { reason: problem.to_string() });
        }
        for result in parsed.keys {
            touched.push(match (result.version, result.problem) {
                (Some(version), None) => {
                    Some(Touched { version: Version(version), ttl: result.ttl_ms.flatten().map(Duration::from_millis) })
                }
                (_, Some(problem)) if problem.is(Kind::KeyNotFound) => None,
                (_, Some(problem)) => {
                    return Err(Error::Unavailable {
                        reason: problem.to_string(),
                        overloaded: problem.is(Kind::Overloaded),
                        attempts: 1,
                    });
                }
                (None, None) => return Err(unexpected_write(&reply)),
            });
        }
    }
    Ok(touched)
}

/// Deletes up to 1000 keys under a prefix. Returns how many were deleted, and whether there are more.
async fn delete_some(client: &Client, prefix: &[u8], fence: Option<&Fence>) -> Result<(u64, bool)> {
    let path = path_of(format!("{}?prefix={}", Route::List.path(), percent_encode(prefix, PLAIN)))?;
    let mut headers = HeaderMap::new();
    fence.inspect(|fence| fence.add_to(&mut headers));
    let message = Message { method: Method::DELETE, path, headers, body: Bytes::new() };
    let reply = client.run(Target::AnyMember, message, Safety::Idempotent, None).await?;
    if reply.status != StatusCode::OK {
        return Err(write_refusal(&reply));
    }
    let KeysDeleted { deleted, more } = serde_json::from_slice(&reply.body).map_err(|_| unexpected_write(&reply))?;
    Ok((deleted, more))
}
