//! Closed-loop load: each client starts its next operation when the previous one has ended.
//!
//! An operation counts if it ends after the warm-up and before the end of the round. The CPU time is that of the same
//! period. Errors always count, also during the warm-up.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use annulus_types::ring::partition_of;
use bytes::Bytes;
use hdrhistogram::Histogram;
use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::client::Client;
use crate::error::{Error, Failure};
use crate::machine::Usage;
use crate::operation::Operation;
use crate::results::Sample;
use crate::store::Store;

/// Number of keys that [`Operation::Update`] uses.
pub const CONTENDED_KEYS: u32 = 16;
/// Number of clients that fill a store, whatever the load.
const FILL_CLIENTS: u32 = 9;
/// Limits of a transaction that fills a store.
const MAX_BATCH_KEYS: usize = 128;
const MAX_BATCH_BYTES: usize = 256 << 10;
/// The default of `annulus dev`.
const PARTITIONS: u32 = 128;
/// Time limit for a transaction that fills a store, and for the last request of a round.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Keeps a client whose requests fail at once from using a whole core.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The load of one round.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub clients: u32,
    /// Number of keys, and of locks. It is at least [`CONTENDED_KEYS`].
    pub keys: u32,
    pub value_bytes: usize,
    pub warm_up: Duration,
    pub duration: Duration,
}

impl Load {
    /// Puts every key once, in random order. A store that was filled in ascending order would have no merges in its first rounds.
    pub async fn fill(self, store: &mut Store) -> Result<(), Error> {
        let (routes, value) = (store.routes().await?, self.random_value());
        let (mut tasks, batches) = (JoinSet::new(), Arc::new(Mutex::new(self.fill_batches())));
        for number in 0..FILL_CLIENTS {
            let (client, value, batches) = (routes.client(number), value.clone(), Arc::clone(&batches));
            let next = move || batches.lock().expect("no task panics").pop();
            tasks.spawn(async move {
                while let Some(batch) = next() {
                    put_patiently(&client, &Vec::from_iter(batch.into_iter().map(key)), &value).await?;
                }
                Ok(())
            });
        }
        let filled: Result<(), Failure> = tasks.join_all().await.into_iter().collect();
        filled.map_err(|failure| Error::Fill { store: store.name().to_owned(), reason: failure.0 })
    }

    /// Divides the numbers of all keys into transactions that need no two-phase commit.
    fn fill_batches(self) -> Vec<Vec<u32>> {
        let mut partitions = vec![Vec::new(); PARTITIONS as usize];
        for index in 0..self.keys {
            partitions[partition_of(key(index).as_bytes(), PARTITIONS).0 as usize].push(index);
        }
        let size = (MAX_BATCH_BYTES / self.value_bytes.max(1)).clamp(1, MAX_BATCH_KEYS);
        let (mut batches, mut random) = (Vec::new(), rand::rng());
        for mut indexes in partitions {
            indexes.shuffle(&mut random);
            batches.extend(indexes.chunks(size).map(<[u32]>::to_vec));
        }
        batches.shuffle(&mut random);
        batches
    }

    /// Runs one round on a filled store.
    pub async fn measure(self, store: &mut Store, operation: Operation) -> Result<Sample, Error> {
        let (routes, value, mut tasks) = (store.routes().await?, self.random_value(), JoinSet::new());
        let start = Instant::now() + self.warm_up;
        let period = start..start + self.duration;
        for number in 0..self.clients {
            let (client, value, period) = (routes.client(number), value.clone(), period.clone());
            tasks.spawn(Worker { load: self, operation, number, client, value, period }.run());
        }
        let usage = async {
            sleep_until(period.start).await;
            let before = Usage::read(store.measured_pids())?;
            sleep_until(period.end).await;
            Ok((before, Usage::read(store.measured_pids())?))
        };
        let ((before, after), backups) = tokio::try_join!(usage, store.back_up_until(period.end))?;
        let mut all = Tally::new();
        for tally in tasks.join_all().await {
            all.latencies_us += tally.latencies_us;
            all.errors += tally.errors;
            all.first_error = all.first_error.or(tally.first_error);
        }
        Ok(Sample {
            operations: all.latencies_us.len(),
            duration: self.duration,
            cpu_time: after.cpu_time.saturating_sub(before.cpu_time),
            p99: Duration::from_micros(all.latencies_us.value_at_quantile(0.99)),
            resident_bytes: after.largest_resident_bytes,
            backups,
            errors: all.errors,
            first_error: all.first_error,
        })
    }

    fn random_value(self) -> Bytes {
        rand::random_iter::<u8>().take(self.value_bytes).collect()
    }
}

/// The results of one client.
struct Tally {
    latencies_us: Histogram<u64>,
    errors: u64,
    first_error: Option<String>,
}

impl Tally {
    fn new() -> Self {
        Self { latencies_us: Histogram::new(3).expect("three digits are supported"), errors: 0, first_error: None }
    }

    fn count_error(&mut self, failure: Failure) {
        self.errors += 1;
        self.first_error.get_or_insert(failure.0);
    }
}

