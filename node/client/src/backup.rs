//! The admin requests with which `annulus backup` reads moments and restores them. All of them can be repeated.

use std::time::Duration;

use annulus_api::backup::{self as api, Keep, MomentList, RestoreBegin, RestoreFinish};
use annulus_api::header::{NEXT, TALLY};
use annulus_api::overview::{ArchiveProgress, BackupFinished};
use annulus_api::route::Route;
use annulus_types::id::{ClusterId, MomentId};
use annulus_types::keyspace::Name;
use annulus_types::record::{self, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::{Admin, read};
use crate::error::{Error, Result, invalid};
use crate::keyspaces;
use crate::options::millis;
use crate::request::json;
use crate::verdict::Safety;
use crate::wire;

/// The `timeout` of requests that wait for all partitions, or for the rate limit.
pub(crate) const TIMEOUT: &str = "timeout=20s";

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
    /// Whether clients need credentials. It is false if the member's release does not report this.
    #[serde(default)]
    pub is_authenticated: bool,
    /// The namespaces in which each ServiceAccount has rights.
    #[serde(default)]
    pub open_namespaces: Vec<String>,
}

impl Moment {
    fn from_body(body: api::Moment) -> Result<Self> {
        let (Some(cluster), Some(partitions)) = (body.cluster, body.partitions) else {
            let reason = "cannot parse the response: it lacks `cluster` or `partitions`".to_owned();
            return Err(Error::OutcomeUnknown { reason });
        };
        let partition = |api::MomentPartition { clock_ms, version, bytes, leader, keyspaces }| Partition {
            clock_ms,
            version,
            bytes,
            leader,
            keyspaces: keyspaces.unwrap_or_default(),
        };
        Ok(Self {
            id: body.id.0,
            cluster: cluster.0,
            time_ms: body.time_ms.unwrap_or_default(),
            partitions: partitions.into_iter().map(partition).collect(),
            is_authenticated: body.is_authenticated.unwrap_or_default(),
            open_namespaces: body.open_namespaces,
        })
    }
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
    /// Number of its keyspaces.
    #[serde(default)]
    pub keyspaces: u32,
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

impl Restore {
    fn from_body(body: api::Restore) -> Self {
        let stage = match body.stage {
            api::Stage::None => Stage::None,
            api::Stage::Loading => Stage::Loading,
            api::Stage::Cancelling => Stage::Cancelling,
            api::Stage::Finished => Stage::Finished,
        };
        Self {
            cluster: body.cluster.0,
            stage,
            id: body.id,
            time_ms: body.time_ms,
            step: body.step,
            bytes: body.bytes,
            leaders: body.leaders,
        }
    }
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

/// The effect of a restored keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadMode {
    /// The load fails if a keyspace has this name.
    New,
    /// The keyspace with this name serves until the load is finished, and is then replaced.
    Replace,
    /// The keyspace is a part of the store's unfinished restore.
    Store,
    /// The load fails if the keyspace with this name has keys or leases. It is kept for a day without requests.
    Import,
    /// Like [`Self::Import`], but any keyspace with this name is replaced.
    ImportReplace,
}

/// A keyspace that is being restored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceLoad {
    pub id: u64,
    /// The step at which the load continues; `u64::MAX` if all rows are loaded and verified.
    pub step: u64,
    /// The revision of the keyspace, if it serves clients.
    pub revision: Option<u64>,
}

impl KeyspaceLoad {
    fn from_body(api::KeyspaceLoad { id, step, revision }: api::KeyspaceLoad) -> Self {
        Self { id, step, revision }
    }
}

impl Admin {
    /// Creates a moment that the store keeps for `keep`.
    pub async fn create_moment(&self, keep: Duration) -> Result<Moment> {
        self.repeat(Method::POST, Route::AdminMoments.path(), json(&Keep { keep_ms: Some(millis(keep)) }))
            .await
            .and_then(Moment::from_body)
    }

    /// Returns the ids of all moments that can be read.
    pub async fn moments(&self) -> Result<Vec<MomentId>> {
        let MomentList { moments } = self.repeat(Method::GET, Route::AdminMoments.path(), Bytes::new()).await?;
        Ok(moments.into_iter().map(|moment| moment.id.0).collect())
    }

