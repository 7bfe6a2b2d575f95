//! `POST /v1/txn`: atomic transactions over several keys. See docs/transactions.md#commit-protocol.
//!
//! ```text
//! POST ─▶ parse ─▶ fence ─┬─ only reads, no `id` ─▶ snapshot ─┬─ stable ──────▶ 200
//!                         │                                   └─ changing ─┐
//!                         └─▶ Transactions::run ◀──────────────────────────┘
//!                                  ├─ committed ──▶ 200, whatever else happens from here
//!                                  ├─ failed ─────▶ 4xx, 5xx: nothing was changed
//!                                  └─ unknown ────▶ 504 with its id
//! ```
//!
//! A transaction continues after its client disconnects. The handler never submits it twice. A client retries with the
//! same `id`.

mod activity;
mod body;
mod holds;
pub(super) mod view;

use std::time::{Duration, SystemTime};

use annulus_api::header::FENCE;
use annulus_api::txn::{FailedCondition, TxnDone};
use annulus_core::lane::{Reply, UnknownCause};
use annulus_core::map::Map;
use annulus_core::partition::txn::{Action, Done, MAX_BODY_BYTES, MAX_BYTES, MAX_OPEN, MAX_READ_BYTES, Name};
use annulus_core::partition::{Fence, Item, Key};
use annulus_core::txn::{Answer, Failure, Seen, Snapshot, Transaction};
use annulus_http::response::content;
use annulus_http::{Exchange, Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use http::request::Parts;
use tokio::time::Instant;

use super::admission::quota;
use super::admission::visit::Visit;
use super::locks::fence::{self, Claim};
use super::protocol::deadline::time_left;
use super::protocol::headers::Headers;
use super::protocol::json::to_json;
use super::protocol::{failure, query};
use super::state::edge::Edge;
use crate::router::Router;

/// Runs the transaction in the body.
pub(super) async fn post<R: Router + 'static>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
    exchange: &Exchange<'_>,
) -> Result<Response, Problem> {
    let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
    let timeout = edge.timeout(timeout)?;
    headers.check_for_transaction()?;
    let caller = visit.caller();
    let claim = Claim::of(caller, headers)?;
    let map = edge.map()?;
    // The reservation is held until the response, because keys and values stay in memory until then.
    let (body, mut reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    exchange.take_turn().await;
    let deadline = Instant::now() + timeout;
    let (mut transaction, indexes) = body::read(&body, edge.resources.limits.max_value_bytes)?;
    drop(body);
    caller.check_transaction(&transaction)?;
    activity::count(visit, &transaction);
    transaction.name = caller.transaction_name(transaction.name);
    // The JSON can be several times as large as its content.
    reservation.shrink_to(MAX_BYTES);
    if transaction.then.iter().chain(&transaction.otherwise).any(|action| matches!(action, Action::Update { .. })) {
        edge.check_level(2, "`ttl` of a `put`").await?;
    }
    if transaction.then.iter().chain(&transaction.otherwise).any(|action| matches!(action, Action::Increment { .. })) {
        edge.check_level(3, "`increment`").await?;
    }
    transaction.fence = fence_of(edge, &transaction, claim, deadline).await?;
    if let Some(keys) = Snapshot::keys_of(&transaction)
        && let Some(response) = snapshot(edge, visit, &map, &transaction, keys, deadline).await?
    {
        return Ok(response);
    }
    run(edge, visit, &map, transaction, &indexes, deadline).await
}

/// Returns the fence for the writes of the transaction.
async fn fence_of<R: Router>(
    edge: &Edge<R>,
    transaction: &Transaction,
    claim: Option<Claim>,
    deadline: Instant,
) -> Result<Option<Fence>, Problem> {
    let writes = transaction.then.iter().chain(&transaction.otherwise).any(Action::is_write);
    if claim.is_some() && !writes {
        let detail = "the transaction writes nothing, so `Annulus-Fence` would fence nothing; name the lock in `if`";
        return Err(Problem::new(Kind::InvalidHeader, detail).with("header", FENCE.as_str()));
    }
    fence::of_write(edge, claim, !transaction.name.is_made_up(), deadline).await
}

/// Reads the keys at one point in time. Returns `None` if that is not possible without holds.
async fn snapshot<R: Router + 'static>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    map: &Map,
    transaction: &Transaction,
    keys: Vec<Key>,
    deadline: Instant,
) -> Result<Option<Response>, Problem> {
    match edge.transactions.snapshot(map, keys, time_left(deadline)).await {
        Seen::Items(items) => {
            // Apply the same limit as for a transaction. The snapshot does not check the total.
            let bytes = |item: &Option<Item>| item.as_ref().map_or(0, |item| item.value.len());
            if items.iter().map(bytes).sum::<usize>() > MAX_READ_BYTES {
                return Err(reads_too_much());
            }
            let outputs: Vec<_> = items.into_iter().map(Done::Got).collect();
            activity::count_results(visit, &transaction.then, &outputs);
            let written = write(transaction, true, Some(&outputs), Vec::new());
            Ok(Some(content("application/json", edge.resources.memory.hold(written)?)))
        }
        Seen::Changing => Ok(None),
        Seen::ReadsTooMuch => Err(reads_too_much()),
        Seen::Refused(refusal) => Err(failure::of_txn(&Reply::Refused(refusal))),
    }
}

