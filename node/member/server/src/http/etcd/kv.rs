//! The KV service. Range, Put and DeleteRange are transactions with one operation.

use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{Command, Failure, Outcome, Output, Request};
use annulus_etcd::messages::{CompactionRequest, HeaderResponse, ResponseHeader, TxnRequest, TxnResponse};
use annulus_etcd::{Format, Method, Plan, Results, Shape, Status};
use annulus_http::{Exchange, Response};

use super::activity::{Running, count_results};
use super::call::Call;
use super::reader::{Reader, wait_for_permit};
use super::requests::Requests;
use crate::http::admission::visit::Visit;
use crate::router::Router;

/// A response with items up to this size is read completely before it is sent. Then a failure can still be reported as an error.
const WHOLE_BYTES: usize = 64 * 1024;

/// Serves Range, Put, DeleteRange and Txn.
pub(super) async fn handle<R: Router>(
    call: &Call<R>,
    visit: &Visit<'_>,
    method: Method,
    requests: &mut Requests,
    exchange: &Exchange<'_>,
) -> Result<Response, Status> {
    let Plan { txn, shape, consistency, memory_bytes } = match method {
        Method::Range => requests.convert(call, |request, _| Plan::range(request)).await,
        Method::Put => requests.convert(call, |request, _| Plan::put(request)).await,
        Method::DeleteRange => requests.convert(call, |request, _| Plan::delete(request)).await,
        _ => requests.convert(call, Plan::txn_within).await,
    }?;
    requests.reserve(memory_bytes)?;
    let is_write = txn.writes();
    let permit = if !is_write && txn.single_keys().is_none() { wait_for_permit(call, false).await? } else { None };
    let running = Running::start(visit, &txn);
    let response = call.submit(Request::txn(call.name.clone(), txn, consistency)).await;
    running.finish(response.as_ref().map(|response| &response.result));
    let response = response?;
    let (header, outcome) = (call.header(&response.header), outcome(&shape, response.result)?);
    if shape.is_only_header() {
        return call.respond(&HeaderResponse { header });
    }
    let (results, mut reader) = results(call, consistency, shape, outcome)?;
    count_results(visit, &results);
    if results.is_complete() {
        return Ok(reader.respond(results.into_bytes(call.format, header)));
    }
    exchange.end_turn();
    reader.set_meter(visit.meter(&call.edge.resources));
    reader.permit = if is_write || permit.is_some() { permit } else { wait_for_permit(call, true).await? };
    Box::pin(respond_with_pages(results, reader, call.format, header)).await.map_err(|status| late(is_write, status))
}

/// Runs a transaction whose response fits into memory.
pub(super) async fn txn<R: Router>(call: &Call<R>, request: TxnRequest) -> Result<TxnResponse, Status> {
    let Plan { txn, shape, consistency, .. } = Plan::txn(request)?;
    let is_write = txn.writes();
    let response = call.submit(Request::txn(call.name.clone(), txn, consistency)).await?;
    let outcome = outcome(&shape, response.result)?;
    let (mut results, mut reader) = results(call, consistency, shape, outcome)?;
    Box::pin(results.measure(&mut reader)).await.map_err(|status| late(is_write, status))?;
    Box::pin(results.load(&mut reader)).await.map_err(|status| late(is_write, status))?;
    results.into_message(call.header(&response.header)).response_txn.ok_or(Status::UNEXPECTED_OUTPUT)
}

pub(super) async fn compact<R: Router>(call: &Call<R>, request: CompactionRequest) -> Result<Response, Status> {
    let revision = u64::try_from(request.revision).map_err(|_| Status::COMPACTED)?;
    let (header, _) = call.write(Command::Compact(revision)).await?;
    call.respond(&HeaderResponse { header: call.header(&header) })
}

fn outcome(shape: &Shape, result: Result<Output, Failure>) -> Result<Outcome, Status> {
    match result {
        Ok(Output::Txn(outcome)) => Ok(outcome),
        Ok(_) => Err(Status::UNEXPECTED_OUTPUT),
        Err(Failure::KeyAndLeaseNotFound) if shape.is_put() => Err(Status::LEASE_NOT_FOUND),
        Err(failure) => Err(failure.into()),
    }
}

/// Reserves the memory for an outcome. Without room, its pages are dropped, and read again when there is some.
fn results<R: Router>(
    call: &Call<R>,
    consistency: Consistency,
    shape: Shape,
    mut outcome: Outcome,
) -> Result<(Results, Reader<R>), Status> {
    let mut reader = Reader::new(call, consistency);
    let will_read = outcome.results.iter().flat_map(|result| &result.page).any(|page| page.next.is_some());
    if !reader.try_reserve(Results::memory_bytes(&outcome), will_read) {
        outcome.results.iter_mut().for_each(|result| result.page = None);
    }
    Ok((Results::new(shape, outcome)?, reader))
}

async fn respond_with_pages<R: Router>(
    mut results: Results,
    mut reader: Reader<R>,
    format: Format,
    header: Option<ResponseHeader>,
) -> Result<Response, Status> {
    if results.measure(&mut reader).await? > WHOLE_BYTES {
        return Ok(reader.stream(results.into_parts(format, header)?));
    }
    results.load(&mut reader).await?;
    Ok(reader.respond(results.into_bytes(format, header)))
}

/// Converts an error that occurs after the transaction has run.
fn late(is_write: bool, status: Status) -> Status {
    if is_write { status.after_write() } else { status }
}
