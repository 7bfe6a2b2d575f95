//! `GET /v1/usage`: the keys and bytes of each next level of a prefix. It runs a [`Survey`] or a [`KeyspaceSurvey`] of the core.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::time::Duration;

use annulus_api::activity::Named;
use annulus_api::text::encode_owned;
use annulus_api::usage::{self as api, KeyspaceUsage, LargeKey, QuotaUsage, Usage, UsageEntry};
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::map::level::{INSIGHT_LEVEL, SIZES_LEVEL};
use annulus_core::partition::usage::{
    self, Accuracy, Amount, Figure, KeyspaceSurvey, Largest, MAX_PREFIX_BYTES, Page, Query, Report, Survey,
};
use annulus_core::partition::{MAX_KEY_BYTES, keyspace};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::iter;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::keyspace_heads::Heads;
use super::view::View;
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::json::to_json;
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};

/// Time after which a survey ends, if it has a sample by then.
const QUICK: Duration = Duration::from_millis(700);
/// Time after which the survey of a keyspace ends. It is longer, because a keyspace has no samples.
const KEYSPACE_TIME: Duration = Duration::from_secs(3);
/// Numbers of partitions that are read at the same time, in the two steps of a survey.
const FIRST_CONCURRENCY: usize = 16;
const SAMPLE_CONCURRENCY: usize = 3;

/// The parameters of a request.
struct Parameters {
    prefix: Bytes,
    delimiter: u8,
    limit: usize,
    is_exact: bool,
    started: Instant,
    deadline: Instant,
}

/// The state of a survey of all partitions.
struct Counting {
    survey: Survey,
    largest: Largest,
}

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let [prefix, keyspace, delimiter, limit, exact, timeout] =
        query::parameters(query, ["prefix", "keyspace", "delimiter", "limit", "exact", "timeout"])?;
    let prefix = query::name("prefix", prefix.unwrap_or_default(), MAX_KEY_BYTES)?;
    let [delimiter] = query::bytes("delimiter", delimiter.unwrap_or("/"))?[..] else {
        return Err(query::invalid("delimiter", "it must be one byte, such as `/` or `:`"));
    };
    let (limit, is_exact) = (query::limit(limit)?, query::flag("exact", exact)?);
    let (started, deadline) = (Instant::now(), Instant::now() + edge.timeout(timeout)?);
    let parameters = Parameters { prefix, delimiter, limit, is_exact, started, deadline };
    let usage = match keyspace {
        Some(name) => of_keyspace(edge, view, view.keyspace(name)?, &parameters).await?,
        None => of_keys(edge, view, &parameters).await?,
    };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&usage))?))
}

async fn of_keys<R: Router>(edge: &Edge<R>, view: &View<'_>, parameters: &Parameters) -> Result<Usage, Problem> {
    let Parameters { ref prefix, delimiter, limit, is_exact, started, deadline } = *parameters;
    let within = match view.parts_of(prefix) {
        Err(_) if prefix.is_empty() && (view.own_keyspace.is_some() || view.caller.all_keyspaces().is_some()) => {
            Vec::new()
        }
        parts => check_parts(parts?)?,
    };
    edge.check_level(INSIGHT_LEVEL, "`usage`").await?;
    let (map, turn) = (edge.map()?, take_turn(edge, view, deadline).await?);
    let listed = if prefix.is_empty() { keyspaces(edge, &map, view, limit, deadline).await } else { Usage::default() };
    let survey = Survey::new(prefix, within, delimiter, map.partitions());
    let counting = RefCell::new(Counting { survey, largest: Largest::default() });
    let unavailable = read_first_pages(edge, &map, &counting, deadline).await?;
    let until = if is_exact { deadline } else { started + QUICK };
    read_samples(edge, &map, &counting, until, deadline).await;
    let Counting { survey, largest } = counting.into_inner();
    let report = tokio::task::spawn_blocking(move || (survey.report(limit), turn).0).await;
    let report = report.map_err(|error| Problem::new(Kind::Internal, error.to_string()))?;
    Ok(Usage {
        largest_is_complete: report.total.accuracy == Accuracy::Exact && map.level >= SIZES_LEVEL,
        keyspaces: listed.keyspaces,
        more_keyspaces: listed.more_keyspaces,
        unavailable_partitions: listed.unavailable_partitions.max(unavailable),
        quotas: quotas(edge, view, prefix),
        ..body(prefix, report, largest)
    })
}

async fn of_keyspace<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    name: keyspace::Name,
    parameters: &Parameters,
) -> Result<Usage, Problem> {
    let Parameters { ref prefix, delimiter, limit, is_exact, deadline, .. } = *parameters;
    let within = view.parts_in(&name, prefix)?;
    let has_all_keys = within.iter().any(Bytes::is_empty);
    let _turn = take_turn(edge, view, deadline).await?;
    let heads = Heads::open(edge, name, None, deadline).await?;
    let until = if is_exact { deadline } else { deadline.min(Instant::now() + KEYSPACE_TIME) };
    let (mut survey, mut largest) = (KeyspaceSurvey::new(prefix, within, delimiter), Largest::default());
    let mut has_page = false;
    while let Some(scan) = survey.next_scan().filter(|_| !has_page || Instant::now() < until) {
        match heads.page(scan).await {
            Ok(page) => survey.add(&page, &mut largest),
            Err(_) if has_page => break,
            Err(problem) => return Err(problem),
        }
        has_page = true;
    }
    let (status, largest_is_complete) = (&heads.status, survey.next_scan().is_none());
    let total = has_all_keys.then(|| Amount { keys: status.keys, bytes: status.content_bytes() });
    let usage = body(prefix, survey.report(limit, total), largest);
    Ok(Usage { largest_is_complete, keyspace: Some(keyspace_usage(status)), ..usage })
}

