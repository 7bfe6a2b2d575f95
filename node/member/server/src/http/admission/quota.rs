//! Checks writes against the quotas of their prefixes. `limiting::ledger` decides, and this module reads the keys that it needs.
//!
//! # Why a write that does not fit can still reach its partition
//!
//! It may be the retry of a write that was applied, and must then return that outcome. So a write with an idempotency key, and a
//! transaction with an id, get a fence that is not held. Partitions return an earlier outcome or reject that fence, and change no key.

use std::time::Duration;

use annulus_access::{Can, Quota};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::txn::{Action, Check};
use annulus_core::partition::usage::Amount;
use annulus_core::partition::{Change, Consistency, Fence, Key, Write};
use annulus_core::txn::Transaction;
use annulus_http::{Kind, Problem};
use annulus_types::lock::Name;
use annulus_types::quantity::readable;
use bytes::Bytes;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep};

use super::visit::Visit;
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::failure;
use crate::http::state::edge::Edge;
use crate::limiting::ledger::{Exceeded, quotas_of};
use crate::limiting::rejections::Limit;
use crate::router::Router;

/// Maximum time for which a write waits for the next count, and the interval of its checks.
const MAX_WAIT: Duration = Duration::from_secs(3);
const WAIT_INTERVAL: Duration = Duration::from_millis(100);
/// Number of keys that are read at the same time.
const CONCURRENCY: usize = 4;
/// Size of the longest result of an increment.
const NUMBER_BYTES: usize = 20;

/// The change of one key.
struct Planned<'a> {
    key: &'a Key,
    /// Whether it belongs to the branch `else`.
    is_otherwise: bool,
    effect: Effect,
    /// Zero until the key is read.
    old: Amount,
    /// Whether the key has an expiry time now. `None` until it is read.
    had_expiry: Option<bool>,
    /// The version without which the change does not happen.
    required_version: Option<u64>,
    /// Whether the key has that version. Only one transaction can then free its room, so other keys of this one may use it.
    frees_room: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// Without `expires`, the key keeps its expiry time.
    Put {
        value_bytes: usize,
        expires: Option<bool>,
    },
    Increment,
    Delete,
}

/// The error for a write that does not fit, unless its partition has an earlier outcome.
pub(crate) struct Rejection {
    limit: Limit,
    problem: Problem,
}

impl Rejection {
    /// Counts the rejection, and returns its problem.
    pub(crate) fn report(self, visit: &Visit<'_>) -> Problem {
        visit.count_rejection(self.limit);
        self.problem
    }
}

/// Whether a quota applies to a key.
pub(crate) fn applies(visit: &Visit<'_>, key: &Key) -> bool {
    quotas_of(visit.policy().limits.quotas(), key.bytes()).next().is_some()
}

/// Admits the write of one key. With a [`Rejection`], the write can only return an earlier outcome.
pub(crate) async fn admit_write<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    write: &mut Write,
    deadline: Instant,
) -> Result<Option<Rejection>, Problem> {
    let effect = match &write.change {
        Change::Put { value, ttl_ms } => Effect::Put { value_bytes: value.len(), expires: Some(ttl_ms.is_some()) },
        Change::Update { value } => Effect::Put { value_bytes: value.len(), expires: None },
        Change::Touch { .. } | Change::Delete => return Ok(None),
    };
    let fence = write.idempotency_key.is_some().then_some(&mut write.fence);
    admit(edge, visit, vec![Planned::new(&write.key, false, effect)], fence, deadline).await
}

/// Admits a transaction if each of its branches fits. With a [`Rejection`], it can only return an earlier outcome.
pub(crate) async fn admit_transaction<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    Transaction { name, conditions, then, otherwise, fence, .. }: &mut Transaction,
    deadline: Instant,
) -> Result<Option<Rejection>, Problem> {
    let actions = then.iter().map(|action| (action, false)).chain(otherwise.iter().map(|action| (action, true)));
    let planned = actions.filter(|(action, _)| applies(visit, action.key())).filter_map(|(action, is_otherwise)| {
        let effect = match action {
            Action::Put { value, ttl_ms, .. } => {
                Effect::Put { value_bytes: value.len(), expires: Some(ttl_ms.is_some()) }
            }
            Action::Update { value, .. } => Effect::Put { value_bytes: value.len(), expires: None },
            Action::Increment { .. } => Effect::Increment,
            Action::Delete { .. } => Effect::Delete,
            Action::Get { .. } => return None,
        };
        let required_version = conditions.iter().find_map(|condition| match condition.check {
            Check::Version(version) if condition.key == *action.key() && !is_otherwise => Some(version),
            _ => None,
        });
        Some(Planned { required_version, ..Planned::new(action.key(), is_otherwise, effect) })
    });
    let planned: Vec<_> = planned.collect();
    let fence = (!name.is_made_up()).then_some(fence);
    if planned.is_empty() { Ok(None) } else { Box::pin(admit(edge, visit, planned, fence, deadline)).await }
}

