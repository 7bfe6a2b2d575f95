//! A typical sidecar application that uses plain HTTP to increment a counter under a lock. It checks that the counter
//! and the tokens never decrease, and that no number is counted twice.
//!
//! ```text
//!  POST /v1/locks/NAME ─▶ token ─▶ GET NAME ─▶ PUT NAME {n + 1, token}   Annulus-Lock: NAME ─┐
//!        ▲                            ▲        PUT NAME/ledger/n + 1     If-None-Match: *    │
//!        └── the lock is lost: 409 ───┴────────────────────────────────────────◀─────────────┘
//! ```
//!
//! If two clients wrote as holders at the same time, they would count the same number, and the second ledger write
//! would fail.

use std::time::Duration;

use ::http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use crate::http::{Http, HttpResponse};

/// Wait time of one lock request. The sidecar may spend another 10 s reaching the store, and the sum must be below the
/// timeout of [`Http`].
const WAIT_MS: u64 = 1_000;
/// Backoff after a failed request.
const PAUSE: Duration = Duration::from_millis(50);

/// The stored value of the counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub n: u64,
    /// Lock token of the last writer.
    pub token: u64,
}

/// A client that increments a key while it holds a lock.
#[derive(Debug)]
pub struct Counter {
    /// `host:port` of the sidecar.
    pub endpoint: String,
    /// Name of both the key and the lock.
    pub name: String,
    /// Lease duration of the lock.
    pub ttl: Duration,
    /// Pause between two increments.
    pub pause: Duration,
    /// Number of increments after which this client stops, or 0 for no limit.
    pub times: u64,
}

/// Reason why a holder stops counting.
enum StopReason {
    /// The lock was lost.
    Lost(String),
    /// A consistency check failed.
    Violation(String),
    /// The requested number of increments was reached.
    Done,
}

impl Counter {
    /// Increments the counter [`Counter::times`] times.
    ///
    /// # Errors
    ///
    /// Returns a description of the first consistency violation.
    pub async fn run(&self) -> Result<(), String> {
        let http = Http::default();
        let (mut seen, mut left) = (Count::default(), self.times);
        loop {
            let Some(token) = self.acquire(&http).await else {
                sleep(PAUSE).await;
                continue;
            };
            println!("{}", json!({"holds": self.name, "token": token}));
            match self.count(&http, token, &mut seen, &mut left).await {
                StopReason::Lost(why) => println!("{}", json!({"lost": self.name, "token": token, "why": why})),
                StopReason::Violation(what) => return Err(what),
                // Releasing the lock is left to the sidecar.
                StopReason::Done => return Ok(()),
            }
        }
    }

    async fn acquire(&self, http: &Http) -> Option<u64> {
        let request =
            json!({"ttl_ms": u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX), "wait_ms": WAIT_MS, "reentrant": true}).to_string();
        let path = format!("/v1/locks/{}", self.name);
        let response = self.try_send(http, Method::POST, &path, &[], &request).await?;
        if response.status != 200 {
            if response.status != 423 {
                println!("{}", json!({"status": response.status, "body": response.text()}));
            }
            return None;
        }
        serde_json::from_slice::<serde_json::Value>(&response.body).ok()?["token"].as_u64()
    }

    async fn count(&self, http: &Http, token: u64, seen: &mut Count, left: &mut u64) -> StopReason {
        let key = format!("/v1/kv/{}", self.name);
        let under_lock = [("annulus-lock", self.name.as_str())];
        loop {
            let Some(now) = self.read(http, &key).await else { continue };
            if now.n < seen.n || now.token < seen.token {
                return StopReason::Violation(format!("the counter went back from {seen:?} to {now:?}"));
            }
            *seen = now;
            if now.token > token {
                return StopReason::Lost(format!("{now:?} was written by a newer holder"));
            }
            let next = Count { n: now.n + 1, token };
            let body = json!(next).to_string();
            let Some(put) = self.try_send(http, Method::PUT, &key, &under_lock, &body).await else { continue };
            match put.status {
                201 | 204 => {}
                409 => return StopReason::Lost(put.text()),
                _ => {
                    println!("{}", json!({"status": put.status, "body": put.text()}));
                    sleep(PAUSE).await;
                    continue;
                }
            }
            if let Err(violation) = self.record_in_ledger(http, next).await {
                return StopReason::Violation(violation);
            }
            if *left == 1 {
                return StopReason::Done;
            }
            *left = left.saturating_sub(1);
            sleep(self.pause).await;
        }
    }

    async fn read(&self, http: &Http, key: &str) -> Option<Count> {
        let response = self.try_send(http, Method::GET, key, &[], "").await?;
        match response.status {
            200 => serde_json::from_slice(&response.body).ok(),
            404 => Some(Count::default()),
            status => {
                println!("{}", json!({"status": status, "body": response.text()}));
                sleep(PAUSE).await;
                None
            }
        }
    }

    /// Adds a number to the ledger, with retries. Fails if another holder has already added it.
    async fn record_in_ledger(&self, http: &Http, count: Count) -> Result<(), String> {
        let path = format!("/v1/kv/{}/ledger/{:08}", self.name, count.n);
        let body = count.token.to_string();
        for attempt in 0.. {
            let Some(put) = self.try_send(http, Method::PUT, &path, &[("if-none-match", "*")], &body).await else {
                continue;
            };
            match put.status {
                201 => return Ok(()),
                // An earlier attempt may have succeeded.
                412 if attempt > 0 && self.is_ours(http, &path, &body).await => return Ok(()),
                412 => return Err(format!("{count:?} was counted twice")),
                status => {
                    println!("{}", json!({"status": status, "body": put.text()}));
                    sleep(PAUSE).await;
                }
            }
        }
        Ok(())
    }

    async fn is_ours(&self, http: &Http, path: &str, body: &str) -> bool {
        self.try_send(http, Method::GET, path, &[], "").await.is_some_and(|response| response.text() == body)
    }

    async fn try_send(
        &self,
        http: &Http,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Option<HttpResponse> {
        match http.send(method, &self.endpoint, path, headers, body.to_owned()).await {
            Ok(response) => Some(response),
            Err(failure) => {
                println!("{}", json!({"path": path, "failed": failure.to_string()}));
                sleep(PAUSE).await;
                None
            }
        }
    }
}
