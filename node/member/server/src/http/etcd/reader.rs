//! Reads the pages of a large response, holds its memory, and sends it in parts.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{self, KeyRange, Output, PAGE_BYTES, Read, Request, Scan};
use annulus_core::shares::max_wait;
use annulus_etcd::{Parts, Source, Status};
use annulus_http::{Body, Response};
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::call::{Call, success};
use super::{activity, errors};
use crate::activity::sample::Work;
use crate::client_tasks;
use crate::http::admission::meter::Meter;
use crate::http::state::etcd_quotas::Share;
use crate::router::Router;

/// A response that needs at most this memory is not counted: the turns of its connection limit their total.
const UNCOUNTED_BYTES: usize = 96 * 1024;
/// Memory of a response that reads further pages. Only sorting and values above the size of a page need more.
const PAGING_BYTES: usize = 6 * PAGE_BYTES;
/// Interval at which a response checks for free memory.
const MEMORY_INTERVAL: Duration = Duration::from_millis(5);
/// Size of the pieces of a body. A client that reads one within the write timeout makes progress.
const PIECE_BYTES: usize = 64 * 1024;
/// The queue of a response has room for a page, so that the lane reads the next page while this one is sent.
const QUEUED_PIECES: usize = PAGE_BYTES / PIECE_BYTES + 1;

/// The reads and the memory of one response.
pub(super) struct Reader<R> {
    call: Call<R>,
    consistency: Consistency,
    share: Option<Share>,
    /// It ends before any wait that a slow client could extend.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// A part of a body, which keeps the memory of its response reserved until it is sent.
struct Part {
    bytes: Bytes,
    _share: Arc<OnceLock<Option<Share>>>,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<R: Router> Reader<R> {
    pub(super) fn new(call: &Call<R>, consistency: Consistency) -> Self {
        Self { call: call.clone(), consistency, share: None, permit: None }
    }

    /// Counts the further pages for `top`.
    pub(super) fn set_meter(&mut self, meter: Meter) {
        self.call.meter = Some(Rc::new(meter));
    }

    /// Reserves memory without waiting. A response that `will_read` gets enough to finish, so that responses don't wait for each other.
    pub(super) fn try_reserve(&mut self, bytes: usize, will_read: bool) -> bool {
        let quotas = &self.call.edge.resources.etcd;
        match &mut self.share {
            _ if bytes <= UNCOUNTED_BYTES => true,
            Some(share) => quotas.grow(share, bytes),
            None => {
                self.share = quotas.admit(&self.call.name, if will_read { bytes.max(PAGING_BYTES) } else { bytes });
                self.share.is_some()
            }
        }
    }

    /// Returns the response with a complete body.
    pub(super) fn respond(self, mut body: Bytes) -> Response {
        if let Some(Share { mut memory, .. }) = self.share {
            memory.shrink_to(body.len());
            body = memory.hold(body);
        }
        success(self.call.format, body.into())
    }

    /// Returns the response, and starts a task that reads its parts. An error aborts the body.
    pub(super) fn stream(mut self, parts: Parts) -> Response {
        self.permit = None;
        let (format, (sender, mut receiver)) = (self.call.format, mpsc::channel(QUEUED_PIECES));
        client_tasks::spawn(async move {
            let share = Arc::default();
            let hold = |bytes| Bytes::from_owner(Part { bytes, _share: Arc::clone(&share) });
            let result = tokio::select! {
                () = sender.closed() => return,
                result = self.send(parts, &sender, hold) => result,
            };
            share.get_or_init(|| self.share);
            if let Err(error) = result {
                tracing::warn!(keyspace = %self.call.name, %error, "a large response was aborted");
                let _ = sender.send(Err(io::Error::other(error))).await;
            }
        });
        success(format, Body::stream(stream::poll_fn(move |cx| receiver.poll_recv(cx))))
    }

    async fn send(
        &mut self,
        mut parts: Parts,
        sender: &mpsc::Sender<io::Result<Bytes>>,
        hold: impl Fn(Bytes) -> Bytes,
    ) -> Result<(), Status> {
        while let Some(mut part) = parts.next(self).await?.map(&hold) {
            while !part.is_empty() && sender.send(Ok(part.split_to(part.len().min(PIECE_BYTES)))).await.is_ok() {}
        }
        Ok(())
    }
}

impl<R: Router> Source for Reader<R> {
    async fn read(&mut self, read: Read) -> Result<Output, Status> {
        if !matches!(read, Read::Page(_, Scan { limit: 0, .. })) {
            self.reserve(PAGING_BYTES).await?;
        }
        let (call @ Call { edge, name, group, .. }, member) = (&self.call, self.call.edge.member());
        // A view is the same on all replicas, so the local one serves it unless it lags.
        if edge.router.map().is_some_and(|map| map.holds(member, *group)) {
            let local = Operation::Keyspace(Request::Read(name.clone(), read.clone(), Consistency::Stale));
            let reply = edge.router.submit_to(member, *group, local, call.timeout()).await;
            if let Reply::Keyspace(keyspace::Response { result: Ok(output), .. }) = reply {
                return Ok(output);
            }
        }
        Ok(call.read(read, self.consistency).await?.1)
    }

    fn count(&mut self, range: &KeyRange, keys: u64, bytes: usize) {
        self.call.meter.iter().for_each(|meter| activity::count_page(meter, range, Work { keys, bytes }));
    }

    async fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        let deadline = Instant::now() + self.call.at_most(self.call.edge.resources.limits.write_timeout / 2);
        while !self.try_reserve(bytes, true) {
            self.permit = None;
            if Instant::now() >= deadline {
                return Err(errors::out_of_memory(&self.call.edge.resources));
            }
            sleep(MEMORY_INTERVAL).await;
        }
        Ok(())
    }
}

/// Waits until the client may read another range. Returns `None` if it needs no permit.
pub(super) async fn wait_for_permit<R: Router>(
    call: &Call<R>,
    has_pages: bool,
) -> Result<Option<OwnedSemaphorePermit>, Status> {
    let resources = &call.edge.resources;
    let Some(queue) = resources.etcd.ranges.queue(&call.name, client_tasks::client(), has_pages) else {
        return Ok(None);
    };
    // Boxed, because most calls don't wait.
    let permit = Box::pin(timeout(max_wait(call.timeout()), queue.acquire_owned())).await;
    permit.map(Result::ok).map_err(|_| errors::of_reply(resources, &Reply::Refused(Refusal::Busy)))
}
