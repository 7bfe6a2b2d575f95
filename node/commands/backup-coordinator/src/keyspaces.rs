//! Loads keyspaces from a point into a store.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_backup::{Point, Repository, logical_bytes};
use annulus_client::admin::Admin;
use annulus_client::backup::{KeyspaceLoad, LoadMode};
use annulus_client::keyspaces;
use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::{Origin, Summary};
use annulus_types::record::Record;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};

use crate::error::{Error, StoreFailure};
use crate::observer::Transfer;

/// Number of loads that begin or finish at the same time.
const CONCURRENCY: usize = 16;
const NOT_FOUND: u16 = 404;

/// A keyspace of a point, and its name in the store.
#[derive(Debug, Clone, Copy)]
pub struct Keyspace<'a> {
    pub origin: &'a Origin,
    pub summary: &'a Summary,
    pub into: &'a Name,
}

/// The keyspaces that one restore loads.
pub(crate) struct Loads<'a> {
    admin: &'a Admin,
    loads: BTreeMap<&'a Origin, (Keyspace<'a>, KeyspaceLoad)>,
}

/// Fails unless all members can load keyspaces. It changes nothing, because no load has the id 0.
pub(crate) async fn check_support(admin: &Admin) -> Result<(), Error> {
    match admin.cancel_keyspace_load(Name::DEFAULT.as_str(), 0).await {
        Err(annulus_client::Error::Refused(problem)) if problem.status == NOT_FOUND => Err(Error::StoreTooOld),
        result => Ok(result?),
    }
}

/// Converts the settings of a keyspace into those of the request that loads it.
pub fn load_settings(settings: Settings) -> keyspaces::Settings {
    let Settings { quota_bytes, history_ms, requests } = settings;
    keyspaces::Settings::default()
        .quota_bytes(quota_bytes)
        .history(Duration::from_millis(history_ms))
        .max_request_bytes(requests.bytes)
        .max_txn_ops(requests.operations)
}

impl<'a> Loads<'a> {
    /// Starts the loads, or finds those that were started with the same id of the restore.
    pub(crate) async fn begin(
        admin: &'a Admin,
        restore: u64,
        mode: LoadMode,
        keyspaces: impl IntoIterator<Item = Keyspace<'a>>,
    ) -> Result<Self, Error> {
        let begin = |keyspace: Keyspace<'a>| async move {
            let settings = load_settings(keyspace.summary.settings);
            let load = admin.begin_keyspace_load_with(keyspace.into.as_str(), restore, mode, settings).await;
            load.map(|load| (keyspace.origin, (keyspace, load)))
        };
        Ok(Self { admin, loads: iter(keyspaces).map(begin).buffer_unordered(CONCURRENCY).try_collect().await? })
    }

    /// Sends the remaining steps. A step starts when the previous one is complete for all keyspaces.
    pub(crate) async fn send(
        &self,
        repository: &Repository,
        point: &Point,
        transfer: &dyn Transfer,
    ) -> Result<(), Error> {
        let Some(first_step) = self.loads.values().map(|(_, load)| load.step).max() else { return Ok(()) };
        let (only, failure) =
            (self.loads.keys().next().copied().filter(|_| self.loads.len() == 1), StoreFailure::default());
        for step in first_step..point.keyspace_steps() {
            let send = async |origin: Origin, rows: Vec<Record>| {
                let Some((keyspace, load)) = self.loads.get(&origin) else { return Ok(()) };
                let sent = self.admin.load_keyspace_rows(keyspace.into.as_str(), load.id, step, &rows).await;
                sent.map(|()| transfer.add(rows.iter().map(logical_bytes).sum())).map_err(|error| failure.keep(error))
            };
            // The load of a single keyspace must not expire during many steps without its rows.
            if let Some(origin) = only {
                send(origin.clone(), Vec::new()).await.map_err(|error| failure.or(error))?;
            }
            repository.read_keyspace_step(point, step, only, send).await.map_err(|error| failure.or(error))?;
        }
        Ok(())
    }

    /// Lets the store verify the loads. Returns the highest revision of the keyspaces that now serve, or 0.
    pub(crate) async fn finish(&self, highest_version: u64) -> Result<u64, Error> {
        let requests = iter(self.loads.values()).map(|(keyspace, load)| {
            self.admin.finish_keyspace_load(keyspace.into.as_str(), load.id, keyspace.summary.tally, highest_version)
        });
        let finished: Vec<_> = requests.buffer_unordered(CONCURRENCY).try_collect().await?;
        Ok(finished.iter().filter_map(|load| load.revision).max().unwrap_or_default())
    }

    /// Tries to remove the loads. If this fails, they expire.
    pub(crate) async fn cancel(&self) {
        for (keyspace, load) in self.loads.values() {
            let _ = self.admin.cancel_keyspace_load(keyspace.into.as_str(), load.id).await;
        }
    }
}