/// Only a write that can be a retry passes `retry_fence`.
async fn admit<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    planned: Vec<Planned<'_>>,
    retry_fence: Option<&mut Option<Fence>>,
    deadline: Instant,
) -> Result<Option<Rejection>, Problem> {
    let (quotas, limiter) = (visit.policy().limits.quotas(), &edge.resources.limiter);
    let guessed = growths(quotas, &planned);
    if limiter.ledger().reserve(Instant::now().into_std(), &guessed, true).is_ok() {
        return Ok(None);
    }
    let reads = iter(planned).map(|planned| planned.read(edge, deadline));
    let planned: Vec<_> = reads.buffered(CONCURRENCY).try_collect().await?;
    let growths = growths(quotas, &planned);
    // The write itself needs time too.
    let until = Instant::now() + MAX_WAIT.min(time_left(deadline) * 3 / 5);
    loop {
        let reserved = limiter.ledger().reserve(Instant::now().into_std(), &growths, false);
        match reserved {
            Ok(()) => return Ok(None),
            Err(exceeded) if exceeded.is_certain || Instant::now() >= until => {
                // The use of a wider prefix includes keys that the caller may not read.
                let may_see = visit.caller().may(Can::Read, exceeded.quota.keys.as_bytes());
                let problem = problem(&exceeded, written(exceeded.quota, &planned), may_see);
                let rejection = Rejection { limit: exceeded.limit, problem };
                let Some(fence) = retry_fence else { return Err(rejection.report(visit)) };
                let lock = Name::new(Bytes::from_static(b"quota")).expect("a valid name");
                *fence = Some(Fence { lock, token: 0, is_held: false });
                return Ok(Some(rejection));
            }
            Err(_) => sleep(WAIT_INTERVAL).await,
        }
    }
}

impl<'a> Planned<'a> {
    fn new(key: &'a Key, is_otherwise: bool, effect: Effect) -> Self {
        Self {
            key,
            is_otherwise,
            effect,
            old: Amount::default(),
            had_expiry: None,
            required_version: None,
            frees_room: false,
        }
    }

    async fn read<R: Router>(self, edge: &Edge<R>, deadline: Instant) -> Result<Self, Problem> {
        let group = edge.map()?.partition_of(self.key.bytes()).group();
        let get = Operation::Get { key: self.key.clone(), consistency: Consistency::Linearizable };
        match edge.router.submit(group, get, time_left(deadline)).await {
            Reply::Get(None) => Ok(Self { had_expiry: Some(false), ..self }),
            Reply::Get(Some(item)) => {
                let old = Amount::of_key(self.key.bytes().len(), item.value.len(), item.ttl_ms.is_some());
                let frees_room = self.required_version == Some(item.version);
                Ok(Self { old, had_expiry: Some(item.ttl_ms.is_some()), frees_room, ..self })
            }
            reply => Err(failure::of_key(&reply)),
        }
    }

    fn new_amount(&self) -> Amount {
        let key_bytes = self.key.bytes().len();
        match self.effect {
            Effect::Put { value_bytes, expires } => {
                Amount::of_key(key_bytes, value_bytes, expires.or(self.had_expiry) != Some(false))
            }
            // A counter must not stop at a full quota. It can grow by only a few digits.
            Effect::Increment if self.old.keys > 0 => self.old,
            Effect::Increment => Amount::of_key(key_bytes, NUMBER_BYTES, false),
            Effect::Delete => Amount::default(),
        }
    }
}

/// Returns the amount by which each quota grows in the worse branch.
fn growths<'a>(quotas: &'a [Quota], planned: &[Planned<'_>]) -> Vec<(&'a Quota, Amount)> {
    let mut sums: Vec<(&Quota, [(Amount, Amount); 2])> = Vec::new();
    for change in planned {
        for quota in quotas_of(quotas, change.key.bytes()) {
            let at = sums.iter().position(|(known, _)| std::ptr::eq(*known, quota)).unwrap_or_else(|| {
                sums.push((quota, Default::default()));
                sums.len() - 1
            });
            let (new, old) = &mut sums[at].1[usize::from(change.is_otherwise)];
            *new += if change.frees_room { change.new_amount() } else { change.new_amount().at_least(change.old) };
            *old += change.old;
        }
    }
    let growth = |(mut new, old): (Amount, Amount)| {
        new -= old;
        new
    };
    sums.into_iter().map(|(quota, [then, otherwise])| (quota, growth(then).at_least(growth(otherwise)))).collect()
}

