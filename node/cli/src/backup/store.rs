//! Opens the two ends of a backup: the admin port of a store, and the backup storage.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use annulus_backup::{Location, PartitionState};
use annulus_client::Error;
use annulus_client::admin::Admin;
use annulus_client::backup::{Moment, RecordsRequest};
use annulus_client::node::Nodes;
use annulus_client::record::Record;
use futures_util::stream::{Stream, try_unfold};

use crate::args::{AdminConnect, Storage};
use crate::exit::Failure;

/// Time for which the store keeps a moment without a renewal. An interrupted backup can be resumed within it.
pub(super) const MOMENT_LEASE: Duration = Duration::from_secs(600);
/// The same time until the storage knows the backup. It covers the retries of a request to the storage.
const FIRST_LEASE: Duration = Duration::from_secs(90);
/// Minimum timeout of the requests of a running transfer. It survives the restart of a member.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// A larger key file is probably the wrong file.
const MAX_KEY_FILE_BYTES: u64 = 64 * 1024;

/// The clients of one store.
pub(super) struct Store {
    pub(super) admin: Admin,
    pub(super) nodes: Nodes,
    /// The `--timeout` of the user.
    timeout: Duration,
}

impl Store {
    /// Finds all members.
    pub(super) async fn connect(AdminConnect { admin, connect }: &AdminConnect) -> Result<Self, Failure> {
        let (client, admin) = if admin.is_empty() {
            let client = connect.client()?;
            let admin = client.admin().await?;
            (client, admin)
        } else {
            let client = connect.credentials.builder(admin).deadline(connect.timeout).build()?;
            let admin = client.admin_at(admin.iter().map(|address| address.trim()))?;
            (client, admin)
        };
        admin.plan().await?;
        Ok(Self {
            admin: admin.with_deadline(connect.timeout.max(TRANSFER_TIMEOUT)),
            nodes: client.nodes(),
            timeout: connect.timeout,
        })
    }

    /// Returns the id of the store.
    pub(super) async fn id(&self) -> Result<String, Error> {
        Ok(self.admin.restore().await?.cluster.to_string())
    }

    /// Creates the moment with which a command starts. It expires soon unless it is renewed.
    pub(super) async fn first_moment(&self) -> Result<Moment, Error> {
        self.admin.clone().with_deadline(self.timeout).create_moment(FIRST_LEASE).await
    }

    /// Returns the pages of one partition of a moment, from its leader if possible.
    pub(super) fn pages(
        &self,
        moment: &Moment,
        since: Option<&Moment>,
        partition: u32,
    ) -> impl Stream<Item = Result<Vec<Record>, Error>> + use<> {
        let admin = self.admin.preferring(&moment.partitions[partition as usize].leader);
        let since = since.map(|since| since.id);
        let first = RecordsRequest { moment: moment.id, since, partition, from: String::new() };
        try_unfold((admin, Some(first)), async |(admin, request)| {
            let Some(request) = request else { return Ok(None) };
            let (records, next) = admin.records(request).await?;
            Ok(Some((records, (admin, next))))
        })
    }

    /// Renews the lease of a moment. Returns `None` if the moment has ended.
    pub(super) async fn renew(&self, id: annulus_client::MomentId) -> Result<Option<Moment>, Error> {
        match self.admin.keep_moment(id, MOMENT_LEASE).await {
            Err(Error::Refused(problem)) if problem.kind() == "moment-ended" => Ok(None),
            result => result.map(Some),
        }
    }
}

/// Describes a moment for the repository.
pub(super) fn describe(moment: &Moment) -> annulus_backup::Moment {
    let partitions = moment.partitions.iter().map(|partition| PartitionState {
        clock_ms: partition.clock_ms,
        highest_version: partition.version,
        bytes: partition.bytes,
    });
    let (store, id) = (moment.cluster.to_string(), moment.id.to_string());
    annulus_backup::Moment { store, id, time_ms: moment.time_ms, partitions: partitions.collect() }
}

/// Returns the size of the keys and values.
pub(super) fn content_bytes(records: &[Record]) -> u64 {
    let bytes =
        |record: &Record| record.key.bytes().len() + record.content.as_ref().map_or(0, |content| content.value.len());
    records.iter().map(bytes).sum::<usize>() as u64
}

/// Combines the URL with the key, and with the credentials in the environment.
pub(super) fn location(storage: &Storage) -> Result<Location, Failure> {
    let key = storage.key_file.as_deref().map(read_key).transpose()?;
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Ok(Location::new(&storage.url, variables, key.as_deref())?)
}

fn read_key(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut key = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_KEY_FILE_BYTES + 1).read_to_end(&mut key));
    match read {
        Ok(bytes) if bytes as u64 <= MAX_KEY_FILE_BYTES => Ok(key),
        Ok(_) => {
            Err(Failure::Usage(format!("the key file `{}` has more than {MAX_KEY_FILE_BYTES} bytes", path.display())))
        }
        Err(error) => Err(Failure::Usage(format!("the key file `{}` can't be read: {error}", path.display()))),
    }
}