async fn run<R: Router + 'static>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    map: &Map,
    mut transaction: Transaction,
    indexes: &[usize],
    deadline: Instant,
) -> Result<Response, Problem> {
    let rejection = quota::admit_transaction(edge, visit, &mut transaction, deadline).await?;
    // The priority only orders conflicting transactions roughly by age, so a wrong clock does no harm.
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    let priority = u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX);
    let audited = activity::audit(visit, &transaction);
    let outcome = edge.transactions.run(map, transaction.clone(), priority, time_left(deadline)).await;
    activity::finish(visit, audited, &transaction, &outcome);
    if let (Some(rejection), Answer::Failed(Failure::StaleFence { .. })) = (rejection, &outcome.answer) {
        return Err(rejection.report(visit));
    }
    match outcome.answer {
        Answer::Committed { then, results, failed } => {
            let failed = if then { Vec::new() } else { view::failed_json(&transaction, indexes, failed) };
            let written = write(&transaction, then, results.as_deref(), failed);
            // The transaction is committed, so the response is sent even if its memory can't be reserved.
            let held = edge.resources.memory.hold(written.clone()).unwrap_or(written);
            Ok(content("application/json", held))
        }
        Answer::Failed(failure) => Err(failed(failure, transaction.fence.as_ref())),
        Answer::Unknown(cause) => Err(unknown(&transaction.name, cause)),
    }
}

fn write(
    transaction: &Transaction,
    then: bool,
    results: Option<&[Done]>,
    failed_conditions: Vec<FailedCondition<'_>>,
) -> Bytes {
    let actions = if then { &transaction.then } else { &transaction.otherwise };
    let results = results.filter(|outputs| outputs.len() == actions.len());
    let results = results.map(|outputs| {
        let keyed = outputs.iter().zip(actions);
        keyed.map(|(done, action)| view::result_json(done, Some(action.key()))).collect()
    });
    to_json(&TxnDone { id: view::id(&transaction.name).into(), committed: then, results, failed_conditions })
}

/// Returns the problem for a transaction that failed without changing anything.
fn failed(failure: Failure, fence: Option<&Fence>) -> Problem {
    match failure {
        Failure::NameConflict => {
            Problem::new(Kind::IdempotencyConflict, "another transaction has used this `id`; nothing was changed")
        }
        Failure::StaleFence { newest } => match fence {
            Some(fence) => fence::refused(fence, newest),
            None => Problem::new(Kind::Internal, "a partition rejected a fence, but the transaction has none"),
        },
        Failure::TooManyFences => fence::too_many(),
        Failure::TooManyOpen => {
            let detail = format!(
                "{MAX_OPEN} transactions are open already in a partition of the transaction's keys; nothing was changed"
            );
            Problem::temporary(Kind::Overloaded, detail).with("limit", MAX_OPEN)
        }
        Failure::ReadsTooMuch => reads_too_much(),
        Failure::NotANumber => Problem::new(
            Kind::NotANumber,
            "the value to increment is not a whole number of 64 bits, or the result does not fit; nothing was changed",
        ),
        Failure::Conflict => Problem::temporary(
            Kind::TxnConflict,
            "the transaction timed out because of conflicts with other transactions, or because partitions did \
             not respond; nothing was changed",
        ),
        Failure::Refused(refusal) => failure::of_txn(&Reply::Refused(refusal)),
    }
}

fn reads_too_much() -> Problem {
    let detail =
        format!("the transaction reads more than {MAX_READ_BYTES} bytes; read less at once; nothing was changed");
    Problem::new(Kind::TxnReadsTooMuch, detail).with("limit", MAX_READ_BYTES)
}

fn unknown(name: &Name, cause: UnknownCause) -> Problem {
    let id = view::id(name);
    let again = if name.is_made_up() { "" } else { ", and so does the same request with the same `id`" };
    let detail =
        format!("{cause}, so the transaction may be committed or not; `GET /v1/txn/{id}` returns the outcome{again}");
    Problem::new(Kind::OutcomeUnknown, detail).because(cause.name()).with("id", id)
}
