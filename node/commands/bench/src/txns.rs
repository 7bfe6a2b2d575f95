//! Workloads with two-key transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_client::{Client, Error, Item, Result};
use tokio::time::{sleep, timeout_at};

use crate::args::Operation;
use crate::keys::{key, two_of};
use crate::load::{ERROR_BACKOFF, GRACE_PERIOD, Load, Schedule};
use crate::tally::Tally;

impl Load {
    /// Repeatedly writes two keys in one transaction.
    pub(crate) async fn txn_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let keys = match self.arguments.op {
                Operation::TxnOne => self.keys_by_partition.draw(),
                _ => two_of(self.arguments.keys),
            };
            let [one, other] = keys.map(|number| key(&self.arguments.prefix, number));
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
    pub(crate) async fn rmw_loop(self: Arc<Self>, client: Client, number: u32, until: Instant) -> Tally {
        let mut tally = Tally::new(self.arguments.op);
        let mut schedule = Schedule::new(&self.arguments, number);
        let mut succeeded = 0;
        while self.should_continue(until) {
            let keys = two_of(self.arguments.keys).map(|number| key(&self.arguments.prefix, number));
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
