//! A bank whose clients use two stores. Each transfer leaves a receipt, so that a retry at the other store is safe.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ::http::Method;
use annulus_harness::{Http, HttpResponse, until};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::backups::scene::{Content, WAIT_LIMIT};

const ACCOUNTS: u64 = 12;
const CLIENTS: usize = 4;
/// Time between two requests of a client.
const PACE: Duration = Duration::from_millis(25);

pub(super) struct Bank {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    /// The address that has last served a write.
    current: AtomicUsize,
    has_stopped: AtomicBool,
    /// The source, the destination and the amount of each acknowledged transfer.
    transfers: Mutex<BTreeMap<String, (u64, u64, i64)>>,
    /// The time of the last transfer, and the longest time between two.
    gap: Mutex<Option<(Instant, Duration)>>,
    audits: AtomicU64,
    /// The audits that have read accounts at a standby.
    standby_audits: AtomicU64,
    tokens: AtomicU64,
}

fn account(number: u64) -> String {
    format!("bank/{number:02}")
}

impl Bank {
    /// Starts the clients. All accounts start at 0.
    pub(super) fn open(addresses: Vec<String>) -> Self {
        let (shared, mut clients) = (Arc::new(Shared { addresses, ..Shared::default() }), JoinSet::new());
        (0..CLIENTS).for_each(|number| drop(clients.spawn(Arc::clone(&shared).transfer(number))));
        clients.spawn(Arc::clone(&shared).audit());
        clients.spawn(Arc::clone(&shared).lock());
        Self { shared, clients }
    }

    /// Waits for more transfers, audits and grants of the lock.
    pub(super) async fn until_progress(&mut self) {
        let Shared { transfers, audits, tokens, .. } = &*self.shared;
        let counts = || [transfers.lock().unwrap().len() as u64 / 10, audits.load(Relaxed), tokens.load(Relaxed)];
        let before = counts();
        until("the bank makes progress", WAIT_LIMIT, async || {
            assert!(self.clients.try_join_next().is_none(), "a client has failed");
            counts().iter().zip(before).all(|(now, before)| *now > before + 1).then_some(())
        })
        .await;
    }

    /// Waits for another audit of a standby.
    pub(super) async fn until_standby_audit(&self) {
        let audits = || self.shared.standby_audits.load(Relaxed);
        let before = audits();
        until("the standby is audited", WAIT_LIMIT, async || (audits() > before).then_some(())).await;
    }

    /// Returns the longest time without a transfer since the last call.
    pub(super) fn take_longest_gap(&self) -> Duration {
        self.shared.gap.lock().unwrap().as_mut().map(|(_, longest)| std::mem::take(longest)).unwrap()
    }

    /// Stops the clients, and compares the store with the acknowledged transfers.
    pub(super) async fn close(self, content: impl Future<Output = Content>) -> usize {
        self.shared.has_stopped.store(true, Relaxed);
        self.clients.join_all().await;
        let (content, mut balances) = (content.await, BTreeMap::<String, i64>::new());
        let transfers = self.shared.transfers.lock().unwrap();
        for (receipt, (from, to, amount)) in transfers.iter() {
            assert!(content.contains_key(receipt.as_bytes()), "{receipt} is lost");
            *balances.entry(account(*from)).or_default() -= amount;
            *balances.entry(account(*to)).or_default() += amount;
        }
        for (account, balance) in balances {
            assert_eq!(content[account.as_bytes()].1, balance.to_string(), "{account}");
        }
        transfers.len()
    }
}

impl Shared {
    /// Sends a request to one member after another, until a primary has served it.
    async fn send(&self, http: &Http, method: Method, path: &str, body: Value) -> HttpResponse {
        let (mut pace, began) = (interval(PACE), Instant::now());
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        pace.tick().await;
        loop {
            pace.tick().await;
            let (at, headers) = (self.current.load(Relaxed), [("content-type", "application/json")]);
            let body = if body.is_null() { String::new() } else { body.to_string() };
            match http.send(method.clone(), &self.addresses[at], path, &headers, body).await {
                Ok(response) if response.status < 429 && !response.text().contains("txn-conflict") => return response,
                failed => assert!(began.elapsed() < WAIT_LIMIT, "{failed:?}"),
            }
            self.current.store((at + 1) % self.addresses.len(), Relaxed);
        }
    }

    async fn transfer(self: Arc<Self>, client: usize) {
        let http = Http::default();
        for number in (0..).take_while(|_| !self.has_stopped.load(Relaxed)) {
            let (receipt, from, amount) =
                (format!("receipt/{client}/{number}"), rand::random_range(0..ACCOUNTS), 1 + number % 17);
            let to = (from + rand::random_range(1..ACCOUNTS)) % ACCOUNTS;
            let add = |number, by: i64| json!({"increment": {"key": account(number), "by": by}});
            let then = [add(from, -amount), add(to, amount), json!({"put": {"key": receipt, "value": ""}})];
            let body = json!({"if": [{"key": receipt, "exists": false}], "then": then});
            let response = self.send(&http, Method::POST, "/v1/txn?timeout=3s", body).await;
            assert_eq!(response.status, 200, "{}", response.text());
            self.transfers.lock().unwrap().insert(receipt, (from, to, amount));
            let mut gap = self.gap.lock().unwrap();
            *gap = Some((Instant::now(), gap.map_or(Duration::ZERO, |(last, longest)| longest.max(last.elapsed()))));
        }
    }

    /// Checks the total in both stores. Only at a standby does a stale listing have one point, so the role is checked before and after it.
    async fn audit(self: Arc<Self>) {
        let (http, mut pace) = (Http::default(), interval(10 * PACE));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for address in self.addresses.iter().cycle().take_while(|_| !self.has_stopped.load(Relaxed)) {
            pace.tick().await;
            let list = async |options| {
                http.get(address, &format!("/v1/kv?prefix=bank/&values=true&timeout=3s{options}")).await.ok()
            };
            let is_standby =
                |page: &Option<HttpResponse>| page.as_ref().is_some_and(|page| page.text().contains("is a standby"));
            let mut page = list("").await;
            let is_stale = is_standby(&page);
            if is_stale {
                page = list("&consistency=stale").await;
                if !is_standby(&list("").await) {
                    continue;
                }
            }
            let Some(page) = page.filter(|page| page.status == 200) else { continue };
            let balance = |item: &Value| item["value"].as_str().unwrap().parse::<i64>().unwrap();
            assert_eq!(page.json()["items"].as_array().unwrap().iter().map(balance).sum::<i64>(), 0, "{}", page.text());
            self.audits.fetch_add(1, Relaxed);
            self.standby_audits.fetch_add((is_stale && page.json()["items"][0].is_object()).into(), Relaxed);
        }
    }

    /// Acquires and releases a lock, and checks that its tokens rise.
    async fn lock(self: Arc<Self>) {
        let (http, mut last) = (Http::default(), 0);
        while !self.has_stopped.load(Relaxed) {
            let response =
                self.send(&http, Method::POST, "/v1/locks/audit", json!({"owner": "a", "ttl_ms": 2000})).await;
            let Some(token) = response.json()["token"].as_u64().filter(|_| response.status < 300) else {
                continue;
            };
            assert!(token > std::mem::replace(&mut last, token), "tokens only rise");
            self.tokens.fetch_add(1, Relaxed);
            self.send(&http, Method::DELETE, &format!("/v1/locks/audit?token={token}"), Value::Null).await;
        }
    }
}
