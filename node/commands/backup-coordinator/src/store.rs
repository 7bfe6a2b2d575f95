//! The requests of a backup to the admin ports of a store.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_backup::{Audience, PartitionState, Section};
use annulus_client::admin::Admin;
use annulus_client::backup::{Moment, RecordsRequest};
use annulus_client::node::Nodes;
use annulus_client::record::Record;
use annulus_client::{Client, Error, Tally};
use futures_util::stream::{Stream, try_unfold};
use serde_json::{Value, json};

/// Time for which the store keeps a moment without a renewal. An interrupted backup can be resumed within it.
pub(crate) const MOMENT_LEASE: Duration = Duration::from_secs(600);
/// The same time until the storage knows the backup. It covers the retries of a request to the storage.
const FIRST_LEASE: Duration = Duration::from_secs(90);
/// Minimum timeout of the requests of a running transfer. It survives the restart of a member.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// The clients of one store.
pub struct Store {
    pub(crate) admin: Admin,
    pub(crate) nodes: Nodes,
    /// The caller's timeout, which applies until a transfer runs.
    timeout: Duration,
}

impl Store {
    /// Finds all members.
    pub async fn connect(client: &Client, admin: Admin, timeout: Duration) -> Result<Self, Error> {
        admin.plan().await?;
        Ok(Self { admin: admin.with_deadline(timeout.max(TRANSFER_TIMEOUT)), nodes: client.nodes(), timeout })
    }

    /// Returns the id of the store.
    pub(crate) async fn id(&self) -> Result<String, Error> {
        Ok(self.admin.restore().await?.cluster.to_string())
    }

    /// Returns the security policy, as a backup stores it.
    pub(crate) async fn policy(&self) -> Result<Value, Error> {
        Ok(json!(self.admin.full_policy().await?))
    }

    /// Creates the moment with which a command starts. It expires soon unless it is renewed.
    pub(crate) async fn first_moment(&self) -> Result<Moment, Error> {
        self.admin.clone().with_deadline(self.timeout).create_moment(FIRST_LEASE).await
    }

    /// Returns the pages of one part of a moment, from its leader if possible.
    pub(crate) fn pages(
        &self,
        moment: &Moment,
        since: Option<&Moment>,
        part: u32,
    ) -> impl Stream<Item = Result<Vec<Record>, Error>> + use<> {
        let (section, partition) = Section::of_part(part, moment.partitions.len());
        let has_keyspaces = moment.partitions[partition as usize].keyspaces > 0;
        let admin = self.admin.preferring(&moment.partitions[partition as usize].leader);
        let since = since.map(|since| since.id);
        let first = RecordsRequest { moment: moment.id, since, partition, from: String::new() };
        try_unfold((admin, Some(first), Tally::default()), move |(admin, request, mut found)| async move {
            let Some(request) = request else { return Ok(None) };
            let (records, next) = match section {
                Section::Keyspaces => admin.keyspace_records(request).await?,
                Section::Keys if has_keyspaces => admin.records_without_keyspaces(request, &mut found).await?,
                // Older members know only this request.
                Section::Keys => admin.verified_records(request, &mut found).await?,
            };
            Ok(Some((records, (admin, next, found))))
        })
    }

    /// Renews the lease of a moment. Returns `None` if the moment has ended.
    pub(crate) async fn renew(&self, id: annulus_client::MomentId) -> Result<Option<Moment>, Error> {
        match self.admin.keep_moment(id, MOMENT_LEASE).await {
            Err(Error::Refused(problem)) if problem.kind() == Kind::MomentEnded.slug() => Ok(None),
            result => result.map(Some),
        }
    }
}

/// Describes a moment for the repository.
pub(crate) fn describe(moment: &Moment) -> annulus_backup::Moment {
    let partitions = moment.partitions.iter().map(|partition| PartitionState {
        clock_ms: partition.clock_ms,
        highest_version: partition.version,
        bytes: partition.bytes,
        keyspaces: partition.keyspaces,
    });
    let (store, id) = (moment.cluster.to_string(), moment.id.to_string());
    let audience =
        Audience { is_authenticated: moment.is_authenticated, open_namespaces: moment.open_namespaces.clone() };
    annulus_backup::Moment { store, id, time_ms: moment.time_ms, partitions: partitions.collect(), audience }
}