/// One client during one round.
struct Worker {
    load: Load,
    operation: Operation,
    number: u32,
    client: Client,
    value: Bytes,
    /// The time that is measured.
    period: Range<Instant>,
}

impl Worker {
    async fn run(mut self) -> Tally {
        let mut tally = Tally::new();
        let ended = timeout_at(self.period.end + RESPONSE_TIMEOUT, self.repeat(&mut tally)).await;
        if let Err(failure) = ended.unwrap_or_else(|_| Err(no_response())) {
            tally.count_error(failure);
        }
        tally
    }

    async fn repeat(&mut self, tally: &mut Tally) -> Result<(), Failure> {
        if self.operation == Operation::Lock {
            self.client.prepare_locks(self.load.warm_up + self.load.duration + RESPONSE_TIMEOUT).await?;
        }
        while Instant::now() < self.period.end {
            let started = Instant::now();
            let result = self.perform().await;
            let ended = Instant::now();
            if let Err(failure) = result {
                tally.count_error(failure);
                sleep(ERROR_PAUSE).await;
            } else if self.period.contains(&ended) {
                tally.latencies_us += (ended - started).as_micros() as u64;
            }
        }
        Ok(())
    }

    async fn perform(&self) -> Result<(), Failure> {
        let Load { keys, clients, .. } = self.load;
        match self.operation {
            Operation::Put => self.client.put(&key(rand::random_range(0..keys)), &self.value).await,
            Operation::Get => self.client.get(&key(rand::random_range(0..keys))).await,
            Operation::Lock => {
                // Each client has its own share of the locks, so it never waits for another one.
                let name = format!("lock-{}-{}", self.number, rand::random_range(0..keys.div_ceil(clients)));
                self.client.lock_and_unlock(&name).await
            }
            Operation::Txn => {
                let is_committed = self.client.put_all(&two_keys(keys), &self.value, None).await?;
                if is_committed { Ok(()) } else { Err(Failure("a transaction without conditions failed".to_owned())) }
            }
            Operation::Update => self.update(&two_keys(CONTENDED_KEYS)).await,
        }
    }

    /// Retries until the update commits. It also returns when the round has ended, and then does not count.
    async fn update(&self, keys: &[String; 2]) -> Result<(), Failure> {
        while Instant::now() < self.period.end {
            let versions = self.client.read_both(keys).await?;
            if self.client.put_all(keys, &self.value, Some(versions)).await? {
                break;
            }
        }
        Ok(())
    }
}

/// Repeats a failed transaction, because a store rejects writes while its disk is behind.
async fn put_patiently(client: &Client, keys: &[String], value: &Bytes) -> Result<(), Failure> {
    let (deadline, mut failure) = (Instant::now() + RESPONSE_TIMEOUT, no_response());
    while Instant::now() < deadline
        && let Ok(result) = timeout_at(deadline, client.put_all(keys, value, None)).await
    {
        let Err(error) = result else { return Ok(()) };
        failure = error;
        sleep(ERROR_PAUSE).await;
    }
    Err(failure)
}

fn no_response() -> Failure {
    Failure(format!("no response within {RESPONSE_TIMEOUT:?}"))
}

fn key(index: u32) -> String {
    format!("bench/{index:012}")
}

/// Chooses two different keys among the first `count`.
fn two_keys(count: u32) -> [String; 2] {
    let first = rand::random_range(0..count);
    [first, (first + rand::random_range(1..count)) % count].map(key)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::client::Routes;

    #[test]
    fn the_two_keys_of_a_transaction_differ() {
        for _ in 0..100 {
            let mut keys = two_keys(2);
            keys.sort();
            assert_eq!(keys, [key(0), key(1)]);
        }
    }

    #[test]
    fn the_fill_has_each_key_once_and_stays_within_the_limits_of_a_transaction() {
        for (value_bytes, most_keys) in [(0, 128), (256, 128), (64 << 10, 4), (256 << 10, 1)] {
            let load =
                Load { clients: 1, keys: 20_000, value_bytes, warm_up: Duration::ZERO, duration: Duration::ZERO };
            let batches = load.fill_batches();
            assert_eq!(batches.iter().map(Vec::len).max(), Some(most_keys));
            let mut indexes = batches.concat();
            indexes.sort_unstable();
            assert!(indexes.into_iter().eq(0..load.keys));
        }
    }

    #[tokio::test]
    async fn a_failed_request_counts_as_an_error_and_not_as_an_operation() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Routes::Etcd(vec![listener.local_addr().unwrap().to_string()]).client(0);
        // This server closes each connection at once.
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let duration = Duration::from_millis(300);
        let load = Load { clients: 1, keys: 16, value_bytes: 0, warm_up: Duration::ZERO, duration };
        let period = Instant::now()..Instant::now() + duration;
        let worker = Worker { load, operation: Operation::Put, number: 0, client, value: Bytes::new(), period };
        let tally = worker.run().await;
        assert!(tally.errors > 0 && tally.first_error.is_some() && tally.latencies_us.is_empty());
    }
}
