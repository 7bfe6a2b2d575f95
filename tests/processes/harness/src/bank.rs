//! Bank workload: clients transfer money between accounts while auditors check the total.
//!
//! Each transfer is a transaction with a unique id, so it can be retried if the response is lost. Audits read a
//! snapshot of all accounts, alternating between a transaction and a listing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ::http::Method;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::http::{Http, HttpResponse};
use crate::wait::until;

/// Number of accounts, and the initial balance of each.
const ACCOUNTS: u64 = 12;
const OPENING_BALANCE: i64 = 1000;
/// Number of clients of each kind.
const TRANSFER_CLIENTS: usize = 6;
const AUDITORS: usize = 2;
/// Backoff after a failed request.
const PAUSE: Duration = Duration::from_millis(20);
/// Time limit for learning the outcome of a transfer, even under faults.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// A running bank workload.
pub struct Bank {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    next_id: AtomicU64,
    done: AtomicU64,
    audits: AtomicU64,
    /// Source, destination and amount of each committed transfer, by id.
    transfers: Mutex<BTreeMap<String, (u64, u64, i64)>>,
    /// Time of the last successful audit.
    last_audit: Mutex<Option<Instant>>,
    longest_gap: Mutex<Duration>,
}

fn account(number: u64) -> String {
    format!("bank/{number:02}")
}

impl Bank {
    /// Creates the accounts and starts the clients. `addresses` are client addresses of members.
    pub async fn open(addresses: Vec<String>) -> Self {
        let http = Http::default();
        for number in 0..ACCOUNTS {
            let put = http.put(&addresses[0], &account(number), OPENING_BALANCE.to_string()).await.expect("a response");
            assert_eq!(put.status, 201, "{}", put.text());
        }
        let shared = Arc::new(Shared { addresses, ..Shared::default() });
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for number in 0..TRANSFER_CLIENTS {
            clients.spawn(move_money(Arc::clone(&shared), number, stopped.clone()));
        }
        for number in 0..AUDITORS {
            clients.spawn(audit(Arc::clone(&shared), number, stopped.clone()));
        }
        Self { shared, stop, clients }
    }

    /// Waits for `count` more transfers and a few more audits.
    pub async fn until_progress(&self, count: u64) {
        let (done, audits) = (self.shared.done.load(Ordering::Relaxed), self.shared.audits.load(Ordering::Relaxed));
        until("more transfers and audits succeed", WAIT_LIMIT, async || {
            let until_progress = self.shared.done.load(Ordering::Relaxed) >= done + count;
            (until_progress && self.shared.audits.load(Ordering::Relaxed) >= audits + 3).then_some(())
        })
        .await;
    }

