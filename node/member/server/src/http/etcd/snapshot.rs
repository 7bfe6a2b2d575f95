//! Sends a keyspace as a snapshot file of etcd, while it reads one revision page by page.

use std::collections::BTreeMap;

use annulus_core::map::level::ETCD_SNAPSHOT_LEVEL;
use annulus_core::partition::Consistency::Linearizable;
use annulus_core::partition::keyspace::{
    Changes, Event, Header, Item, KeyRange, Output, PAGE_BYTES, Position, Read, View,
};
use annulus_etcd::messages::SnapshotResponse;
use annulus_etcd::{Code, Source, Status};
use annulus_etcd_snapshot::{Bounds, ExceedsBounds, KeyValue, Writer};
use annulus_http::Response;
use annulus_types::keyspace_record::Row;
use bytes::Bytes;
use tokio::time::timeout;

use super::call::Call;
use super::cluster::MINOR_VERSION;
use super::lease::MIN_TTL_S;
use super::reader::Reader;
use super::responses::{self, Responses};
use crate::router::Router;

/// Memory for a page and for the unsent part of the file. A value above the default limit needs more.
const WORKING_BYTES: usize = 10 * PAGE_BYTES;
/// Memory of one lease in [`Transfer::lease_ttls_s`].
const LEASE_BYTES: usize = 32;
/// The writer keeps about 64 bytes for each 128 KiB of the file.
const FILE_BYTES_PER_BYTE: u64 = 2048;

/// A snapshot that is being sent.
struct Transfer<R> {
    call: Call<R>,
    reader: Reader<R>,
    header: Header,
    writer: Writer,
    /// By the ids as unsigned numbers, which is their order in the file.
    lease_ttls_s: BTreeMap<u64, u64>,
    /// Memory for the leases and for the writer's index.
    kept_bytes: usize,
}

/// Starts a snapshot with all writes that were acknowledged before the call.
pub(super) async fn handle<R: Router>(call: Call<R>) -> Result<Response, Status> {
    call.edge.check_level(ETCD_SNAPSHOT_LEVEL, "a snapshot").await.map_err(|problem| call.problem(&problem))?;
    let mut reader = Reader::new(&call, Linearizable);
    reader.reserve(WORKING_BYTES).await?;
    let (header, Output::Status(status)) = call.read(Read::Size, Linearizable).await? else {
        return Err(Status::UNEXPECTED_OUTPUT);
    };
    let lease_ttls_s = read_leases(&call, &mut reader, header.id).await?;
    let leases = status.leases + lease_ttls_s.len() as u64;
    let writer =
        Writer::new(header.revision, Bounds { keys: status.keys, content_bytes: status.content_bytes(), leases });
    let index_bytes = (writer.remaining_bytes() / FILE_BYTES_PER_BYTE) as usize;
    let kept_bytes = lease_ttls_s.len() * LEASE_BYTES + index_bytes;
    reader.reserve(kept_bytes + WORKING_BYTES).await?;
    let transfer = Transfer { call: call.clone(), reader, header, writer, lease_ttls_s, kept_bytes };
    responses::stream(&call, |responses| async move {
        let keyspace = transfer.call.name.clone();
        transfer.run(&responses).await.inspect_err(|error| tracing::warn!(%keyspace, %error, "a snapshot was aborted"))
    })
}

/// Leases have no history, so these can be a little newer than the keys.
async fn read_leases<R: Router>(call: &Call<R>, reader: &mut Reader<R>, id: u64) -> Result<BTreeMap<u64, u64>, Status> {
    let (mut ttls_s, mut rest) = (BTreeMap::new(), Some(Bytes::new()));
    while let Some(from) = rest {
        let (_, Output::Rows { rows, next }) = call.read(Read::LeaseRows { id, from }, Linearizable).await? else {
            return Err(Status::UNEXPECTED_OUTPUT);
        };
        for row in rows {
            let Row::Lease { lease, ttl_ms: Some(ttl_ms) } = row else { return Err(Status::UNEXPECTED_OUTPUT) };
            ttls_s.insert(lease.cast_unsigned(), ttl_ms.div_ceil(1000));
        }
        reader.reserve(WORKING_BYTES + ttls_s.len() * LEASE_BYTES).await?;
        rest = next;
    }
    Ok(ttls_s)
}

impl<R: Router> Transfer<R> {
    async fn run(mut self, responses: &Responses) -> Result<(), Status> {
        let view = View { id: self.header.id, before: Position::after(self.header.revision) };
        let mut from = Position::default();
        while from < view.before {
            let Output::Changes(Changes { events, next, .. }) =
                self.reader.read(Read::KeysByRevision(view, from)).await?
            else {
                return Err(Status::UNEXPECTED_OUTPUT);
            };
            let bytes = events.iter().map(|event| event.item.key.len() + event.item.value.len()).sum();
            self.reader.count(&KeyRange::ALL, events.len() as u64, bytes);
            for Event { item, .. } in events {
                self.reader.reserve(self.kept_bytes + 3 * item.value.len()).await?;
                self.add_key(item).map_err(internal)?;
                self.send(responses).await?;
            }
            from = next;
        }
        for (id, ttl_s) in std::mem::take(&mut self.lease_ttls_s) {
            self.writer.add_lease(id.cast_signed(), ttl_s).map_err(internal)?;
            self.send(responses).await?;
        }
        self.writer.finish().map_err(internal)?;
        self.send(responses).await
    }

    fn add_key(&mut self, Item { key, head, value }: Item) -> Result<(), ExceedsBounds> {
        // A lease may have ended since the revision. Without it, etcd would keep its keys permanently.
        if head.lease != 0 {
            self.lease_ttls_s.entry(head.lease.cast_unsigned()).or_insert(MIN_TTL_S.cast_unsigned());
        }
        let (create_revision, mod_revision) = (head.create_revision, head.position.revision);
        let item = KeyValue { key, create_revision, mod_revision, version: head.version, value, lease: head.lease };
        self.writer.add_key(&item)
    }

    /// Sends the complete parts of the file. A client that stops reading must not keep the memory.
    async fn send(&mut self, responses: &Responses) -> Result<(), Status> {
        while let Some(blob) = self.writer.take() {
            let (header, remaining_bytes) = (self.call.header(&self.header), self.writer.remaining_bytes());
            let response = SnapshotResponse { header, remaining_bytes, blob, version: MINOR_VERSION.to_owned() };
            let limit = self.call.edge.resources.limits.write_timeout;
            timeout(limit, responses.send_part(self.call.format.streamed(&response))).await.map_err(|_| {
                let text = format!("the client has read nothing for {} s; save the snapshot again", limit.as_secs());
                Status::new(Code::DeadlineExceeded, text)
            })??;
        }
        Ok(())
    }
}

fn internal(error: ExceedsBounds) -> Status {
    Status::new(Code::Internal, error.to_string())
}
