//! The security policy of a backup. This crate stores it as JSON, and does not interpret it.
//!
//! The manifest has the field `policy`, and so has the first frame of each mark at which the policy has changed. Readers of these objects
//! skip the field, so that a listing does not keep each policy in memory.

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use serde_json::Value;

use crate::error::Error;
use crate::model::Point;
use crate::names;
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;

const FIRST_READ_BYTES: u64 = 64 * 1024;

#[derive(Deserialize)]
struct OnlyPolicy {
    policy: Option<Value>,
}

impl Point {
    /// Returns the policy at this point. Backups of 0.4.0 and of earlier releases have none.
    pub async fn policy(&self, repository: &Repository) -> Result<Option<Value>, Error> {
        let chain = self.backup.chain.as_ref().map_or("", |position| &position.chain);
        let marks = self.marks.iter().rev().map(|mark| names::mark(chain, mark.number, mark.time_ms));
        let read = async |name: String| {
            let reader = repository.reader(name.clone(), FIRST_READ_BYTES).await?;
            let first: OnlyPolicy = reader.ok_or_else(|| repository.storage.missing(&name))?.next_json().await?;
            Ok(first.policy)
        };
        let names = marks.chain([names::manifest(&self.backup.name, &self.backup.id)]);
        let policies = stream::iter(names).map(&read).buffered(PARALLEL_REQUESTS);
        std::pin::pin!(policies.try_filter_map(async |policy| Ok(policy))).try_next().await
    }
}
