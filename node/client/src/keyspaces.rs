//! Administration of keyspaces. Applications read and write a keyspace with a client for etcd.
//!
//! All calls return [`Error::Conflict`](crate::Error::Conflict) if some members may run a release without keyspaces
//! (`update-unfinished`), and [`Error::Refused`](crate::Error::Refused) if the responding member does (`unknown-path`).

use std::time::Duration;

use annulus_api::keyspace as api;
use annulus_api::route::Route;
use annulus_types::keyspace::{self, Name};
use bytes::Bytes;
use http::Method;
use serde::{Deserialize, Serialize};

use crate::admin::{Admin, read};
use crate::error::{Result, invalid};
use crate::request::json;
use crate::verdict::Safety;

/// The settings and the size of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Keyspace {
    pub name: String,
    /// Changes when the keyspace is restored, imported or created again. Lists and older releases don't have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The partition that stores the whole keyspace.
    pub partition: u32,
    pub revision: u64,
    /// Reads and watches below this revision are rejected.
    pub compacted_revision: u64,
    pub keys: u64,
    pub leases: u64,
    /// Size of the current keys and leases.
    pub bytes: u64,
    /// Size of the earlier revisions.
    pub history_bytes: u64,
    /// Limit on `bytes`.
    pub quota_bytes: u64,
    /// Age at which revisions are compacted.
    pub history_ms: u64,
    /// Limit on the size of a request of the KV service.
    #[serde(default = "api::default_request_bytes")]
    pub max_request_bytes: u64,
    /// Limit on the comparisons of a transaction, and on the operations in each branch.
    #[serde(default = "api::default_txn_ops")]
    pub max_txn_ops: u64,
}

/// The keyspaces of a store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct List {
    /// Ordered by name.
    pub keyspaces: Vec<Keyspace>,
    /// Partitions that did not respond. Their keyspaces are missing from the list.
    pub unavailable: Vec<u32>,
}

/// Settings of a keyspace. One that is not set keeps its current value, or gets its default in a new keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct Settings(api::KeyspaceSettings);

impl Settings {
    /// Limits the size of the current keys and leases, from 1 MiB to 64 GiB. The default is 2 GiB.
    pub fn quota_bytes(mut self, bytes: u64) -> Self {
        self.0.quota_bytes = Some(bytes);
        self
    }

    /// Sets the age at which revisions are compacted, from ten seconds to ten years. The default is one hour.
    pub fn history(mut self, age: Duration) -> Self {
        self.0.history_ms = Some(age.as_millis().try_into().unwrap_or(u64::MAX));
        self
    }

    /// Limits the size of a request of the KV service, from 1.5 MiB, the default, to 32 MiB.
    pub fn max_request_bytes(mut self, bytes: u64) -> Self {
        self.0.max_request_bytes = Some(bytes);
        self
    }

    /// Limits the comparisons of a transaction, and the operations in each branch, from 128, the default, to 10,000.
    pub fn max_txn_ops(mut self, count: u64) -> Self {
        self.0.max_txn_ops = Some(count);
        self
    }

    /// Returns the settings of a new keyspace.
    pub(crate) fn or_defaults(self) -> keyspace::Settings {
        let (Self(given), defaults) = (self, keyspace::Settings::default());
        keyspace::Settings {
            quota_bytes: given.quota_bytes.unwrap_or(defaults.quota_bytes),
            history_ms: given.history_ms.unwrap_or(defaults.history_ms),
            requests: defaults.requests.with(given.max_request_bytes, given.max_txn_ops),
        }
    }
}

impl Keyspace {
    fn from_body(body: api::Keyspace) -> Self {
        Self {
            name: body.name,
            id: body.id,
            partition: body.partition,
            revision: body.revision,
            compacted_revision: body.compacted_revision,
            keys: body.keys,
            leases: body.leases,
            bytes: body.bytes,
            history_bytes: body.history_bytes,
            quota_bytes: body.quota_bytes,
            history_ms: body.history_ms,
            max_request_bytes: body.max_request_bytes,
            max_txn_ops: body.max_txn_ops,
        }
    }
}

impl Admin {
    /// Lists the keyspaces. The list is complete only if [`List::unavailable`] is empty.
    pub async fn keyspaces(&self) -> Result<List> {
        let api::KeyspaceList { keyspaces, unavailable } =
            self.get_json(&self.with_leader_wait(Route::AdminKeyspaces.path())).await?;
        Ok(List { keyspaces: keyspaces.into_iter().map(Keyspace::from_body).collect(), unavailable })
    }

    /// Returns one keyspace, or the error `keyspace-not-found`.
    pub async fn keyspace(&self, name: &str) -> Result<Keyspace> {
        self.get_json(&self.keyspace_path(name)?).await.map(Keyspace::from_body)
    }

    /// Creates an empty keyspace, or returns the error `keyspace-exists`.
    pub async fn create_keyspace(&self, name: &str, settings: Settings) -> Result<Keyspace> {
        self.write_keyspace(Method::POST, name, json(&settings), Safety::Guarded).await
    }

    /// Changes the settings of a keyspace. A quota below its size deletes no keys.
    pub async fn change_keyspace(&self, name: &str, settings: Settings) -> Result<Keyspace> {
        self.write_keyspace(Method::PATCH, name, json(&settings), Safety::Idempotent).await
    }

    /// Deletes a keyspace with all its keys and leases and all rights on it, and returns its last state.
    ///
    /// The request is not repeated, because the name could belong to a new keyspace by then.
    pub async fn delete_keyspace(&self, name: &str) -> Result<Keyspace> {
        self.write_keyspace(Method::DELETE, name, Bytes::new(), Safety::Once).await
    }

    /// Like [`Self::delete_keyspace`], but the access rules remain. They then apply to the next keyspace with this name.
    pub async fn delete_keyspace_keeping_rules(&self, name: &str) -> Result<Keyspace> {
        let path = self.keyspace_path(name)?;
        let separator = if path.contains('?') { '&' } else { '?' };
        let message = self.message(Method::DELETE, &format!("{path}{separator}keep_rules=true"), Bytes::new())?;
        read(&self.run(message, Safety::Once).await?).map(Keyspace::from_body)
    }

    async fn write_keyspace(&self, method: Method, name: &str, body: Bytes, safety: Safety) -> Result<Keyspace> {
        let message = self.message(method, &self.keyspace_path(name)?, body)?;
        read(&self.run(message, safety).await?).map(Keyspace::from_body)
    }

    fn keyspace_path(&self, name: &str) -> Result<String> {
        let name = name.parse::<Name>().map_err(|error| invalid("keyspace", name, &error.to_string()))?;
        Ok(self.with_leader_wait(&Route::AdminKeyspace.path_with(name)))
    }
}
