//! `POST /admin/v1/backup-parts`: writes one partition of a backup to a bucket.
//!
//! ```text
//!  I/O thread: reads pages, at the rate limit of moves ─▶ own thread, low priority: compresses, encrypts, uploads
//! ```
//!
//! The request has the credentials and the key, and the member forgets them afterwards. A member never writes to a folder,
//! and never uses its own identity or files for a bucket. Otherwise the admin port would give access to its machine.

use std::thread;
use std::time::Duration;

use annulus_api::backup::BackupPart;
use annulus_backup::{Error, Location, Part, Repository, Section, Started};
use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_core::partition::moment::{Read, RecordsQuery};
use annulus_http::{Kind, Problem, RequestBody, Response};
use annulus_types::record::Record;
use annulus_types::tally::Tally;
use bytes::Bytes;
use futures_util::stream::unfold;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::records::{self, existing_partition};
use crate::http::protocol::json::{from_json, respond};
use crate::http::protocol::query;
use crate::http::reads::moment_reads::parse_id;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Nice value of the thread that writes. Clients go first.
const NICENESS: i32 = 10;
/// Time for one page, including the wait for the rate limit and for a leader.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A page, or `None` after the last one. A channel that closes without it means that the request has failed.
type Page = Option<Vec<Record>>;

/// Writes a part, and returns its summary. The upload stops if the client disconnects.
pub(super) async fn write<R: Router>(
    edge: &Edge<R>,
    query: Option<&str>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(query, [])?;
    let (body, _reservation) = edge.resources.read_body(body, edge.resources.limits.max_admin_body_bytes).await?;
    let BackupPart::<Location, Started> { location, backup, partition } = from_json(&body)?;
    let part = u32::try_from(partition).unwrap_or(u32::MAX);
    let (section, partition) = Section::of_part(part, edge.map()?.partitions() as usize);
    let (partition, id) = (existing_partition(edge, Some(partition.into()))?, parse_id("backup", &backup.moment.id)?);
    if !location.is_self_contained() {
        return Err(failed("members write only to buckets, and only with the credentials in the request"));
    }
    if section == Section::Keyspaces {
        edge.check_level(KEYSPACE_LEVEL, "a backup of keyspaces").await?;
    } else if backup.moment.partitions.get(partition.0 as usize).is_some_and(|state| state.keyspaces == 0) {
        records::check_no_keyspaces(edge, partition, id, Instant::now() + PAGE_TIMEOUT).await?;
    }
    let turn = edge.resources.backup_parts.clone().acquire_owned().await.expect("the semaphore is never closed");
    let ((pages, receiver), (done, result)) = (mpsc::channel(1), oneshot::channel());
    let spawned = thread::Builder::new().name("backup".to_owned()).spawn(move || {
        // If this call fails, the thread keeps the normal priority.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        let written = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(upload(&location, &backup, part, receiver)).map_err(failed),
            Err(error) => Err(failed(error)),
        };
        drop((done.send(written), turn));
    });
    spawned.map_err(failed)?;
    let (mut next, mut found) = (Some(Bytes::new()), Tally::default());
    while let Some(from) = next.filter(|_| !pages.is_closed()) {
        let (query, deadline) = (RecordsQuery { id, since: None, from }, Instant::now() + PAGE_TIMEOUT);
        let page = if section == Section::Keys { Read::Records(query) } else { Read::Keyspaces(query) };
        let records;
        (records, next) = records::read(edge, partition, &page, deadline).await?;
        found += Tally::of_records(&records);
        // The records of keyspaces include their tallies, which the repository verifies.
        if next.is_none()
            && section == Section::Keys
            && let Some(expected) = records::tally(edge, partition, id, deadline).await?
        {
            found.verify(expected).map_err(|error| failed(format!("partition {}: {error}", partition.0)))?;
        }
        // If the upload has failed, its result has the reason.
        let _ = pages.send(Some(records)).await;
    }
    let _ = pages.send(None).await;
    Ok(respond(&result.await.map_err(failed)??))
}

async fn upload(location: &Location, backup: &Started, part: u32, pages: mpsc::Receiver<Page>) -> Result<Part, Error> {
    let pages = unfold(pages, async |mut pages| match pages.recv().await {
        Some(page) => page.map(|records| (Ok(records), pages)),
        None => Some((Err(Error::Store("the request has ended".to_owned())), pages)),
    });
    Repository::open(location).await?.write_part(backup, part, pages).await
}

fn failed(reason: impl ToString) -> Problem {
    Problem::new(Kind::BackupPartFailed, reason.to_string())
}
