//! JSON views of transactions: the outcome at `GET /v1/txn/{id}`, open transactions at `GET /v1/txns`, and results.
//!
//! The partitions of a transaction are not known in advance, so a lookup queries all of them. The client needs a final
//! outcome, so the lookup recovers any attempt that has been open for a second.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_api::route::Route;
use annulus_api::text;
use annulus_api::txn::{FailedCondition, OpenState, OpenTxn, TxnFate, TxnList, TxnOutcome, TxnResult, TxnState};
use annulus_core::codec::Reader;
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::txn::codec::read_dones;
use annulus_core::partition::txn::{
    Decision, Done, FailedConditions, Finished, Id, KEPT_MS, Known, MADE_UP_KEPT_MS, Name, Pointer, View,
    abandoned_after_ms,
};
use annulus_core::partition::{Consistency, Key};
use annulus_core::txn::Transaction;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{FuturesUnordered, iter};
use http::request::Parts;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{body, holds};
use crate::http::admission::caller::Caller;
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::json::to_json;
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::transactions::Finish;

/// Number of partitions that are queried concurrently.
const CONCURRENCY: usize = 32;
/// Initial and maximum backoff between lookups of an open transaction.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(320);
/// Maximum number of retries for the results of a committed transaction. They are stored only when it finishes.
const MAX_RESULT_RETRIES: u32 = 3;

/// Converts a result into its JSON form. Stored results do not include their keys.
pub(crate) fn result_json<'a>(done: &'a Done, key: Option<&'a Key>) -> TxnResult<'a> {
    let empty = TxnResult::default();
    match done {
        Done::Put(version) => TxnResult { version: Some(Some(*version)), ..empty },
        Done::Incremented { version, number } => {
            TxnResult { version: Some(Some(*version)), value: Some(Some(number.to_string().into())), ..empty }
        }
        Done::Deleted(deleted) => TxnResult { deleted: Some(*deleted), ..empty },
        Done::Got(item) => {
            let (key, key_base64) = key.map_or((None, None), |key| text::encode(key.bytes()));
            let Some(item) = item else {
                return TxnResult { key, key_base64, version: Some(None), value: Some(None), ..empty };
            };
            let (value, value_base64) = text::encode(&item.value);
            TxnResult {
                key,
                key_base64,
                version: Some(Some(item.version)),
                value: value.map(Some),
                value_base64,
                ..empty
            }
        }
    }
}

/// Names the failed conditions of a transaction whose `else` branch has run. `indexes` has their positions in `if`.
pub(super) fn failed_json<'a>(
    transaction: &'a Transaction,
    indexes: &[usize],
    failed: FailedConditions,
) -> Vec<FailedCondition<'a>> {
    let keys = transaction.conditions.iter().map(|condition| {
        let (key, key_base64) = text::encode(condition.key.bytes());
        FailedCondition { key, key_base64, ..FailedCondition::default() }
    });
    let locks = transaction.locks.iter().map(|held| {
        let (lock, lock_base64) = text::encode(held.lock.bytes());
        FailedCondition { lock, lock_base64, ..FailedCondition::default() }
    });
    let all = keys.chain(locks).zip(indexes).map(|(condition, index)| FailedCondition { index: *index, ..condition });
    // A single condition has failed, even if no partition has reported it.
    let failed = all.enumerate().filter(|(number, _)| failed.contains(*number) || indexes.len() == 1);
    let mut failed: Vec<_> = failed.map(|(_, condition)| condition).collect();
    failed.sort_by_key(|condition| condition.index);
    failed
}

/// Returns the id that the client sees.
pub(crate) fn id(name: &Name) -> &str {
    std::str::from_utf8(name.id()).expect("a name is ASCII")
}

/// The combined replies of all partitions about one transaction.
#[derive(Default)]
struct Found {
    /// Set once committed: whether the `then` branch ran.
    committed: Option<bool>,
    results: Option<Bytes>,
    aborted: bool,
    /// Open attempts without a known decision.
    open: BTreeMap<Id, (Pointer, PartitionId, u64)>,
    /// The failure reply of a partition, if any.
    failed_reply: Option<Reply>,
}

