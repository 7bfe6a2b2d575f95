//! A data set that is written before faults are injected, and verified afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_client::{Client, Scan};
use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::wait::until;

const PREFIX: &str = "filling/";
/// Number of concurrent writers.
const WRITERS: usize = 16;
/// Page size of the final listing.
const PAGE: u32 = 500;
/// Time limit for one key or page, even under faults.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Numbered keys whose values are derived from their number.
#[derive(Debug, Clone, Copy)]
pub struct Dataset {
    /// Number of keys.
    pub keys: usize,
    pub value_bytes: usize,
}

impl Dataset {
    /// Writes all keys and counts them in `written`. Panics if a write keeps failing.
    pub async fn write(self, client: &Client, written: &Arc<AtomicU64>) {
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let (client, written) = (client.clone(), Arc::clone(written));
            writers.spawn(async move {
                for number in (writer..self.keys).step_by(WRITERS) {
                    write(&client, &key(number), self.value(number)).await;
                    written.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        while let Some(ended) = writers.join_next().await {
            ended.expect("a writer does not panic");
        }
    }

    /// Returns the keys that are missing or have the wrong value.
    pub async fn lost(self, client: &Client) -> Vec<String> {
        let mut found = BTreeMap::new();
        let mut scan =
            Scan { prefix: Bytes::from_static(PREFIX.as_bytes()), limit: Some(PAGE), values: true, ..Scan::default() };
        loop {
            let page = until("a page is listed", WAIT_LIMIT, async || client.scan(&scan).await.ok()).await;
            found.extend(page.entries.into_iter().map(|entry| (entry.key, entry.value)));
            match page.cursor {
                Some(cursor) => scan.cursor = Some(cursor),
                None => break,
            }
        }
        let is_lost = |number: &usize| {
            found.get(key(*number).as_bytes()).is_none_or(|value| value.as_ref() != Some(&self.value(*number)))
        };
        (0..self.keys).filter(is_lost).map(key).collect()
    }

    fn value(self, number: usize) -> Bytes {
        let text = format!("filling {number} ");
        text.bytes().cycle().take(self.value_bytes).collect()
    }
}

/// Retries a put until it succeeds. This is safe after an unknown outcome, because the value is always the same.
async fn write(client: &Client, key: &str, value: Bytes) {
    let deadline = Instant::now() + WAIT_LIMIT;
    while let Err(error) = client.put(key, value.clone()).await {
        assert!(Instant::now() < deadline, "{key} can't be written in {WAIT_LIMIT:?}: {error}");
    }
}

fn key(number: usize) -> String {
    format!("{PREFIX}{number:06}")
}
