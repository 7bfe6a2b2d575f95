//! The admin requests of `annulus standby`. All of them can be repeated. The HTTP API describes their bodies and parameters.

use annulus_api::route::Route;
use annulus_types::record::{self, Record};
use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::admin::{Admin, read};
use crate::backup::{TIMEOUT, keyspace_name, unexpected};
use crate::error::Result;
use crate::request::json;
use crate::verdict::Safety;

/// The records that a request reads or writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Section<'a> {
    Keys,
    /// The keys and leases of the keyspace with this name.
    Keyspace(&'a str),
    Locks,
}

impl Section<'_> {
    fn parameter(self) -> Result<String> {
        Ok(match self {
            Self::Keys => String::new(),
            Self::Keyspace(name) => format!("&keyspace={}", keyspace_name(name)?),
            Self::Locks => "&locks=true".to_owned(),
        })
    }
}

impl Admin {
    /// Returns the role of the store, or with `is_quick` that of its first partition.
    pub async fn role<T: DeserializeOwned>(&self, is_quick: bool) -> Result<T> {
        let path = format!("{}?quick={is_quick}&{TIMEOUT}", Route::AdminRole.path());
        read(&self.run(self.message(Method::GET, &path, Bytes::new())?, Safety::Read).await?)
    }

    /// Runs one step of a change of the role, and returns the role.
    pub async fn change_role<T: DeserializeOwned>(&self, change: &impl Serialize) -> Result<T> {
        self.repeat(Method::POST, Route::AdminRole.path(), json(change)).await
    }

    /// Writes records of a standby's next point, or the locks for its promotion.
    pub async fn write_standby_records(&self, run: u64, section: Section<'_>, records: &[Record]) -> Result<()> {
        let path = format!("{}?run={run}{}", Route::AdminRoleRecords.path(), section.parameter()?);
        self.send_bytes(Method::PUT, &path, record::encode(records)).await.map(drop)
    }

    /// Returns a page of the current records, and the start of the next page. The first page has an empty start. A keyspace
    /// ignores the partition.
    pub async fn current_records(
        &self,
        partition: u32,
        section: Section<'_>,
        from: &str,
    ) -> Result<(Vec<Record>, Option<String>)> {
        let path = format!("{}?partition={partition}{}", Route::AdminRoleRecords.path(), section.parameter()?);
        record::decode_page(self.send_bytes(Method::POST, &path, from.to_owned().into()).await?).map_err(unexpected)
    }
}