    /// Returns and resets the longest time between two successful audits. During that time, an account was held or had
    /// no leader.
    pub fn take_longest_gap(&self) -> Duration {
        std::mem::take(&mut *self.shared.longest_gap.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops the clients and checks every balance against the committed transfers. Returns the numbers of transfers and
    /// audits.
    pub async fn close(mut self) -> (u64, u64) {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("no client of the bank panics");
        }
        let http = Http::default();
        let balances = until("the accounts can be read", WAIT_LIMIT, async || {
            read_all(&http, &self.shared.addresses[0]).await.map(|accounts| accounts.into_iter().map(|(at, _)| at))
        })
        .await;
        let mut expected = vec![OPENING_BALANCE; usize::try_from(ACCOUNTS).expect("the value is small")];
        let transfers = self.shared.transfers.lock().unwrap_or_else(PoisonError::into_inner);
        for (from, to, amount) in transfers.values() {
            expected[usize::try_from(*from).expect("the value is small")] -= amount;
            expected[usize::try_from(*to).expect("the value is small")] += amount;
        }
        assert_eq!(balances.collect::<Vec<_>>(), expected, "balances must match the committed transfers");
        (transfers.len() as u64, self.shared.audits.load(Ordering::Relaxed))
    }
}

/// Reads all balances and their versions in one transaction. Returns `None` if the request fails.
async fn read_all(http: &Http, address: &str) -> Option<Vec<(i64, u64)>> {
    let gets: Vec<_> = (0..ACCOUNTS).map(|number| json!({"get": {"key": account(number)}})).collect();
    let response = transact(http, address, &json!({ "then": gets })).await?;
    if response.status != 200 {
        assert!(response.status >= 429 || response.status == 409, "{} {}", response.status, response.text());
        return None;
    }
    Some(balances(&response.json()["results"]))
}

/// As [`read_all`], but with a listing. Its page must not show a part of a transfer either.
async fn list_all(http: &Http, address: &str) -> Option<Vec<(i64, u64)>> {
    let response = http.get(address, "/v1/kv?prefix=bank/&values=true&timeout=3s").await.ok()?;
    if response.status != 200 {
        assert!(response.status >= 429, "{} {}", response.status, response.text());
        return None;
    }
    Some(balances(&response.json()["items"]))
}

fn balances(accounts: &Value) -> Vec<(i64, u64)> {
    let read = |account: &Value| {
        let balance = account["value"].as_str().and_then(|text| text.parse().ok()).expect("an account has a balance");
        (balance, account["version"].as_u64().expect("an account has a version"))
    };
    accounts.as_array().expect("a list").iter().map(read).collect()
}

async fn transact(http: &Http, address: &str, body: &Value) -> Option<HttpResponse> {
    let headers = [("content-type", "application/json")];
    http.send(Method::POST, address, "/v1/txn?timeout=3s", &headers, body.to_string()).await.ok()
}

async fn audit(shared: Arc<Shared>, number: usize, stopped: watch::Receiver<bool>) {
    let http = Http::default();
    let mut turn = number;
    while !*stopped.borrow() {
        turn += 1;
        let address = &shared.addresses[turn % shared.addresses.len()];
        let accounts =
            if turn.is_multiple_of(2) { read_all(&http, address).await } else { list_all(&http, address).await };
        let Some(accounts) = accounts else {
            sleep(PAUSE).await;
            continue;
        };
        let total: i64 = accounts.iter().map(|(balance, _)| balance).sum();
        assert_eq!(
            total,
            OPENING_BALANCE * i64::try_from(ACCOUNTS).expect("the value is small"),
            "the total balance changed: {accounts:?}"
        );
        shared.audits.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        let before = shared.last_audit.lock().unwrap_or_else(PoisonError::into_inner).replace(now);
        let gap = before.map_or(Duration::ZERO, |before| now.saturating_duration_since(before));
        let mut longest = shared.longest_gap.lock().unwrap_or_else(PoisonError::into_inner);
        *longest = (*longest).max(gap);
    }
}

async fn move_money(shared: Arc<Shared>, number: usize, stopped: watch::Receiver<bool>) {
    let http = Http::default();
    let mut turn = number;
    while !*stopped.borrow() {
        turn += 1;
        let address = &shared.addresses[turn % shared.addresses.len()];
        let Some(accounts) = read_all(&http, address).await else {
            sleep(PAUSE).await;
            continue;
        };
        let id = format!("transfer-{}", shared.next_id.fetch_add(1, Ordering::Relaxed));
        let from = (turn as u64 * 7 + number as u64) % ACCOUNTS;
        let to = (from + 1 + turn as u64 % (ACCOUNTS - 1)) % ACCOUNTS;
        let amount = i64::try_from(turn % 17).expect("small");
        let condition = |at: u64| json!({"key": account(at), "version": accounts[at as usize].1});
        let put = |at: u64, change: i64| {
            let balance = (accounts[at as usize].0 + change).to_string();
            json!({"put": {"key": account(at), "value": balance}})
        };
        let body = json!({
            "id": id,
            "if": [condition(from), condition(to)],
            "then": [put(from, -amount), put(to, amount)],
        });
        if retry_until_decided(&http, &shared.addresses, turn, &body).await {
            let mut transfers = shared.transfers.lock().unwrap_or_else(PoisonError::into_inner);
            transfers.insert(id, (from, to, amount));
            shared.done.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Retries a transfer until its outcome is known. Returns whether it committed.
async fn retry_until_decided(http: &Http, addresses: &[String], turn: usize, body: &Value) -> bool {
    let began = Instant::now();
    for attempt in 0.. {
        let address = &addresses[(turn + attempt) % addresses.len()];
        let response = transact(http, address, body).await;
        match response.as_ref().map(|response| response.status) {
            Some(200) => return response.expect("a response").json()["committed"] == true,
            // A retry is safe on any member, because the id makes the transfer idempotent.
            Some(409 | 429 | 503 | 504 | 507) | None => sleep(PAUSE).await,
            Some(status) => panic!("{status} {}", response.expect("a response").text()),
        }
        assert!(
            began.elapsed() < WAIT_LIMIT,
            "the outcome of a transfer is unknown after {WAIT_LIMIT:?}: {response:?}"
        );
    }
    unreachable!("the loop only ends by returning")
}