    /// Sets the remaining time of a moment.
    pub async fn keep_moment(&self, id: MomentId, keep: Duration) -> Result<Moment> {
        self.repeat(Method::PUT, &Route::AdminMoment.path_with(id), json(&Keep { keep_ms: Some(millis(keep)) }))
            .await
            .and_then(Moment::from_body)
    }

    /// Ends a moment, if it has not ended yet.
    pub async fn end_moment(&self, id: MomentId) -> Result<()> {
        self.run(self.message(Method::DELETE, &Route::AdminMoment.path_with(id), Bytes::new())?, Safety::Read)
            .await
            .map(drop)
    }

    /// Reports that the backup with this name is complete, so that the console shows it. Older releases reject the call.
    pub async fn report_backup(&self, name: &str) -> Result<()> {
        self.put_last_backup(name, None).await
    }

    /// Reports the newest backup of a continuous archive, the time at which it was complete, and the time of the newest
    /// point. Both are Unix times. Older releases reject the call.
    pub async fn report_archive(&self, backup: &str, finished_ms: u64, point_ms: u64) -> Result<()> {
        self.put_last_backup(backup, Some(ArchiveProgress { finished_ms, point_ms })).await
    }

    async fn put_last_backup(&self, name: &str, archive: Option<ArchiveProgress>) -> Result<()> {
        let body = json(&BackupFinished { id: name.to_owned(), archive });
        self.run(self.message(Method::PUT, Route::AdminLastBackup.path(), body)?, Safety::Idempotent).await.map(drop)
    }

    /// Returns a page, which can be empty, and the request for the next one.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the partition has keyspaces. Use [`Admin::records_without_keyspaces`] for it.
    pub async fn records(&self, request: RecordsRequest) -> Result<(Vec<Record>, Option<RecordsRequest>)> {
        self.page(request, "").await.map(|(records, next, _)| (records, next))
    }

    /// Like [`Admin::records`], but proves that the pages of a whole partition are complete. Pass the same `found`, at first
    /// empty, with each page. The last one fails if the sum differs from the tally that the store has replicated.
    pub async fn verified_records(
        &self,
        request: RecordsRequest,
        found: &mut Tally,
    ) -> Result<(Vec<Record>, Option<RecordsRequest>)> {
        self.verified_page(request, "", found).await
    }

    /// Like [`Admin::verified_records`], for a partition with keyspaces. A backup must also read [`Admin::keyspace_records`].
    pub async fn records_without_keyspaces(
        &self,
        request: RecordsRequest,
        found: &mut Tally,
    ) -> Result<(Vec<Record>, Option<RecordsRequest>)> {
        self.verified_page(request, "&skip_keyspaces=true", found).await
    }

    /// Returns a page of a partition's keyspaces, and the request for the next one. `docs/backup-format.md` describes the records.
    pub async fn keyspace_records(&self, request: RecordsRequest) -> Result<(Vec<Record>, Option<RecordsRequest>)> {
        let RecordsRequest { moment, since, partition, from } = request;
        let path = Route::AdminKeyspaceRecords.path_with(moment);
        let earlier = since.map(|since| format!("&since={since}")).unwrap_or_default();
        let body =
            self.send_bytes(Method::POST, &format!("{path}?partition={partition}{earlier}"), from.into()).await?;
        let (records, next) = record::decode_page(body).map_err(unexpected)?;
        Ok((records, next.map(|from| RecordsRequest { moment, since, partition, from })))
    }

    async fn verified_page(
        &self,
        request: RecordsRequest,
        options: &str,
        found: &mut Tally,
    ) -> Result<(Vec<Record>, Option<RecordsRequest>)> {
        let partition = request.partition;
        let (records, next, expected) = self.page(request, options).await?;
        *found += Tally::of_records(&records);
        let verified = expected.map_or(Ok(()), |expected| found.verify(expected));
        verified.map_err(|error| unexpected(format!("partition {partition}: {error}")))?;
        Ok((records, next))
    }