async fn take_turn<R>(edge: &Edge<R>, view: &View<'_>, deadline: Instant) -> Result<OwnedSemaphorePermit, Problem> {
    let insight = &edge.resources.insight;
    let turns = if view.sees_all { &insight.admin_surveys } else { &insight.surveys };
    turns.take(deadline).await
}

fn body(prefix: &Bytes, Report { total, entries, rest }: Report, largest: Largest) -> Usage {
    let entry = |(name, figure): (Option<Bytes>, _)| UsageEntry {
        name: Named::new(name.as_ref().unwrap_or(prefix)),
        amount: amount(figure),
    };
    let entries = entries.into_iter().map(entry).collect();
    let largest =
        largest.into_keys().iter().map(|it| LargeKey { name: Named::new(&it.key), bytes: it.bytes }).collect();
    let (prefix, prefix_base64) = encode_owned(prefix);
    Usage { prefix, prefix_base64, total: amount(total), entries, rest: rest.map(amount), largest, ..Usage::default() }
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

/// Returns the number of partitions that did not respond. Fails only if none responds.
async fn read_first_pages<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    counting: &RefCell<Counting>,
    deadline: Instant,
) -> Result<u64, Problem> {
    let query = &counting.borrow().survey.first_query();
    let read = |at| async move { (at, page(edge, map, counting, at, query.clone(), deadline).await) };
    let mut pages = std::pin::pin!(iter(0..map.partitions() as usize).map(read).buffer_unordered(FIRST_CONCURRENCY));
    let mut failures = 0;
    while let Some((partition, page)) = pages.next().await {
        match page {
            Ok(page) => counting.borrow_mut().survey.add_first(partition, page),
            Err(problem) if failures + 1 == map.partitions() => return Err(problem),
            Err(_) => failures += 1,
        }
    }
    Ok(failures.into())
}

async fn read_samples<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    counting: &RefCell<Counting>,
    until: Instant,
    deadline: Instant,
) {
    let next_query = |partition| {
        let (survey, now) = (&counting.borrow().survey, Instant::now());
        survey.next_query(partition).filter(|_| now < if survey.has_sample() { until } else { deadline })
    };
    let read = |partition| async move {
        while let Some(query) = next_query(partition)
            && let Ok(page) = page(edge, map, counting, partition, query, deadline).await
        {
            counting.borrow_mut().survey.add_next(partition, page);
        }
    };
    let incomplete = counting.borrow().survey.incomplete();
    iter(incomplete).for_each_concurrent(SAMPLE_CONCURRENCY, read).await;
}

/// Reads a page, and adds its largest keys to `counting`.
async fn page<R: Router>(
    edge: &Edge<R>,
    map: &Map,
    counting: &RefCell<Counting>,
    partition: usize,
    query: Query,
    deadline: Instant,
) -> Result<Page, Problem> {
    let partition = PartitionId(u32::try_from(partition).expect("it is below the number of partitions"));
    let request = if map.level >= SIZES_LEVEL { usage::Request::MeasureWithLargest } else { usage::Request::Measure };
    match submit(edge, map, partition, Operation::Usage(request(query)), deadline).await {
        Reply::Usage(usage::Response::Page(page)) => Ok(page),
        Reply::Usage(usage::Response::PageWithLargest(page, keys)) => {
            keys.iter().for_each(|large| counting.borrow_mut().largest.add(&large.key, large.bytes));
            Ok(page)
        }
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

/// Returns a body with only the fields about keyspaces.
async fn keyspaces<R: Router>(edge: &Edge<R>, map: &Map, view: &View<'_>, limit: usize, deadline: Instant) -> Usage {
    let list =
        |partition| submit(edge, map, PartitionId(partition), Operation::Keyspace(keyspace::Request::List), deadline);
    let mut replies = std::pin::pin!(iter(0..map.partitions()).map(list).buffer_unordered(4 * FIRST_CONCURRENCY));
    let mut usage = Usage::default();
    while let Some(reply) = replies.next().await {
        let Reply::Keyspace(keyspace::Response { result: Ok(keyspace::Output::List(found)), .. }) = reply else {
            usage.unavailable_partitions += 1;
            continue;
        };
        let all = &mut usage.keyspaces;
        all.extend(found.iter().filter(|status| view.sees_keyspace(status.name.bytes())).map(keyspace_usage));
        all.sort_by_key(|keyspace| Reverse(keyspace.bytes + keyspace.history_bytes));
        usage.more_keyspaces += all.len().saturating_sub(limit) as u64;
        all.truncate(limit);
    }
    usage
}

pub(super) fn keyspace_usage(status: &keyspace::Status) -> KeyspaceUsage {
    KeyspaceUsage {
        name: status.name.to_string(),
        keys: status.keys,
        bytes: status.bytes,
        overhead_bytes: status.bytes - status.content_bytes(),
        history_bytes: status.history_bytes,
        max_bytes: status.settings.quota_bytes,
    }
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
