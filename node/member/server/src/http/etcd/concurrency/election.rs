//! The calls of an election that read or change its current leader.

use annulus_core::partition::keyspace::{Event, KeyRange};
use annulus_etcd::messages::{
    HeaderResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest, TxnRequest,
};
use annulus_etcd::{Code, Status};
use annulus_http::Response;
use bytes::Bytes;

use super::operations::{Queue, delete, if_created_at, lease_or_new, put, release, run, watch_after};
use crate::activity::watches::{Listed, Names};
use crate::http::admission::visit::Visit;
use crate::http::etcd::call::Call;
use crate::http::etcd::responses::{self, Responses};
use crate::http::etcd::watch::encoder::FREE_BYTES;
use crate::http::etcd::watch::subscription::Subscription;
use crate::router::Router;

pub(super) async fn proclaim<R: Router>(call: &Call<R>, request: ProclaimRequest) -> Result<Response, Status> {
    let LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(missing_leader)?;
    let lease = lease_or_new(call, lease).await?;
    let outcome = run(call, if_created_at(&key, rev, put(&key, request.value, lease))).await?;
    if !outcome.succeeded {
        return Err(Status::new(Code::Unknown, "election: not leader"));
    }
    call.respond(&HeaderResponse { header: outcome.header })
}

pub(super) async fn resign<R: Router>(
    call: &Call<R>,
    visit: &Visit<'_>,
    request: ResignRequest,
) -> Result<Response, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(missing_leader)?;
    let outcome = release(call, visit, &key, if_created_at(&key, rev, delete(&key))).await?;
    call.respond(&HeaderResponse { header: outcome.header })
}

pub(super) async fn leader<R: Router>(call: &Call<R>, request: LeaderRequest) -> Result<Response, Status> {
    let leader = read_leader(call, &Queue::new(&request.name)?).await?;
    if leader.kv.is_some() { call.respond(&leader) } else { Err(Status::new(Code::Unknown, "election: no leader")) }
}

/// Streams each value of the current leader, and then those of the next one.
pub(super) fn observe<R: Router>(call: Call<R>, request: &LeaderRequest) -> Result<Response, Status> {
    let queue = Queue::new(&request.name)?;
    let names = Names::Election(Bytes::copy_from_slice(&request.name));
    responses::watch(&call.clone(), |responses, listed| async move {
        listed.set_names(names);
        loop {
            listed.set_idle();
            let leader = await_leader(&call, &queue).await?;
            follow(&call, leader, &responses, &listed).await?;
        }
    })
}

async fn read_leader<R: Router>(call: &Call<R>, queue: &Queue) -> Result<LeaderResponse, Status> {
    let outcome = run(call, TxnRequest { success: vec![queue.first()], ..TxnRequest::default() }).await?;
    Ok(LeaderResponse { header: outcome.header, kv: outcome.found })
}

async fn await_leader<R: Router>(call: &Call<R>, queue: &Queue) -> Result<LeaderResponse, Status> {
    loop {
        let leader = read_leader(call, queue).await?;
        if leader.kv.is_some() {
            return Ok(leader);
        }
        // The queue is empty, so its first event is a put.
        let mut watch = watch_after(call, leader.header, [queue.range()]).await?;
        if let Some(event) = watch.events().await?.into_iter().flatten().next() {
            return Ok(response_of(&watch, event));
        }
    }
}

/// Sends the values of a leader until its key is deleted, or the history is compacted.
async fn follow<R: Router>(
    call: &Call<R>,
    leader: LeaderResponse,
    responses: &Responses,
    listed: &Listed,
) -> Result<(), Status> {
    let range = leader.kv.as_ref().map(|leader| KeyRange::single(Bytes::copy_from_slice(&leader.key)));
    let header = leader.header.clone();
    listed.set_busy();
    send(call, leader, responses).await?;
    listed.set_idle();
    let mut watch = watch_after(call, header, range).await?;
    while let Some(events) = watch.events().await? {
        listed.set_busy();
        for event in events {
            if !event.item.head.exists() {
                return Ok(());
            }
            send(call, response_of(&watch, event), responses).await?;
        }
        listed.set_idle();
    }
    Ok(())
}

async fn send<R: Router>(call: &Call<R>, value: LeaderResponse, responses: &Responses) -> Result<(), Status> {
    let mut part = call.format.streamed(&value);
    drop(value);
    if part.len() > FREE_BYTES {
        part = call.edge.resources.watches.memory.take(part.len()).ok_or(Status::TOO_MANY_REQUESTS)?.hold(part);
    }
    responses.send_part(part).await?;
    responses.ready().await;
    Ok(())
}

fn response_of<R: Router>(watch: &Subscription<R>, Event { item, .. }: Event) -> LeaderResponse {
    LeaderResponse { header: Some(watch.header(item.head.position.revision)), kv: Some(item.into()) }
}

fn missing_leader() -> Status {
    Status::new(Code::Unknown, r#""leader" field must be provided"#)
}