impl Found {
    fn add_reply(&mut self, from: PartitionId, reply: Reply, decided: &BTreeMap<Id, Decision>) {
        let Reply::KnownTxn(known) = reply else {
            self.failed_reply = Some(reply);
            return;
        };
        for known in known {
            match known {
                Known::Finished(Finished { decision, results, .. }) => {
                    self.note(decision);
                    self.results = results.or(self.results.take());
                }
                Known::Open(View { pointer, decision, age_ms, .. }) => {
                    match decision.or(decided.get(&pointer.id).copied()) {
                        Some(decision) => self.note(decision),
                        None => drop(self.open.insert(pointer.id.clone(), (pointer, from, age_ms))),
                    }
                }
            }
        }
    }

    fn note(&mut self, decision: Decision) {
        match decision {
            Decision::Then => self.committed = Some(true),
            Decision::Otherwise => self.committed = Some(false),
            Decision::Abort => self.aborted = true,
        }
    }
}

/// Returns the outcome of a transaction.
pub(crate) async fn get<R: Router + 'static>(
    edge: &Edge<R>,
    caller: &Caller,
    parts: &Parts,
) -> Result<Response, Problem> {
    let segment = query::segment(Route::Txn.parameter(parts.uri.path()))?;
    let name = Name::new(Bytes::copy_from_slice(segment.as_bytes())).map_err(|error| body::invalid_id(&error))?;
    let name = caller.transaction_name(name);
    let [timeout] = query::parameters(parts.uri.query(), ["timeout"])?;
    let deadline = Instant::now() + edge.timeout(timeout)?;
    let (mut decided, mut backoff, mut lookups) = (BTreeMap::new(), MIN_BACKOFF, 0);
    loop {
        let found = look_up(edge, &name, deadline, &decided).await?;
        lookups += 1;
        let is_over = Instant::now() + backoff >= deadline;
        if let Some(then) = found.committed {
            let is_enough = found.results.is_some() || name.is_made_up() || lookups > MAX_RESULT_RETRIES;
            if is_enough || is_over {
                return committed(edge, &name, then, found.results);
            }
        } else if let Some(reply) = found.failed_reply {
            return Err(failure::of_txn(&reply));
        } else if found.open.is_empty() {
            return if found.aborted {
                written(edge, &fate(&name, TxnOutcome::Aborted))
            } else {
                Err(not_found(&name))
            };
        } else if is_over {
            return written(edge, &fate(&name, TxnOutcome::Pending));
        }
        let after_ms = abandoned_after_ms(edge.transactions.write_time());
        let abandoned = found.open.into_values().filter(|(.., age_ms)| *age_ms >= after_ms);
        let recovering = abandoned.map(|(pointer, found_in, _)| async move {
            let id = pointer.id.clone();
            (id, edge.transactions.recover(pointer, found_in, time_left(deadline), Finish::BeforeResponse).await)
        });
        let ended: Vec<_> = recovering.collect::<FuturesUnordered<_>>().collect().await;
        let before = decided.len();
        decided.extend(ended.into_iter().filter_map(|(id, decision)| Some((id, decision?))));
        if decided.len() == before {
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

/// Queries all partitions for a transaction. Stops early once the commit and its results are known.
async fn look_up<R: Router>(
    edge: &Edge<R>,
    name: &Name,
    deadline: Instant,
    decided: &BTreeMap<Id, Decision>,
) -> Result<Found, Problem> {
    let read = || Operation::ReadTxn { name: name.clone(), consistency: Consistency::Linearizable };
    let mut found = Found::default();
    let mut replies = std::pin::pin!(query_all(edge, deadline, read)?);
    while let Some((from, reply)) = replies.next().await {
        found.add_reply(from, reply, decided);
        if found.committed.is_some() && found.results.is_some() {
            break;
        }
    }
    Ok(found)
}

/// Sends the same operation to all partitions.
fn query_all<R: Router>(
    edge: &Edge<R>,
    deadline: Instant,
    operation: impl Fn() -> Operation,
) -> Result<impl futures_util::Stream<Item = (PartitionId, Reply)>, Problem> {
    let partitions = edge.map()?.partitions();
    let requests = iter((0..partitions).map(PartitionId)).map(move |partition| {
        let operation = operation();
        async move {
            let reply = edge.router.submit(partition.group(), operation, time_left(deadline)).await;
            (partition, reply)
        }
    });
    Ok(requests.buffer_unordered(CONCURRENCY))
}

fn committed<R: Router>(edge: &Edge<R>, name: &Name, then: bool, results: Option<Bytes>) -> Result<Response, Problem> {
    let outputs = results.map(|results| read_dones(&mut Reader::new(results, "kept results")));
    let outputs = outputs.transpose().map_err(|_| Problem::new(Kind::Internal, "the stored results are damaged"))?;
    let results = outputs.as_ref().map(|outputs| outputs.iter().map(|done| result_json(done, None)).collect());
    let outcome = if then { TxnOutcome::Committed } else { TxnOutcome::ConditionFailed };
    written(edge, &TxnFate { committed: Some(then), results: Some(results), ..fate(name, outcome) })
}

/// Returns an outcome without results.
fn fate(name: &Name, outcome: TxnOutcome) -> TxnFate<'_> {
    let state = match outcome {
        TxnOutcome::Committed | TxnOutcome::ConditionFailed => TxnState::Committed,
        TxnOutcome::Aborted => TxnState::Aborted,
        TxnOutcome::Pending => TxnState::Pending,
    };
    TxnFate { id: id(name).into(), outcome: outcome.into(), state: state.into(), committed: None, results: None }
}

fn written<R: Router>(edge: &Edge<R>, shown: &impl Serialize) -> Result<Response, Problem> {
    Ok(content("application/json", edge.resources.memory.hold(to_json(shown))?))
}

fn not_found(name: &Name) -> Problem {
    let minutes = if name.is_made_up() { MADE_UP_KEPT_MS } else { KEPT_MS } / 60_000;
    let unrecorded = if name.is_made_up() { " it only read keys or failed a condition," } else { "" };
    let detail =
        format!("no such transaction is known: it never ran,{unrecorded} or it ended more than {minutes} minutes ago");
    Problem::new(Kind::TxnNotFound, detail)
}

/// Lists the open transactions, oldest first.
pub(crate) async fn list<R: Router>(edge: &Edge<R>, caller: &Caller, query: Option<&str>) -> Result<Response, Problem> {
    let [limit, timeout] = query::parameters(query, ["limit", "timeout"])?;
    let limit = query::limit(limit)?;
    let deadline = Instant::now() + edge.timeout(timeout)?;
    let (mut open, mut more) = (Vec::new(), false);
    let read = || Operation::ListTxns { consistency: Consistency::Linearizable };
    let mut replies = std::pin::pin!(query_all(edge, deadline, read)?);
    while let Some((from, reply)) = replies.next().await {
        let Reply::Txns(views) = reply else { return Err(failure::of_txn(&reply)) };
        let visible = views.into_iter().filter(|view| caller.sees_transaction(&view.pointer.id.name));
        open.extend(visible.map(|view| (from, view)));
        open.sort_by(|(from, view), (other_from, other)| {
            other.age_ms.cmp(&view.age_ms).then_with(|| (&view.pointer.id, from).cmp(&(&other.pointer.id, other_from)))
        });
        more |= open.len() > limit;
        open.truncate(limit);
    }
    let holds = holds::read(edge, open.iter().map(|(partition, _)| *partition), deadline).await?;
    let items = open.iter().map(|(partition, view)| {
        let (holds, blocked) =
            holds.get(&(*partition, view.pointer.id.clone())).map(|it| holds::shown(caller, it)).unzip();
        OpenTxn { holds, blocked, ..open_json(*partition, view) }
    });
    let items = items.collect();
    written(edge, &TxnList { items, more })
}

fn open_json(partition: PartitionId, view: &View) -> OpenTxn<'_> {
    let state = match view.decision {
        None => OpenState::Prepared,
        Some(Decision::Then | Decision::Otherwise) => OpenState::Committed,
        Some(Decision::Abort) => OpenState::Aborted,
    };
    OpenTxn {
        id: id(&view.pointer.id.name).into(),
        attempt: view.pointer.id.attempt,
        partition: partition.0,
        anchor: view.pointer.anchor.0,
        state: state.into(),
        age_ms: view.age_ms,
        keys: view.keys.into(),
        participants: view.participants.iter().map(|partition| partition.0).collect(),
        holds: None,
        blocked: None,
    }
}
