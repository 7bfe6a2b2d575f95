//! Keeps the [limits](crate::limiting) of a member up to date. Without limits in the policy, it sends nothing.
//!
//! The collector is the member with the lowest id among those that this one is connected to. During a network cut there can be
//! several. That does no harm, because the partitions have the counts.

use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_core::map::{Map, Member};
use annulus_core::partition::usage::{Amount, Request, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::iter;
use tokio::time::{Instant, sleep, sleep_until};

use super::gather::{QUICK, ask};
use super::question::Question;
use super::usage::submit;
use crate::http::state::edge::Edge;
use crate::limiting::collector::Sums;
use crate::limiting::rates::Demand;
use crate::router::Router;

const INTERVAL: Duration = Duration::from_secs(1);
/// Number of failed exchanges after which the demand at the other members is outdated.
const MAX_FAILURES: u32 = 3;
/// In large stores the intervals grow, so that the collector needs only a small part of a core.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(10);
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(250);
const QUOTAS_PER_INTERVAL: usize = 64;
/// Time for a partition to return its counters, and the number of partitions that are asked at the same time.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
const CONCURRENCY: usize = 32;

/// Runs until it is dropped.
pub(crate) async fn run<R: Router>(edge: &Edge<R>) {
    tokio::join!(count_forever(edge), exchange_forever(edge));
}

fn collector<'a, R: Router>(edge: &Edge<R>, map: &'a Map) -> Option<&'a Member> {
    let reachable = map.members.iter().filter(|member| member.id == edge.member() || edge.router.is_linked(member.id));
    reachable.min_by_key(|member| member.id)
}

async fn exchange_forever<R: Router>(edge: &Edge<R>) {
    let (limiter, mut interval, mut failures) = (&edge.resources.limiter, INTERVAL, 0_u32);
    loop {
        sleep(interval).await;
        let (policy, asked) = (edge.resources.security.in_effect(), Instant::now().into_std());
        let demand = limiter.rates().take_demand(asked);
        limiter.ledger().retain(policy.limits.quotas());
        let Some(map) = edge.router.map().filter(|_| policy.has_limits) else { continue };
        let Some(collector) = collector(edge, &map) else { continue };
        interval = INTERVAL.max(INTERVAL_PER_MEMBER * u32::try_from(map.members.len()).unwrap_or(u32::MAX));
        let max_age_ms = u32::try_from((interval * 3).as_millis()).unwrap_or(u32::MAX);
        let question = Question::Limits { from: edge.member().get(), demand, max_age_ms };
        match ask(edge, collector, &question, QUICK).await {
            Ok(Sums { used, is_partial, age_ms, others }) => {
                failures = 0;
                limiter.rates().set_others(others, map.members.len());
                let Some(counted_at) = asked.checked_sub(Duration::from_millis(age_ms)) else { continue };
                let mut ledger = limiter.ledger();
                ledger.is_partial = is_partial;
                used.into_iter()
                    .for_each(|(prefix, (keys, bytes))| ledger.set_used(prefix, Amount { keys, bytes }, counted_at));
            }
            Err(reason) => {
                failures = failures.saturating_add(1);
                if failures == MAX_FAILURES {
                    limiter.rates().set_others(Demand::new(), map.members.len());
                    let message =
                        "the admin port of the collector does not respond; this member applies the limits by itself";
                    tracing::warn!(collector = collector.name, reason, "{message}");
                }
            }
        }
    }
}

async fn count_forever<R: Router>(edge: &Edge<R>) {
    let (limiter, mut has_counters) = (&edge.resources.limiter, false);
    loop {
        let (policy, started) = (edge.resources.security.in_effect(), Instant::now());
        let quotas = policy.limits.quotas();
        let map = edge.router.map().filter(|map| map.level >= INSIGHT_LEVEL && (has_counters || !quotas.is_empty()));
        let Some(map) = map.filter(|map| collector(edge, map).is_some_and(|member| member.id == edge.member())) else {
            limiter.collector().forget_used();
            sleep(INTERVAL).await;
            continue;
        };
        // After the last quota is removed, one more request removes its counters.
        has_counters = !quotas.is_empty();
        let prefixes = Vec::from_iter(quotas.iter().map(|quota| Bytes::copy_from_slice(quota.keys.as_bytes())));
        let count = count(edge, &map, &prefixes).await;
        let is_partial = count.is_counting || count.has_gaps;
        let used = quotas.iter().zip(count.amounts).map(|(quota, amount)| {
            let known = limiter.ledger().used(&quota.keys).filter(|_| is_partial);
            (quota.keys.clone(), amount.at_least(known.unwrap_or_default()))
        });
        let used = used.collect();
        limiter.collector().set_used(started.into_std(), used, is_partial);
        let parts = u32::try_from(quotas.len() / QUOTAS_PER_INTERVAL + 1).unwrap_or(u32::MAX);
        let interval = INTERVAL.max(INTERVAL_PER_PARTITION * map.partitions() * parts);
        // A first count reads keys. It leaves the lanes three quarters of their time.
        sleep_until(started + if count.is_counting { started.elapsed() * 4 } else { interval }).await;
    }
}

/// The sums of all partitions.
struct Count {
    amounts: Vec<Amount>,
    /// Whether a partition has not finished its first count.
    is_counting: bool,
    /// Whether a partition did not respond.
    has_gaps: bool,
}

async fn count<R: Router>(edge: &Edge<R>, map: &Map, prefixes: &[Bytes]) -> Count {
    let read = |partition| {
        let operation = Operation::Usage(Request::Count(prefixes.to_vec()));
        submit(edge, map, PartitionId(partition), operation, Instant::now() + COUNT_TIMEOUT)
    };
    let mut replies = std::pin::pin!(iter(0..map.partitions()).map(read).buffer_unordered(CONCURRENCY));
    let mut count = Count { amounts: vec![Amount::default(); prefixes.len()], is_counting: false, has_gaps: false };
    while let Some(reply) = replies.next().await {
        let Reply::Usage(Response::Counts(counts)) = reply else {
            count.has_gaps = true;
            continue;
        };
        count.is_counting |= !counts.is_complete;
        count.amounts.iter_mut().zip(counts.amounts).for_each(|(sum, amount)| *sum += amount);
    }
    count
}
