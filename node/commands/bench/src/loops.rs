//! Starts the client loops of one thread, and has the loops for puts and gets.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use annulus_client::{Client, Error, GetOptions, PutOptions};
use annulus_command::exit::Failure;
use tokio::task::{JoinError, JoinSet};

use crate::args::Operation;
use crate::keys::{key, one_of};
use crate::load::{ERROR_BACKOFF, Load, Schedule, runtime};
use crate::tally::Tally;

fn panicked(_: JoinError) -> Failure {
    Failure::Refused("a benchmark task panicked; this is a bug in annulus".into())
}

impl Load {
    /// Runs `count` measured loops on the calling thread.
    pub(crate) fn run_measured(self: Arc<Self>, count: u32) -> Result<Tally, Failure> {
        let client = self.client(false)?;
        let until = Instant::now() + Duration::from_secs(self.arguments.secs);
        runtime()?.block_on(async {
            let loops = (0..count).map(|number| Arc::clone(&self).measured_loop(client.clone(), number, until));
            let mut loops: JoinSet<Tally> = loops.collect();
            let mut sum = Tally::new(self.arguments.op);
            while let Some(result) = loops.join_next().await {
                sum.add(&result.map_err(panicked)?);
            }
            Ok(sum)
        })
    }

    async fn measured_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        match self.arguments.op {
            Operation::Put | Operation::Get | Operation::Mixed => self.key_loop(client, number, until).await,
            Operation::Lock => self.lock_loop(client, number, until).await,
            Operation::Queue => self.queue_loop(client, until).await,
            Operation::Txn | Operation::TxnOne => self.txn_loop(client, number, until).await,
            Operation::Rmw => self.rmw_loop(client, number, until).await,
        }
    }

    async fn key_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        // In a mixed workload, each loop alternates between put and get. Half of the loops start with a get.
        let mut turn = number;
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let key = key(&self.arguments.prefix, one_of(self.arguments.keys, self.arguments.skewed));
            let put = match self.arguments.op {
                Operation::Put => true,
                Operation::Mixed => turn.is_multiple_of(2),
                _ => false,
            };
            turn = turn.wrapping_add(1);
            let began = schedule.next().await;
            let (result, retries) =
                self.send_with_retries(until, |deadline| self.put_or_get(&client, &key, put, deadline)).await;
            match result {
                Ok(present) => {
                    tally.record(if put { "put" } else { "get" }, began.elapsed(), retries);
                    tally.absent += u64::from(!present);
                    succeeded += self.count_done();
                }
                Err(error) => {
                    tally.count_error(&error);
                    tokio::time::sleep(ERROR_BACKOFF).await;
                }
            }
        }
        tally.end_loop(succeeded)
    }

    /// Returns whether the key exists, which is always true after a put.
    async fn put_or_get(&self, client: &Client, key: &str, put: bool, deadline: Duration) -> Result<bool, Error> {
        let deadline = Some(deadline);
        if put {
            let options = PutOptions { deadline, ..PutOptions::default() };
            client.put_with(key, self.value.clone(), &options).await.map(|_| true)
        } else {
            let options = GetOptions { deadline, ..GetOptions::default() };
            client.get_with(key, &options).await.map(|item| item.is_some())
        }
    }

    /// Puts every key once, with `count` loops on the calling thread.
    pub(crate) fn run_fill(self: Arc<Self>, count: u32) -> Result<(), Failure> {
        let client = self.client(true)?;
        runtime()?.block_on(async {
            let loops = (0..count).map(|_| Arc::clone(&self).fill_loop(client.clone()));
            let mut loops: JoinSet<Result<(), Failure>> = loops.collect();
            while let Some(result) = loops.join_next().await {
                result.map_err(panicked)??;
            }
            Ok(())
        })
    }

    async fn fill_loop(self: Arc<Self>, client: Client) -> Result<(), Failure> {
        while !self.stop.load(Ordering::Relaxed) {
            let number = self.done.fetch_add(1, Ordering::Relaxed);
            if number >= self.arguments.keys {
                return Ok(());
            }
            // Writing the same value twice is harmless, so retry after an unknown outcome.
            let mut put = client.put(key(&self.arguments.prefix, number), self.value.clone()).await;
            if matches!(put, Err(Error::OutcomeUnknown { .. })) {
                put = client.put(key(&self.arguments.prefix, number), self.value.clone()).await;
            }
            put?;
        }
        Ok(())
    }
}