/// Returns the amount that the larger branch writes under the prefix of a quota, including what it replaces.
fn written(quota: &Quota, planned: &[Planned<'_>]) -> Amount {
    let branch = |is_otherwise: bool| {
        let changes = planned.iter().filter(|change| change.is_otherwise == is_otherwise);
        let changes = changes.filter(|change| change.key.bytes().starts_with(quota.keys.as_bytes()));
        changes.map(Planned::new_amount).sum::<Amount>()
    };
    branch(false).at_least(branch(true))
}

/// Without `may_see`, the problem contains nothing from which the caller could compute the use of the prefix.
fn problem(exceeded: &Exceeded<'_>, written: Amount, may_see: bool) -> Problem {
    let Exceeded { quota, limit, max, used, growth, is_certain } = *exceeded;
    let text = |amount: u64| match limit {
        Limit::Bytes => readable(amount),
        _ if amount == 1 => "1 key".to_owned(),
        _ => format!("{amount} keys"),
    };
    let found = if limit == Limit::Bytes { written.bytes } else { written.keys };
    let (prefix, write, size) = (&quota.keys, text(found), text(max));
    let owner = if prefix.is_empty() {
        "the whole store".to_owned()
    } else {
        format!("the prefix `{}`", prefix.escape_debug())
    };
    let has = if may_see {
        format!("and has {}", text(used))
    } else {
        "which includes keys that the subject may not read".to_owned()
    };
    let remedy = if max == 0 {
        "raise the quota".to_owned()
    } else if found > max {
        "the write alone exceeds the quota, so write less, or raise the quota".to_owned()
    } else if may_see {
        format!("delete at least {}, or raise the quota", text(used.saturating_add(growth).saturating_sub(max)))
    } else {
        "delete keys, or raise the quota".to_owned()
    };
    let problem = if is_certain {
        let detail = format!(
            "the write of {write} does not fit: {owner} has a quota of {size}, {has}; {remedy}; nothing was changed"
        );
        Problem::new(Kind::QuotaExceeded, detail)
    } else {
        let detail = format!(
            "the write of {write} may not fit: recent writes may have used up the quota of {size} of {owner}; retry when \
             they are counted; nothing was changed"
        );
        Problem::temporary(Kind::RateLimited, detail)
    };
    problem.with("prefix", prefix.as_str()).with("resource", limit.name()).with("limit", max).with("found", found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detail(limit: Limit, [max, used, growth, found]: [u64; 4], may_see: bool) -> String {
        let exceeded = Exceeded { quota: &Quota::new("a/", None, None), limit, max, used, growth, is_certain: true };
        problem(&exceeded, Amount { keys: found, bytes: found }, may_see).detail().to_owned()
    }

    #[test]
    fn an_error_names_the_size_of_the_write() {
        assert_eq!(
            detail(Limit::Bytes, [10_240, 31, 20_000, 20_000], true),
            "the write of 19.5 KiB (20000 bytes) does not fit: the prefix `a/` has a quota of 10 KiB, and has 31 bytes; the \
             write alone exceeds the quota, so write less, or raise the quota; nothing was changed"
        );
    }

    #[test]
    fn deleting_is_advised_only_if_it_can_help() {
        for (limit, amounts, remedy) in [
            (Limit::Bytes, [1000, 900, 150, 150], "has 900 bytes; delete at least 50 bytes, or"),
            (Limit::Bytes, [1000, 1, 1000, 1000], "delete at least 1 byte, or"),
            // The write replaces a large value, so it adds less than the quota.
            (Limit::Bytes, [1000, 800, 400, 1200], "the write alone exceeds"),
            (Limit::Keys, [10, 12, 1, 1], "has 12 keys; delete at least 3 keys, or"),
            (Limit::Keys, [3, 0, 5, 5], "the write alone exceeds"),
            (Limit::Keys, [0, 0, 1, 1], "has 0 keys; raise the quota;"),
        ] {
            let detail = detail(limit, amounts, true);
            assert!(detail.contains(remedy), "{detail}");
        }
    }

    #[test]
    fn the_use_of_a_prefix_that_the_caller_may_not_read_is_hidden() {
        let [first, second] = [[1000, 900, 150, 200], [1000, 950, 200, 200]].map(|it| detail(Limit::Bytes, it, false));
        assert_eq!(first, second);
    }

    #[test]
    fn a_transaction_counts_with_its_larger_branch_under_the_prefix() {
        let keys = ["a/1", "a/2", "b/1"].map(|key| Key::new(Bytes::from(key)).unwrap());
        let put = |key: usize, is_otherwise, value_bytes| {
            Planned::new(&keys[key], is_otherwise, Effect::Put { value_bytes, expires: Some(false) })
        };
        let planned = [put(0, false, 10), put(1, false, 10), put(2, false, 500), put(0, true, 97)];
        assert_eq!(written(&Quota::new("a/", None, None), &planned), Amount { keys: 2, bytes: 100 });
    }
}
