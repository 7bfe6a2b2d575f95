//! Checks writes against the quotas of their prefixes. `limiting::ledger` decides, and this module reads the keys that it needs.
//!
//! # Why a write that does not fit can still reach its partition
//!
//! It may be the retry of a write that was applied, and must then return that outcome. So a write with an idempotency key, and a
//! transaction with an id, get a fence that is not held. Partitions return an earlier outcome or reject that fence, and change no key.

use std::time::Duration;

use annulus_access::Quota;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::txn::{Action, Check};
use annulus_core::partition::usage::Amount;
use annulus_core::partition::{Change, Consistency, Fence, Key, Write};
use annulus_core::txn::Transaction;
use annulus_http::{Kind, Problem};
use annulus_types::lock::Name;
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
    let growths = growths(quotas, &reads.buffered(CONCURRENCY).try_collect::<Vec<_>>().await?);
    // The write itself needs time too.
    let until = Instant::now() + MAX_WAIT.min(time_left(deadline) * 3 / 5);
    loop {
        let reserved = limiter.ledger().reserve(Instant::now().into_std(), &growths, false);
        match reserved {
            Ok(()) => return Ok(None),
            Err(exceeded) if exceeded.is_certain || Instant::now() >= until => {
                let rejection = Rejection { limit: exceeded.limit, problem: problem(visit, &exceeded) };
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

fn problem(visit: &Visit<'_>, Exceeded { quota, limit, max, used, is_certain }: &Exceeded<'_>) -> Problem {
    let (prefix, unit) = (&quota.keys, limit.name());
    let size = format!("{max} {}", if *max == 1 { unit.trim_end_matches('s') } else { unit });
    let owner = if prefix.is_empty() {
        "the whole store".to_owned()
    } else {
        format!("the prefix `{}`", prefix.escape_debug())
    };
    // The use of a wider prefix includes keys that the caller may not read.
    let may_see = visit.caller().may(annulus_access::Can::Read, prefix.as_bytes());
    let has = if may_see {
        format!(", and has {used}")
    } else {
        ", which includes keys that the subject may not read".to_owned()
    };
    let problem = if *is_certain {
        let detail = format!(
            "the write does not fit: {owner} has a quota of {size}{has}; delete keys, or raise the quota; \
             nothing was changed"
        );
        Problem::new(Kind::QuotaExceeded, detail)
    } else {
        let detail = format!(
            "recent writes may have used up the quota of {size} of {owner}; retry when they are counted; \
             nothing was changed"
        );
        Problem::temporary(Kind::RateLimited, detail)
    };
    problem.with("prefix", prefix.as_str()).with("resource", unit).with("limit", *max)
}
