//! Chooses the versions of a restored store, so that they are above those of the original and of all earlier restores.
//!
//! Each backup and each recorded restore shows a version that a store had at some time. That store may have issued one
//! version per microsecond since then. A new restore starts above all these estimates. So the records are enough if a
//! clock is wrong, and the clock is enough if a restore can't write its record.

use serde_json::{Value, json};

use crate::error::Error;
use crate::model::{Moment, PartitionState, Point};
use crate::names::{self, RESTORES};
use crate::repository::Repository;

/// The step by which a recovery raises versions. The store adds the same amount to the floor.
const GAP: u64 = 1 << 32;
const VERSIONS_PER_MS: u64 = 1000;
/// Thirty years. A wrong clock must not use up the numbers.
const MAX_ELAPSED_MS: u64 = 30 * 365 * 86_400_000;
/// A store accepts versions up to 2⁵², and needs room for new ones below that.
const MAX_FLOOR: u64 = (1 << 52) - (1 << 48);

impl Point {
    /// Returns a version that the original store has not reached by `now_ms`.
    pub fn version_floor(&self, now_ms: u64) -> u64 {
        estimate_version(self.highest_version, self.time_ms, now_ms).max(self.highest_version)
    }
}

impl Repository {
    /// Like [`Point::version_floor`], but also for the stores of all other backups, and for those of earlier restores.
    pub async fn version_floor(&self, point: &Point, now_ms: u64) -> Result<u64, Error> {
        Ok(self.floor_of_all(now_ms).await?.max(point.version_floor(now_ms)))
    }

    /// Returns a version that the stores of all backups, restores and promotions have not reached by `now_ms`.
    pub async fn floor_of_all(&self, now_ms: u64) -> Result<u64, Error> {
        let (objects, catalog) = (self.storage.list(RESTORES).await?, self.catalog().await?);
        let restores = objects.iter().filter_map(|object| names::parse_restore(&object.name));
        let backups = catalog.complete.iter().map(|backup| (backup.moment.highest_version(), backup.moment.time_ms));
        Ok(restores
            .chain(backups)
            .map(|(version, time_ms)| estimate_version(version, time_ms, now_ms))
            .fold(0, u64::max))
    }

    /// Records that a store starts above this floor. `successor` is its id, if it has received all data of the point.
    pub async fn record_restore(
        &self,
        point: &Point,
        successor: Option<&str>,
        floor: u64,
        now_ms: u64,
    ) -> Result<(), Error> {
        let description = json!({"name": point.backup.name, "time_ms": point.time_ms, "successor": successor});
        self.record(&description, floor, now_ms).await
    }

    /// Like [`Self::record_restore`], for the point at `time_ms` of a backup or a chain with this name.
    pub async fn record_floor(&self, name: &str, time_ms: u64, floor: u64, now_ms: u64) -> Result<(), Error> {
        self.record(&json!({"name": name, "time_ms": time_ms}), floor, now_ms).await
    }

    async fn record(&self, description: &Value, floor: u64, now_ms: u64) -> Result<(), Error> {
        let codec = self.codec(names::restore(floor.saturating_add(GAP), now_ms));
        self.storage.put_if_absent(&codec.name, codec.encode_json(description).into()).await
    }

    /// Whether a record shows that the store of this moment was restored from this repository.
    pub(crate) async fn has_restored(&self, moment: &Moment) -> Result<bool, Error> {
        for object in self.storage.list(RESTORES).await? {
            let Some((version, _)) = names::parse_restore(&object.name) else { continue };
            let description = self.read_description::<Value>(object.name).await?.unwrap_or_default();
            // The records of 0.4.0 name no store, but all partitions of a restored one start at their version.
            let has_version =
                |it: &PartitionState| (version..version.saturating_add(GAP)).contains(&it.highest_version);
            let is_of_store = |successor: &Value| *successor == moment.store;
            if description.get("successor").map_or_else(|| moment.partitions.iter().all(has_version), is_of_store) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the Unix time of the point from which a store has started at this version, if that was recorded.
    pub async fn recorded_point_ms(&self, version: u64) -> Result<Option<u64>, Error> {
        let objects = self.storage.list_starting(RESTORES, &format!("{version}-")).await?;
        let Some(object) = objects.into_iter().next() else { return Ok(None) };
        let description = self.read_description::<Value>(object.name).await?;
        Ok(description.and_then(|it| it["time_ms"].as_u64()))
    }
}

/// Returns a version that a store has not reached by `now_ms`, if it had `version` at `time_ms`.
pub fn estimate_version(version: u64, time_ms: u64, now_ms: u64) -> u64 {
    let elapsed_ms = now_ms.saturating_sub(time_ms).min(MAX_ELAPSED_MS);
    version.saturating_add(elapsed_ms * VERSIONS_PER_MS + GAP).min(MAX_FLOOR)
}
