//! The admin requests with which `annulus backup` reads moments and restores them. All of them can be repeated.

use std::time::Duration;

use annulus_types::id::{ClusterId, MomentId};
use annulus_types::record::{self, Record};
use http::{HeaderValue, Method, StatusCode, header};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use crate::admin::{Admin, read};
use crate::error::{Error, Result};
use crate::options::millis;
use crate::verdict::Safety;
use crate::wire;

/// The `timeout` of requests that wait for all partitions, or for the rate limit.
const TIMEOUT: &str = "timeout=20s";

/// A moment, with the state of each partition.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Moment {
    #[serde(with = "wire::text")]
    pub id: MomentId,
    #[serde(with = "wire::text")]
    pub cluster: ClusterId,
    /// Unix time of a new moment; 0 for one that was extended.
    #[serde(default)]
    pub time_ms: u64,
    pub partitions: Vec<Partition>,
}

/// One partition of a [`Moment`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Partition {
    /// The clock to which the deadlines of its keys refer.
    pub clock_ms: u64,
    /// All its versions and tokens are lower.
    pub version: u64,
    /// Size of its keys and values.
    pub bytes: u64,
    /// Admin address of its leader.
    pub leader: String,
}

/// A request for one page of a partition's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsRequest {
    pub moment: MomentId,
    /// If set, selects only the keys that differ from this earlier moment.
    pub since: Option<MomentId>,
    pub partition: u32,
    /// Empty for the first page.
    pub from: String,
}

/// The state of a store's latest restore.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Restore {
    #[serde(with = "wire::text")]
    pub cluster: ClusterId,
    pub stage: Stage,
    /// Identifies the backup.
    pub id: u64,
    /// Unix time of the restored state.
    pub time_ms: u64,
    /// The step at which the restore continues; `u64::MAX` if all keys are loaded.
    pub step: u64,
    /// Size of the keys and values in the store.
    pub bytes: u64,
    /// Admin address of each partition's leader.
    pub leaders: Vec<String>,
}

/// The stage of a [`Restore`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// There was no restore, or it was cancelled.
    None,
    Loading,
    Cancelling,
    Finished,
}

#[derive(Deserialize)]
struct Moments {
    moments: Vec<ListedMoment>,
}

#[derive(Deserialize)]
struct ListedMoment {
    #[serde(with = "wire::text")]
    id: MomentId,
}

impl Admin {
    /// Creates a moment that the store keeps for `keep`.
    pub async fn create_moment(&self, keep: Duration) -> Result<Moment> {
        self.repeat(Method::POST, "/admin/v1/moments", Some(json!({ "keep_ms": millis(keep) }))).await
    }

    /// Returns the ids of all moments that can be read.
    pub async fn moments(&self) -> Result<Vec<MomentId>> {
        let Moments { moments } = self.repeat(Method::GET, "/admin/v1/moments", None).await?;
        Ok(moments.into_iter().map(|moment| moment.id).collect())
    }

    /// Sets the remaining time of a moment.
    pub async fn keep_moment(&self, id: MomentId, keep: Duration) -> Result<Moment> {
        self.repeat(Method::PUT, &format!("/admin/v1/moments/{id}"), Some(json!({ "keep_ms": millis(keep) }))).await
    }

    /// Ends a moment, if it has not ended yet.
    pub async fn end_moment(&self, id: MomentId) -> Result<()> {
        self.run(self.message(Method::DELETE, format!("/admin/v1/moments/{id}"), Vec::new())?, Safety::Read)
            .await
            .map(drop)
    }

    /// Returns a page, which can be empty, and the request for the next one.
    pub async fn records(&self, request: RecordsRequest) -> Result<(Vec<Record>, Option<RecordsRequest>)> {
        let RecordsRequest { moment, since, partition, from } = &request;
        let since = since.map(|since| format!("&since={since}")).unwrap_or_default();
        let path = format!("/admin/v1/moments/{moment}/records?partition={partition}&from={from}{since}&{TIMEOUT}");
        let reply = self.run(self.message(Method::GET, path, Vec::new())?, Safety::Read).await?;
        let next = reply.headers.get("annulus-next").map(HeaderValue::to_str).transpose().map_err(unexpected)?;
        let next = next.map(|from| RecordsRequest { from: from.to_owned(), ..request });
        Ok((record::decode(reply.body).map_err(unexpected)?, next))
    }

    /// Lets the member at `address` write one part of a backup. The request is sent once, and can take up to `timeout`.
    pub async fn write_backup_part<T: DeserializeOwned>(
        &self,
        address: &str,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<T> {
        let body = serde_json::to_vec(request).expect("plain fields");
        let message = self.message(Method::POST, "/admin/v1/backup-parts".to_owned(), body)?;
        let sent = self.transport.send(&self.transport.address(address)?, &message, Instant::now() + timeout).await;
        let reply =
            sent.map_err(|failure| Error::Unavailable { reason: failure.to_string(), overloaded: false, attempts: 1 })?;
        if reply.status == StatusCode::OK { read(&reply) } else { Err(Error::Refused(Box::new(reply.problem()))) }
    }

    /// Returns the state of the latest restore.
    pub async fn restore(&self) -> Result<Restore> {
        self.repeat(Method::GET, "/admin/v1/restore", None).await
    }

    /// Starts a restore, or returns its state if it was started earlier. The store rejects clients until it is finished.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the store has keys (`store-not-empty`), or another unfinished restore (`restore-conflict`).
    pub async fn begin_restore(&self, id: u64, time_ms: u64) -> Result<Restore> {
        self.repeat(Method::POST, "/admin/v1/restore", Some(json!({ "id": id, "time_ms": time_ms }))).await
    }

    /// Writes records of a restore. All records of earlier steps must be written, and a step has each key at most once.
    pub async fn restore_keys(&self, id: u64, step: u64, records: &[Record]) -> Result<()> {
        let path = format!("/admin/v1/restore/keys?id={id}&step={step}&{TIMEOUT}");
        let mut message = self.message(Method::POST, path, Vec::new())?;
        message.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        message.body = record::encode(records);
        self.run(message, Safety::Read).await.map(drop)
    }

    /// Finishes a restore. New versions and tokens are far above `highest_version`.
    pub async fn finish_restore(&self, id: u64, highest_version: u64) -> Result<Restore> {
        let body = json!({ "id": id, "highest_version": highest_version });
        self.repeat(Method::POST, "/admin/v1/restore/finish", Some(body)).await
    }

    /// Removes some keys of an unfinished restore. Repeat the call while the stage is [`Stage::Cancelling`].
    pub async fn cancel_restore(&self) -> Result<Restore> {
        self.repeat(Method::DELETE, "/admin/v1/restore", None).await
    }

    /// Sends a request that is as safe to repeat as a read.
    async fn repeat<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> Result<T> {
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        read(&self.run(self.message(method, format!("{path}?{TIMEOUT}"), body)?, Safety::Read).await?)
    }
}

fn unexpected(error: impl ToString) -> Error {
    Error::UnexpectedAnswer { reason: error.to_string() }
}
