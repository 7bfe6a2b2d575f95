//! The wait for a lock or a leadership.

use std::time::Duration;

use annulus_core::lane::Client;
use annulus_core::partition::keyspace::{KeyRange, LeaseId};
use annulus_etcd::messages::{RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use annulus_etcd::{Code, Status};
use annulus_http::Reservation;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::operations::{Outcome, Queue, delete, if_created_at, lease_or_new, put, read, run, watch_after};
use crate::client_tasks;
use crate::http::etcd::call::{Call, Place};
use crate::http::etcd::requests::Requests;
use crate::router::Router;

/// Number of attempts to delete the key of a client that has disconnected.
const WITHDRAW_ATTEMPTS: usize = 3;
/// Number of times that each attempt is repeated after a rejection, and the pause before that.
const BUSY_RETRIES: usize = 20;
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// A call of Lock or Campaign.
pub(super) struct Candidate<R> {
    call: Call<R>,
    queue: Queue,
    key: Bytes,
    lease: LeaseId,
    _places: (Place, Reservation),
}

/// The key of a candidate that is the first of its queue.
pub(super) struct Won {
    pub(super) key: Bytes,
    /// The create revision of the key.
    pub(super) revision: i64,
    pub(super) lease: LeaseId,
    /// The header of the first transaction.
    pub(super) entered: Option<ResponseHeader>,
    /// The header of the read that has found no earlier key.
    pub(super) confirmed: Option<ResponseHeader>,
}

impl<R: Router> Candidate<R> {
    /// Takes the name by value, because it refers to the memory of the request.
    pub(super) async fn new(call: &Call<R>, name: Bytes, lease: LeaseId) -> Result<Self, Status> {
        let waits = &call.edge.resources.lock_waits;
        let full = || {
            let limit = waits.limit();
            Status::busy(&format!("the limit is {limit} waiting calls for one member; use another one"))
        };
        let (queue, places) = (Queue::new(&name)?, (call.occupy()?, waits.take(1).ok_or_else(full)?));
        let lease = lease_or_new(call, lease).await?;
        Ok(Self { call: call.clone(), key: queue.key_of(lease), queue, lease, _places: places })
    }

    /// Waits until the candidate has won. Only an election has a value. The work is in a task, so that it can delete the key after
    /// the client has disconnected.
    pub(super) async fn compete(self, value: Option<Bytes>, requests: Requests) -> Result<Won, Status> {
        let (mut sender, receiver) = oneshot::channel();
        client_tasks::spawn(async move {
            let result = self.run(value, requests, &mut sender).await;
            drop(sender.send(result));
        });
        receiver.await.unwrap_or(Err(Status::STOPPED))
    }

    async fn run(
        &self,
        value: Option<Bytes>,
        requests: Requests,
        client: &mut oneshot::Sender<Result<Won, Status>>,
    ) -> Result<Won, Status> {
        let lost = if value.is_some() { "election: not leader" } else { "mutex: session is expired" };
        let (entered, revision) = self.enter(value).await?;
        drop(requests);
        let status = tokio::select! {
            biased;
            () = client.closed() => Status::STOPPED,
            status = self.call.interrupted() => status,
            result = self.wait(revision) => match result {
                Ok(None) => return Err(Status::new(Code::Unknown, lost)),
                Ok(confirmed) => {
                    return Ok(Won { key: self.key.clone(), revision, lease: self.lease, entered, confirmed });
                }
                Err(status) => status,
            },
        };
        // An overload of the client's own share must not leave the key behind.
        client_tasks::set_client(Client::STORE);
        for _ in 0..WITHDRAW_ATTEMPTS {
            if self.withdraw(revision).await.is_ok() || !client.is_closed() {
                break;
            }
        }
        Err(status)
    }

    /// Creates the key, or continues with that of an earlier call. Returns its create revision.
    async fn enter(&self, value: Option<Bytes>) -> Result<(Option<ResponseHeader>, i64), Status> {
        // After the client's deadline, the outcome is still needed to delete the key.
        let (call, key) = (self.call.detached(), &self.key);
        let write = put(key, value.clone().unwrap_or_default(), self.lease);
        let failure = vec![read(RangeRequest { key: key.clone(), ..RangeRequest::default() })];
        let Outcome { header, found, .. } =
            run(&call, TxnRequest { failure, ..if_created_at(key, 0, write.clone()) }).await?;
        let Some(existing) = found else {
            let revision = header.as_ref().ok_or(Status::UNEXPECTED_OUTPUT)?.revision;
            return Ok((header, revision));
        };
        if value.is_some_and(|value| value != existing.value) {
            run(&call, if_created_at(key, existing.create_revision, write)).await?;
        }
        Ok((header, existing.create_revision))
    }

    /// Waits until no earlier key exists. Returns `None` if the candidate's own key was deleted.
    async fn wait(&self, revision: i64) -> Result<Option<ResponseHeader>, Status> {
        loop {
            let request = if_created_at(&self.key, revision, self.queue.last_before(revision));
            let Outcome { header, succeeded, found, .. } = run(&self.call, request).await?;
            let Some(earlier) = found.map(|earlier| Bytes::copy_from_slice(&earlier.key)) else {
                return Ok(header.filter(|_| succeeded));
            };
            let mut watch = watch_after(&self.call, header, [earlier, self.key.clone()].map(KeyRange::single)).await?;
            while watch.events().await?.is_some_and(|events| events.iter().all(|event| event.item.head.exists())) {}
        }
    }

    /// Deletes the key, unless it has won.
    async fn withdraw(&self, revision: i64) -> Result<Outcome, Status> {
        let (compare, failure) = (vec![self.queue.has_none_before(revision)], vec![delete(&self.key)]);
        let request_txn = Some(TxnRequest { compare, success: Vec::new(), failure });
        let request = if_created_at(&self.key, revision, RequestOp { request_txn, ..RequestOp::default() });
        for _ in 0..BUSY_RETRIES {
            match run(&self.call.detached(), request.clone()).await {
                Err(status) if status.code == Code::ResourceExhausted => sleep(BUSY_PAUSE).await,
                result => return result,
            }
        }
        run(&self.call.detached(), request).await
    }
}
