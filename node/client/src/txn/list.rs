//! Looks up the outcome of a transaction, and lists open transactions.

use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_api::txn::{OpenTxn, TxnFate, TxnList, TxnState};
use annulus_types::txn::Name;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;

use super::done::{Outcome, read_all};
use super::sending::{ATTEMPT_DIVISOR, timed};
use crate::call::Call;
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Result, invalid, unexpected_read};
use crate::rejection::read_refusal;
use crate::request::path_of;
use crate::response_memory::ResponseMemory;
use crate::transport::{MAX_RESPONSE_BYTES, Message};
use crate::verdict::Safety;

/// The recorded outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// The transaction has completed. This is final.
    Committed {
        /// True if all conditions held and the `then` branch ran. False if the `else` branch ran.
        then: bool,
        /// The results of the operations, if the store kept them.
        results: Option<Vec<Outcome>>,
    },
    /// Nothing was changed. This is final unless another attempt is still in flight.
    Aborted,
    /// The outcome was not resolved in time. Retry the lookup.
    Pending,
}

/// A transaction that is open in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Open {
    pub id: String,
    /// The coordinator's attempt number, starting at 0.
    pub attempt: u32,
    pub partition: u32,
    /// The partition that records the decision.
    pub anchor: u32,
    /// `prepared`: the keys are held until this partition receives the decision. `committed`: other partitions have not
    /// received it yet.
    pub state: String,
    /// Time since the transaction was prepared or decided.
    pub age_ms: u64,
    /// Number of keys and locks held in this partition.
    pub keys: u64,
    /// All partitions of the transaction. Empty except on the anchor.
    pub participants: Vec<u32>,
}

impl Open {
    fn from_body(body: OpenTxn<'_>) -> Self {
        let OpenTxn { id, attempt, partition, anchor, state, age_ms, keys, participants, .. } = body;
        Self { id: id.into(), attempt, partition, anchor, state: state.into(), age_ms, keys, participants }
    }
}

/// A list of open transactions, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct Opens {
    /// One entry per transaction and partition.
    pub items: Vec<Open>,
    /// Whether there are more.
    #[serde(default)]
    pub more: bool,
}

impl Fate {
    fn read(body: &[u8]) -> std::result::Result<Self, String> {
        let fate: TxnFate<'_> =
            serde_json::from_slice(body).map_err(|error| format!("invalid transaction status: {error}"))?;
        match (TxnState::parse(&fate.state), fate.committed) {
            (Some(TxnState::Committed), Some(then)) => {
                Ok(Self::Committed { then, results: fate.results.flatten().map(read_all).transpose()? })
            }
            (Some(TxnState::Aborted), _) => Ok(Self::Aborted),
            (Some(TxnState::Pending), _) => Ok(Self::Pending),
            _ => Err(format!("unknown transaction state `{}`", fate.state)),
        }
    }
}

impl Client {
    /// Looks up the outcome of a transaction.
    ///
    /// Returns `None` if the store has no record of it: it has not run, or it is older than ten minutes (two minutes if
    /// its id starts with `~`). `None` and "aborted" can still change while an attempt is in flight, which lasts up to
    /// the transaction's timeout plus two seconds.
    pub async fn txn_fate(&self, id: &str) -> Result<Option<Fate>> {
        fate(self, id).await
    }

    /// Lists open transactions, oldest first. `limit` is 1 to 1000, or `None` for the store's default.
    pub async fn txns(&self, limit: Option<u32>) -> Result<Opens> {
        open(self, limit).await
    }
}

async fn fate(client: &Client, id: &str) -> Result<Option<Fate>> {
    Name::new(Bytes::copy_from_slice(id.as_bytes()))
        .map_err(|error| invalid("transaction id", id, &error.to_string()))?;
    let path = path_of(Route::Txn.path_with(id))?;
    let time = client.deadline();
    let call = Call {
        target: Target::AnyMember,
        message: get(path.clone()),
        // The lookup resolves an open transaction, which can take as long as running one.
        complete: Some(&|message, left| message.path = timed(path.path(), left)),
        safety: Safety::Read,
        earlier_store: None,
        time,
        attempt_timeout: Some(time / ATTEMPT_DIVISOR),
        max_attempts: client.max_attempts(),
        response_memory: ResponseMemory::uncounted(MAX_RESPONSE_BYTES),
    };
    let reply = client.call(call).await?;
    match reply.status {
        StatusCode::OK => Fate::read(&reply.body).map(Some).map_err(|reason| unexpected_read(&reason)),
        StatusCode::NOT_FOUND if reply.problem().is(Kind::TxnNotFound) => Ok(None),
        StatusCode::NOT_FOUND => Err(unexpected_read("status 404 with an unexpected problem type")),
        _ => Err(read_refusal(&reply)),
    }
}

async fn open(client: &Client, limit: Option<u32>) -> Result<Opens> {
    let query = limit.map(|limit| format!("?limit={limit}")).unwrap_or_default();
    let message = get(path_of(format!("{}{query}", Route::Txns.path()))?);
    let reply = client.run(Target::AnyMember, message, Safety::Read, None).await?;
    match reply.status {
        StatusCode::OK => serde_json::from_slice(&reply.body)
            .map(|TxnList { items, more }| Opens { items: items.into_iter().map(Open::from_body).collect(), more })
            .map_err(|error| unexpected_read(&format!("not a list of transactions: {error}"))),
        _ => Err(read_refusal(&reply)),
    }
}

fn get(path: http::uri::PathAndQuery) -> Message {
    Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() }
}
