//! The Lease service. An unknown lease is an error only for a revoke.

use annulus_core::partition::Consistency::Linearizable;
use annulus_core::partition::keyspace::{Command, Failure, Header, KeyRange, LeaseId, Output, Read, Request};
use annulus_etcd::Status;
use annulus_etcd::messages::{
    HeaderResponse, Lease, LeaseGrantRequest, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
};
use annulus_http::Response;
use bytes::Bytes;
use futures_util::future::{join_all, poll_immediate};
use rand::Rng;

use super::activity::may_have_written;
use super::call::Call;
use super::requests::Requests;
use super::responses;
use crate::activity::leases::Use;
use crate::http::admission::revocation;
use crate::http::admission::visit::Visit;
use crate::router::Router;

/// Limits of a TTL in seconds, as in etcd with its default timeouts. A shorter TTL is raised.
pub(super) const MIN_TTL_S: i64 = 2;
const MAX_TTL_S: i64 = 9_000_000_000;
/// Maximum number of renewals in one log entry. Their responses are small enough to need no reservation.
const MAX_RENEWALS: usize = 256;

pub(super) async fn grant<R: Router>(call: &Call<R>, request: LeaseGrantRequest) -> Result<Response, Status> {
    let ttl = request.ttl.max(MIN_TTL_S);
    if ttl > MAX_TTL_S {
        return Err(Status::TTL_TOO_LARGE);
    }
    let id = if request.id == 0 { random_id() } else { request.id };
    let header = create(call, id, ttl.cast_unsigned() * 1000).await?;
    call.respond(&LeaseResponse { header: call.header(&header), id, ttl, ..LeaseResponse::default() })
}

/// Grants a lease, and records its client.
pub(super) async fn create<R: Router>(call: &Call<R>, lease: LeaseId, ttl_ms: u64) -> Result<Header, Status> {
    let (header, _) = call.write(Command::Grant { lease, ttl_ms }).await?;
    call.note_leases(&header, [(lease, Use::Grant { ttl_ms })]);
    Ok(header)
}

/// Returns a positive id for a new lease.
pub(super) fn random_id() -> i64 {
    (rand::rng().next_u64() >> 1).max(1).cast_signed()
}

pub(super) async fn revoke<R: Router>(call: &Call<R>, visit: &Visit<'_>, lease: Lease) -> Result<Response, Status> {
    let read = async |read| call.submit(Request::Read(call.name.clone(), read, Linearizable)).await;
    let audited = revocation::audit(visit, lease.id, read).await?;
    let result = call.write(Command::Revoke(lease.id)).await;
    match &result {
        Err(status) if *status != Status::LEASE_NOT_FOUND && may_have_written(status) => drop(audited),
        result => audited.applied(|_| result.is_ok()),
    }
    let (header, _) = result?;
    call.note_leases(&header, [(lease.id, Use::Revoke)]);
    call.respond(&HeaderResponse { header: call.header(&header) })
}

pub(super) async fn keep_alive<R: Router>(call: Call<R>, mut requests: Requests) -> Result<Response, Status> {
    // A stream would end an HTTP/1 connection, and an error would have no HTTP status.
    if !requests.is_open() {
        let mut body = Vec::new();
        while let Some(Renewed { encoded, result }) = renew(&call, &mut requests).await? {
            result?;
            body.extend(encoded);
        }
        return call.respond_encoded(body.into());
    }
    responses::stream(&call.clone(), |responses| async move {
        while let Some(Renewed { encoded, result }) = renew(&call, &mut requests).await? {
            if !encoded.is_empty() {
                responses.send_part(encoded.into()).await?;
            }
            result?;
        }
        Ok(())
    })
}

/// The responses for some renewals, and the error that follows them.
struct Renewed {
    encoded: Vec<u8>,
    result: Result<(), Status>,
}

