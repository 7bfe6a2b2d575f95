//! `GET /v1/usage`: the keys and bytes of each next level of a prefix. It runs a [`Survey`] of the core.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::time::Duration;

use annulus_api::activity::Named;
use annulus_api::text::encode_owned;
use annulus_api::usage::{self as api, KeyspaceUsage, QuotaUsage, Usage, UsageEntry};
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_core::partition::usage::{self, Accuracy, Figure, MAX_PREFIX_BYTES, Page, Query, Report, Survey};
use annulus_core::partition::{MAX_KEY_BYTES, keyspace};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::iter;
use tokio::time::Instant;

use super::view::View;
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::json::to_json;
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};

/// Time after which a survey ends, if it has a sample by then.
const QUICK: Duration = Duration::from_millis(700);
/// Numbers of partitions that are read at the same time, in the two steps of a survey.
const FIRST_CONCURRENCY: usize = 16;
const SAMPLE_CONCURRENCY: usize = 3;

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let [prefix, delimiter, limit, exact, timeout] =
        query::parameters(query, ["prefix", "delimiter", "limit", "exact", "timeout"])?;
    let prefix = Bytes::from(query::bytes("prefix", prefix.unwrap_or_default())?);
    if prefix.len() > MAX_KEY_BYTES {
        return Err(query::invalid("prefix", format_args!("a key has at most {MAX_KEY_BYTES} bytes")));
    }
    let [delimiter] = query::bytes("delimiter", delimiter.unwrap_or("/"))?[..] else {
        return Err(query::invalid("delimiter", "it must be one byte, such as `/` or `:`"));
    };
    let (limit, is_exact) = (query::limit(limit)?, query::flag("exact", exact)?);
    let (started, deadline) = (Instant::now(), Instant::now() + edge.timeout(timeout)?);
    let within = match view.parts_of(&prefix) {
        Err(_) if prefix.is_empty() && view.own_keyspace.is_some() => Vec::new(),
        parts => check_parts(parts?)?,
    };
    edge.check_level(INSIGHT_LEVEL, "`usage`").await?;
    let turns = if view.sees_all { &edge.resources.insight.admin_surveys } else { &edge.resources.insight.surveys };
    let (map, turn) = (edge.map()?, turns.take(deadline).await?);
    let keyspaces = if prefix.is_empty() { keyspaces(edge, &map, view, limit, deadline).await } else { Vec::new() };
    let survey = RefCell::new(Survey::new(&prefix, within, delimiter, map.partitions()));
    read_first_pages(edge, &map, &survey, deadline).await?;
    let until = if is_exact { deadline } else { started + QUICK };
    read_samples(edge, &map, &survey, until, deadline).await;
    let survey = survey.into_inner();
    let report = tokio::task::spawn_blocking(move || (survey.report(limit), turn).0).await;
    let Report { total, entries, rest } = report.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?;
    let entry = |(name, figure): (Option<Bytes>, _)| UsageEntry {
        name: Named::new(name.as_ref().unwrap_or(&prefix)),
        amount: amount(figure),
    };
    let (entries, quotas) = (entries.into_iter().map(entry).collect(), quotas(edge, view, &prefix));
    let (prefix, prefix_base64) = encode_owned(&prefix);
    let usage =
        Usage { prefix, prefix_base64, total: amount(total), entries, rest: rest.map(amount), keyspaces, quotas };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&usage))?))
}

/// Checks that the readable parts of a prefix fit into one request.
pub(super) fn check_parts(parts: Vec<Bytes>) -> Result<Vec<Bytes>, Problem> {
    if parts.iter().map(Bytes::len).sum::<usize>() <= MAX_PREFIX_BYTES {
        return Ok(parts);
    }
    let fault = format_args!(
        "the parts of it that the subject may read have over {MAX_PREFIX_BYTES} bytes; use a longer prefix"
    );
    Err(query::invalid("prefix", fault))
}

/// Fails only if no partition responds.
async fn read_first_pages<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    survey: &RefCell<Survey>,
    deadline: Instant,
) -> Result<(), Problem> {
    let query = &survey.borrow().first_query();
    let read = |partition| async move { (partition, page(edge, map, partition, query.clone(), deadline).await) };
    let mut pages = std::pin::pin!(iter(0..map.partitions() as usize).map(read).buffer_unordered(FIRST_CONCURRENCY));
    let (mut has_page, mut failed) = (false, None);
    while let Some((partition, page)) = pages.next().await {
        has_page |= page.is_ok();
        page.map_or_else(|problem| failed = Some(problem), |page| survey.borrow_mut().add_first(partition, page));
    }
    failed.filter(|_| !has_page).map_or(Ok(()), Err)
}

