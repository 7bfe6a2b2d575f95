//! Workloads with two-key transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_client::{Client, Error, Item, Result, Ring};
use rand::RngExt;
use tokio::time::{sleep, timeout_at};

use super::Load;
use super::load::{ERROR_BACKOFF, GRACE_PERIOD, Schedule, key};
use super::tally::Tally;
use crate::args::Operation;

/// Maximum number of keys to search for pairs.
const MAX_SEARCHED_KEYS: u64 = 1 << 18;

/// Key numbers grouped by partition. Only partitions with at least two keys are included.
#[derive(Debug, Default)]
pub(super) struct KeysByPartition(Vec<Vec<u64>>);

impl KeysByPartition {
    /// Groups the first `keys` keys, up to [`MAX_SEARCHED_KEYS`].
    pub(super) fn find(ring: &Ring, keys: u64) -> Self {
        let mut together = vec![Vec::new(); ring.partitions() as usize];
        for number in 0..keys.min(MAX_SEARCHED_KEYS) {
            together[ring.partition_of(key(number).as_bytes()).0 as usize].push(number);
        }
        together.retain(|numbers| numbers.len() > 1);
        Self(together)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Picks two random keys of the same partition.
    fn draw(&self) -> [u64; 2] {
        let numbers = &self.0[rand::rng().random_range(0..self.0.len())];
        two_of(numbers.len() as u64).map(|at| numbers[usize::try_from(at).expect("the index is below the length")])
    }
}

/// Picks two distinct random numbers below `count`.
fn two_of(count: u64) -> [u64; 2] {
    let first = rand::rng().random_range(0..count);
    let second = rand::rng().random_range(0..count - 1);
    [first, second + u64::from(second >= first)]
}

impl Load {
    /// Repeatedly writes two keys in one transaction.
    pub(super) async fn txn_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let keys = match self.arguments.op {
                Operation::TxnOne => self.keys_by_partition.draw(),
                _ => two_of(self.arguments.keys),
            };
            let [one, other] = keys.map(key);
            let request = client.txn().put(one, &self.value).put(other, &self.value);
            let began = schedule.next().await;
            // Retries use the same transaction id.
            let attempt = |deadline: Duration| request.clone().deadline(deadline).send();
            let (result, retries) = self.send_with_retries(until, attempt).await;
            match result {
                Ok(_) => {
                    tally.record("txn", began.elapsed(), retries);
                    succeeded += self.count_done();
                }
                Err(error) => {
                    tally.count_error(&error);
                    sleep(ERROR_BACKOFF).await;
                }
            }
        }
        tally.end_loop(succeeded)
    }

    /// Repeatedly reads two keys atomically, and writes both if they are unchanged.
    pub(super) async fn rmw_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let keys = two_of(self.arguments.keys).map(key);
            let began = schedule.next().await;
            let Ok(result) = timeout_at((until + GRACE_PERIOD).into(), self.rmw(&client, &keys)).await else { break };
            match result {
                Ok(true) => {
                    tally.record("rmw", began.elapsed(), 0);
                    succeeded += self.count_done();
                }
                Ok(false) => tally.count_conflict("condition-failed"),
                Err(error @ Error::TxnConflict { .. }) => tally.count_conflict(error.kind()),
                Err(error) => {
                    tally.count_error(&error);
                    sleep(ERROR_BACKOFF).await;
                }
            }
        }
        tally.end_loop(succeeded)
    }

    async fn rmw(&self, client: &Client, keys: &[String; 2]) -> Result<bool> {
        let items: Vec<Option<Item>> = client.get_many(keys).await?;
        let request = keys.iter().zip(items).fold(client.txn(), |request, (key, item)| {
            let request = match item {
                Some(item) => request.if_version(key, item.version),
                None => request.if_exists(key, false),
            };
            request.put(key, &self.value)
        });
        Ok(request.send().await?.committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_of_returns_every_pair_of_distinct_numbers() {
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < 6 {
            let [one, other] = two_of(3);
            assert!(one != other && one < 3 && other < 3);
            seen.insert((one, other));
        }
    }
}