/// Renews the leases of all requests that have arrived.
async fn renew<R: Router>(call: &Call<R>, requests: &mut Requests) -> Result<Option<Renewed>, Status> {
    let Some(Lease { id }) = requests.next().await? else { return Ok(None) };
    let mut ids = vec![id];
    while ids.len() < MAX_RENEWALS
        && let Some(Some(Lease { id })) = poll_immediate(requests.next()).await.transpose()?
    {
        ids.push(id);
    }
    call.check_access()?;
    match renew_together(call, &ids).await {
        // A lease with the key of another subject must not end the other leases of the stream.
        Err(status) if status == Status::PERMISSION_DENIED && ids.len() > 1 => {
            let each = join_all(ids.chunks(1).map(|id| renew_together(call, id))).await;
            Ok(Some(Renewed { encoded: each.into_iter().flatten().flatten().collect(), result: Err(status) }))
        }
        encoded => Ok(Some(Renewed { encoded: encoded?, result: Ok(()) })),
    }
}

/// Renews leases with one log entry, and returns the encoded responses.
async fn renew_together<R: Router>(call: &Call<R>, ids: &[i64]) -> Result<Vec<u8>, Status> {
    let (header, Output::KeptAlive(ttls_ms)) = call.write(Command::KeepAlive(ids.to_vec())).await? else {
        return Err(Status::UNEXPECTED_OUTPUT);
    };
    let renewed = ids.iter().zip(&ttls_ms).filter(|(_, ttl_ms)| **ttl_ms > 0);
    call.note_leases(&header, renewed.map(|(&id, &ttl_ms)| (id, Use::Renewal { ttl_ms })));
    let mut response = LeaseResponse { header: call.header(&header), ..LeaseResponse::default() };
    let mut encoded = Vec::new();
    for (&id, ttl_ms) in ids.iter().zip(ttls_ms) {
        (response.id, response.ttl) = (id, seconds(ttl_ms));
        encoded.extend_from_slice(&call.format.streamed(&response));
    }
    Ok(encoded)
}

pub(super) async fn time_to_live<R: Router>(call: &Call<R>, requests: &mut Requests) -> Result<Response, Status> {
    let LeaseTimeToLiveRequest { id, keys } = requests.only().await?;
    let (mut keys_from, mut all) = (keys.then(Bytes::new), Vec::new());
    loop {
        let read = Read::Lease { lease: id, keys_from };
        let response = call.submit(Request::Read(call.name.clone(), read, Linearizable)).await?;
        let header = call.header(&response.header);
        if response.result == Err(Failure::LeaseNotFound) {
            return call.respond(&LeaseResponse { header, id, ttl: -1, ..LeaseResponse::default() });
        }
        let Output::Lease { ttl_ms, remaining_ms, keys, next } = response.result? else {
            return Err(Status::UNEXPECTED_OUTPUT);
        };
        keys.iter().try_for_each(|key| call.check_read(&KeyRange::single(key.clone())))?;
        requests.reserve(keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum())?;
        all.extend(keys);
        if next.is_none() {
            let (ttl, granted_ttl) = (seconds(remaining_ms), seconds(ttl_ms));
            return call.respond(&LeaseResponse { header, id, ttl, granted_ttl, keys: all });
        }
        keys_from = next;
    }
}

pub(super) async fn list<R: Router>(call: &Call<R>, requests: &mut Requests) -> Result<Response, Status> {
    let (mut rest, mut response) = (Some(0), LeaseLeasesResponse::default());
    while let Some(from) = rest {
        let (header, Output::Leases { leases, next }) = call.read(Read::Leases { from }, Linearizable).await? else {
            return Err(Status::UNEXPECTED_OUTPUT);
        };
        // As JSON, an id has up to four times its size.
        requests.reserve(4 * size_of_val(&leases[..]))?;
        response.leases.extend(leases.into_iter().map(|id| Lease { id }));
        (response.header, rest) = (call.header(&header), next);
    }
    call.respond(&response)
}

fn seconds(ms: u64) -> i64 {
    (ms / 1000).cast_signed()
}