async fn read_samples<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    survey: &RefCell<Survey>,
    until: Instant,
    deadline: Instant,
) {
    let next_query = |partition| {
        let (survey, now) = (survey.borrow(), Instant::now());
        survey.next_query(partition).filter(|_| now < if survey.has_sample() { until } else { deadline })
    };
    let read = |partition| async move {
        while let Some(query) = next_query(partition)
            && let Ok(page) = page(edge, map, partition, query, deadline).await
        {
            survey.borrow_mut().add_next(partition, page);
        }
    };
    let incomplete = survey.borrow().incomplete();
    iter(incomplete).for_each_concurrent(SAMPLE_CONCURRENCY, read).await;
}

async fn page<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    partition: usize,
    query: Query,
    deadline: Instant,
) -> Result<Page, Problem> {
    let partition = PartitionId(u32::try_from(partition).expect("it is below the number of partitions"));
    match submit(edge, map, partition, Operation::Usage(usage::Request::Measure(query)), deadline).await {
        Reply::Usage(usage::Response::Page(page)) => Ok(page),
        reply => Err(failure::of_key(&reply)),
    }
}

/// Sends a read, unless its partition has no leader. One such partition must not delay the result of all others.
pub(super) async fn submit<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    partition: PartitionId,
    operation: Operation,
    deadline: Instant,
) -> Reply {
    if edge.router.leadership(map, partition.group()) == Leadership::Leaderless {
        return Reply::Refused(Refusal::NotLeader { leader: None });
    }
    edge.router.submit(partition.group(), operation, time_left(deadline)).await
}

async fn keyspaces<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    view: &View<'_>,
    limit: usize,
    deadline: Instant,
) -> Vec<KeyspaceUsage> {
    let list =
        |partition| submit(edge, map, PartitionId(partition), Operation::Keyspace(keyspace::Request::List), deadline);
    let mut replies = std::pin::pin!(iter(0..map.partitions()).map(list).buffer_unordered(4 * FIRST_CONCURRENCY));
    let mut all = Vec::new();
    while let Some(reply) = replies.next().await {
        let Reply::Keyspace(keyspace::Response { result: Ok(keyspace::Output::List(found)), .. }) = reply else {
            continue;
        };
        all.extend(found.iter().filter(|status| view.sees_keyspace(status.name.bytes())).map(|status| KeyspaceUsage {
            name: status.name.to_string(),
            keys: status.keys,
            bytes: status.bytes,
            history_bytes: status.history_bytes,
            max_bytes: status.settings.quota_bytes,
        }));
        all.sort_by_key(|keyspace| Reverse(keyspace.bytes + keyspace.history_bytes));
        all.truncate(limit);
    }
    all
}

fn quotas<R>(edge: &Edge<R>, view: &View<'_>, prefix: &[u8]) -> Vec<QuotaUsage> {
    let is_related = |own: &[u8]| (own.starts_with(prefix) || prefix.starts_with(own)) && view.sees_key(None, own);
    let (related, ledger) = (
        view.policy.limits.quotas().iter().filter(|quota| is_related(quota.keys.as_bytes())),
        edge.resources.limiter.ledger(),
    );
    let described = related.map(|quota| {
        let (keys, bytes) = ledger.used(&quota.keys).map(|used| (used.keys, used.bytes)).unzip();
        QuotaUsage { prefix: quota.keys.clone(), keys, bytes, max_keys: quota.max_keys, max_bytes: quota.max_bytes }
    });
    described.collect()
}

fn amount(Figure { amount, accuracy }: Figure) -> api::Amount {
    let accuracy = match accuracy {
        Accuracy::Exact => api::Accuracy::Exact,
        Accuracy::Estimate => api::Accuracy::Estimate,
        Accuracy::AtLeast => api::Accuracy::AtLeast,
    };
    api::Amount { keys: amount.keys, bytes: amount.bytes, accuracy: accuracy.name().to_owned() }
}