    async fn page(
        &self,
        request: RecordsRequest,
        options: &str,
    ) -> Result<(Vec<Record>, Option<RecordsRequest>, Option<Tally>)> {
        let RecordsRequest { moment, since, partition, from } = &request;
        let since = since.map(|since| format!("&since={since}")).unwrap_or_default();
        let path = Route::AdminRecords.path_with(moment);
        let path = format!("{path}?partition={partition}&from={from}{since}{options}&{TIMEOUT}");
        let reply = self.run(self.message(Method::GET, &path, Bytes::new())?, Safety::Read).await?;
        let next = reply.headers.get(NEXT).map(HeaderValue::to_str).transpose().map_err(unexpected)?;
        let next = next.map(|from| RecordsRequest { from: from.to_owned(), ..request });
        let tally = reply.headers.get(TALLY).map(|tally| tally.to_str().unwrap_or_default().parse::<Tally>());
        Ok((record::decode(reply.body).map_err(unexpected)?, next, tally.transpose().map_err(unexpected)?))
    }

    /// Lets the member at `address` write one part of a backup. The request is sent once, and can take up to `timeout`.
    pub async fn write_backup_part<T: DeserializeOwned>(
        &self,
        address: &str,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<T> {
        let body = json(request);
        let message = self.message(Method::POST, Route::AdminBackupParts.path(), body)?;
        let sent = self.transport.send(&self.transport.address(address)?, &message, Instant::now() + timeout).await;
        let reply =
            sent.map_err(|failure| Error::Unavailable { reason: failure.to_string(), overloaded: false, attempts: 1 })?;
        if reply.status == StatusCode::OK { read(&reply) } else { Err(Error::Refused(Box::new(reply.problem()))) }
    }

    /// Returns the state of the latest restore.
    pub async fn restore(&self) -> Result<Restore> {
        self.repeat(Method::GET, Route::AdminRestore.path(), Bytes::new()).await.map(Restore::from_body)
    }

    /// Starts a restore, or returns its state if it was started earlier. The store rejects clients until it is finished.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the store has keys (`store-not-empty`), or another unfinished restore (`restore-conflict`).
    pub async fn begin_restore(&self, id: u64, time_ms: u64) -> Result<Restore> {
        self.repeat(Method::POST, Route::AdminRestore.path(), json(&RestoreBegin { id, time_ms }))
            .await
            .map(Restore::from_body)
    }

    /// Writes records of a restore. All records of earlier steps must be written, and a step has each key at most once.
    pub async fn restore_keys(&self, id: u64, step: u64, records: &[Record]) -> Result<()> {
        let path = format!("{}?id={id}&step={step}", Route::AdminRestoreKeys.path());
        self.send_bytes(Method::POST, &path, record::encode(records)).await.map(drop)
    }

    /// Starts to load a keyspace, or returns the load that was started with the same `restore`. That is the id of the store's
    /// restore, or else a random number. Except in [`LoadMode::Store`], a load is removed ten minutes after its last request.
    pub async fn begin_keyspace_load(
        &self,
        name: &str,
        restore: u64,
        mode: LoadMode,
        quota_bytes: u64,
        history: Duration,
    ) -> Result<KeyspaceLoad> {
        let settings = keyspaces::Settings::default().quota_bytes(quota_bytes).history(history);
        self.begin_keyspace_load_with(name, restore, mode, settings).await
    }

    /// Like [`Admin::begin_keyspace_load`], with all settings of the keyspace.
    pub async fn begin_keyspace_load_with(
        &self,
        name: &str,
        restore: u64,
        mode: LoadMode,
        settings: keyspaces::Settings,
    ) -> Result<KeyspaceLoad> {
        let mode = match mode {
            LoadMode::New => api::LoadMode::New,
            LoadMode::Replace => api::LoadMode::Replace,
            LoadMode::Store => api::LoadMode::Store,
            LoadMode::Import => api::LoadMode::Import,
            LoadMode::ImportReplace => api::LoadMode::ImportReplace,
        };
        let body = json(&api::KeyspaceLoadBegin::new(restore, mode, settings.or_defaults()));
        self.repeat(Method::PUT, &load_path(name)?, body).await.map(KeyspaceLoad::from_body)
    }

    /// Writes keys and leases into the load with this id. The rules of [`Admin::restore_keys`] apply.
    pub async fn load_keyspace_rows(&self, name: &str, id: u64, step: u64, rows: &[Record]) -> Result<()> {
        let path = format!("{}?keyspace={}&id={id}&step={step}", Route::AdminRestoreKeys.path(), keyspace_name(name)?);
        self.send_bytes(Method::POST, &path, record::encode(rows)).await.map(drop)
    }

    /// Returns a page of the keys and leases in the load with this id, and the start of the next page. The first page has an
    /// empty start.
    pub async fn loaded_keyspace_rows(&self, name: &str, id: u64, from: &str) -> Result<(Vec<Record>, Option<String>)> {
        let path = format!("{}?id={id}", Route::AdminLoadedRecords.path_with(keyspace_name(name)?));
        record::decode_page(self.send_bytes(Method::POST, &path, from.to_owned().into()).await?).map_err(unexpected)
    }

    /// Verifies a load against the tally of its backup. Except in [`LoadMode::Store`], the keyspace then serves, with a revision
    /// far above `highest_version`.
    pub async fn finish_keyspace_load(
        &self,
        name: &str,
        id: u64,
        tally: Tally,
        highest_version: u64,
    ) -> Result<KeyspaceLoad> {
        let body = json(&api::KeyspaceLoadFinish { id, tally: tally.to_string(), highest_version });
        let message = self.message(Method::POST, &format!("{}?{TIMEOUT}", load_path(name)?), body)?;
        read(&self.run(message, Safety::Idempotent).await?).map(KeyspaceLoad::from_body)
    }

    /// Removes the load with this id, if it is unfinished.
    pub async fn cancel_keyspace_load(&self, name: &str, id: u64) -> Result<()> {
        let path = format!("{}?id={id}&{TIMEOUT}", load_path(name)?);
        self.run(self.message(Method::DELETE, &path, Bytes::new())?, Safety::Read).await.map(drop)
    }

    /// Sends a binary body to a path that has a query. Returns the body of the response.
    pub(crate) async fn send_bytes(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let mut message = self.message(method, &format!("{path}&{TIMEOUT}"), Bytes::new())?;
        message.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        message.body = body;
        Ok(self.run(message, Safety::Read).await?.body)
    }

    /// Finishes a restore. New versions and tokens are far above `highest_version`.
    pub async fn finish_restore(&self, id: u64, highest_version: u64) -> Result<Restore> {
        let body = json(&RestoreFinish { id, highest_version });
        self.repeat(Method::POST, Route::AdminRestoreFinish.path(), body).await.map(Restore::from_body)
    }

    /// Removes some keys of an unfinished restore. Repeat the call while the stage is [`Stage::Cancelling`].
    pub async fn cancel_restore(&self) -> Result<Restore> {
        self.repeat(Method::DELETE, Route::AdminRestore.path(), Bytes::new()).await.map(Restore::from_body)
    }

    /// Sends a request that is as safe to repeat as a read.
    pub(crate) async fn repeat<T: DeserializeOwned>(&self, method: Method, path: &str, body: Bytes) -> Result<T> {
        read(&self.run(self.message(method, &format!("{path}?{TIMEOUT}"), body)?, Safety::Read).await?)
    }
}

pub(crate) fn keyspace_name(name: &str) -> Result<Name> {
    name.parse::<Name>().map_err(|error| invalid("keyspace", name, &error.to_string()))
}

fn load_path(name: &str) -> Result<String> {
    Ok(Route::AdminRestoreKeyspace.path_with(keyspace_name(name)?))
}

pub(crate) fn unexpected(error: impl ToString) -> Error {
    Error::UnexpectedAnswer { reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    const CLUSTER: &str = "00010203-0405-0607-0809-0a0b0c0d0e0f";

    #[test]
    fn a_moment_needs_the_fields_of_the_admin_port() {
        let mut body = serde_json::json!({"id": "000000000000000a", "time_ms": 1});
        assert!(Moment::from_body(from_value(body.clone()).unwrap()).is_err());
        body["cluster"] = CLUSTER.into();
        body["partitions"] = serde_json::json!([{"clock_ms": 2, "version": 3, "bytes": 4, "leader": "h:1"}]);
        assert_eq!(Moment::from_body(from_value(body.clone()).unwrap()).unwrap(), from_value(body).unwrap());
    }

    #[test]
    fn a_restore_has_the_same_json_as_the_api() {
        for stage in api::Stage::ALL {
            let body = serde_json::json!({
                "cluster": CLUSTER, "stage": stage, "id": 1, "time_ms": 2, "step": 3, "bytes": 4, "leaders": ["h:1"],
            });
            assert_eq!(Restore::from_body(from_value(body.clone()).unwrap()), from_value(body).unwrap());
        }
    }
}
