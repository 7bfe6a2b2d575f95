//! Translates the operations of the protocol into calls of the library.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use annulus_client::batch::{self, Operation};
use annulus_client::lock::{Fence, Lock};
use annulus_client::txn::Outcome;
use annulus_client::watch::{Event, Follow, Kind, Watch};
use annulus_client::{Client, Condition, Entry, Error, Item, Moment, PutOptions, Scan, Version};
use serde_json::{Value, json};

/// The reason why an operation has no result.
pub enum Failure {
    Library(Error),
    Cancelled,
    Unsupported,
    Panicked,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Library(error)
    }
}

type Result<T = Value> = std::result::Result<T, Failure>;

enum Source {
    Watch(Watch),
    Follow(Follow),
}

/// Objects of one type, by the names that the scenario has given them.
struct Named<T>(Mutex<HashMap<String, T>>);

impl<T> Default for Named<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Named<T> {
    fn add(&self, name: &Value, object: T) -> Value {
        self.0.lock().unwrap().insert(text(name).to_owned(), object);
        Value::Null
    }

    fn with<R>(&self, name: &Value, read: impl FnOnce(&T) -> R) -> Option<R> {
        self.0.lock().unwrap().get(name.as_str()?).map(read)
    }

    fn take(&self, name: &Value) -> T {
        self.0.lock().unwrap().remove(text(name)).expect("the scenario has created it")
    }
}

/// The objects of the library that the scenario has created.
#[derive(Default)]
pub struct Objects {
    clients: Named<Client>,
    locks: Named<Lock>,
    /// The client and the fence of each lock, also after its release.
    fences: Named<(Client, Fence)>,
    watches: Named<Arc<tokio::sync::Mutex<Source>>>,
    moments: Named<Moment>,
}

impl Objects {
    pub async fn run(&self, request: &Value) -> Result {
        let client = || self.clients.with(&request["client"], Client::clone).expect("the scenario has connected");
        let moment = self.moments.with(&request["moment"], Moment::clone);
        let (key, prefix) = (text(&request["key"]), text(&request["prefix"]));
        Ok(match text(&request["op"]) {
            "connect" => self.clients.add(&request["client"], connect(request)?),
            "close" => forget(self.clients.take(&request["client"])),
            "get" => {
                let item = if let Some(moment) = moment { moment.get(key).await? } else { client().get(key).await? };
                item.map_or(Value::Null, item_json)
            }
            "scan" => scan(moment, client, prefix).await?,
            "put" => self.put(request, client).await?,
            "delete" => json!(client().delete(key).await?),
            "batch" => batch(&client(), request).await,
            "increment" => increment(&client(), key, request["by"].as_i64().expect("a number")).await?,
            "txn" => txn(&client(), request).await?,
            "acquire" => self.acquire(client(), request).await?,
            "held" => json!(self.locks.with(&request["lock"], Lock::is_held).unwrap_or_default()),
            "release" => self.locks.take(&request["lock"]).release().await.map(|()| Value::Null)?,
            "forget" => forget(self.locks.take(&request["lock"])),
            "watch" => {
                let watch = client().watch().prefix(prefix).values(true).current(request["current"] == true);
                let watch = request["after"].as_str().into_iter().fold(watch, |watch, id| watch.after(id));
                self.watches.add(&request["watch"], Arc::new(Source::Watch(watch.start().await?).into()))
            }
            "follow" => {
                self.watches.add(&request["watch"], Arc::new(Source::Follow(client().follow(prefix).await?).into()))
            }
            "next" => match &mut *self.watches.with(&request["watch"], Arc::clone).expect("a watch").lock().await {
                Source::Watch(watch) => event(watch.next().await?),
                Source::Follow(follow) => values(follow.next().await?),
            },
            "moment" => self.moments.add(&request["moment"], client().moment(millis(&request["keep_ms"])).await?),
            "end" => moment.expect("a moment").end().await.map(|()| Value::Null)?,
            "misuse" => misuse(text(&request["case"]), key).await?,
            _ => return Err(Failure::Unsupported),
        })
    }

    async fn put(&self, request: &Value, client: impl Fn() -> Client) -> Result {
        let (client, fence) = match self.fences.with(&request["lock"], Clone::clone) {
            Some((client, fence)) => (client, Some(fence)),
            None => (client(), None),
        };
        let options = put_options(request, fence);
        let written = client.put_with(text(&request["key"]), text(&request["value"]).to_owned(), &options).await?;
        Ok(json!(written.version.0))
    }

    async fn acquire(&self, client: Client, request: &Value) -> Result {
        let wish =
            client.lock(text(&request["name"])).ttl(millis(&request["ttl_ms"])).wait(millis(&request["wait_ms"]));
        let lock = if request["shared"] == true { wish.shared() } else { wish }.acquire().await?;
        let token = lock.token();
        self.fences.add(&request["lock"], (client, lock.fence()));
        self.locks.add(&request["lock"], lock);
        Ok(json!(token))
    }
}

fn connect(request: &Value) -> Result<Client> {
    let endpoints = request["endpoints"].as_array().expect("a list").iter().map(text);
    let mut builder = Client::builder(endpoints).idempotent_writes(true).follow_replaced_store(true);
    builder = request.get("timeout_ms").map(millis).into_iter().fold(builder, |builder, time| builder.deadline(time));
    builder = request["ca"].as_str().into_iter().fold(builder, |builder, file| builder.ca_file(file));
    Ok(request["token_file"].as_str().into_iter().fold(builder, |builder, file| builder.token_file(file)).build()?)
}

async fn scan(moment: Option<Moment>, client: impl Fn() -> Client, prefix: &str) -> Result {
    let scan = Scan { prefix: prefix.to_owned().into(), values: true, ..Scan::default() };
    let mut pages = if let Some(moment) = moment { moment.pages(scan) } else { client().pages(scan) };
    let mut entries = Vec::new();
    while let Some(page) = pages.next().await? {
        entries.extend(page.entries);
    }
    Ok(values(entries))
}

async fn batch(client: &Client, request: &Value) -> Value {
    let operations =
        request["items"].as_array().expect("a list").iter().map(|item| match (text(&item["op"]), text(&item["key"])) {
            ("get", key) => Operation::get(key),
            ("put", key) => Operation::put_with(key, text(&item["value"]).to_owned(), put_options(item, None)),
            (_, key) => Operation::delete(key),
        });
    let results = client.batch(operations).await.into_iter().map(|result| match result {
        Ok(batch::Outcome::Get(item)) => json!({"ok": item.map(item_json)}),
        Ok(batch::Outcome::Put(written)) => json!({"ok": written.version.0}),
        Ok(batch::Outcome::Delete(existed)) => json!({"ok": existed}),
        Ok(_) => json!({"error": "other"}),
        Err(error) => json!({"error": meaning(&error)}),
    });
    results.collect()
}

fn put_options(request: &Value, fence: Option<Fence>) -> PutOptions {
    let condition = match request["if_version"].as_u64() {
        Some(version) => Condition::Version(Version(version)),
        None if request["if_absent"] == true => Condition::Absent,
        None => Condition::Always,
    };
    PutOptions { ttl: request.get("ttl_ms").map(millis), condition, fence, ..PutOptions::default() }
}

fn item_json(item: Item) -> Value {
    json!({"value": lossy(&item.value), "version": item.version.0})
}

async fn increment(client: &Client, key: &str, by: i64) -> Result {
    let results = client.txn().increment(key, by).send().await?.results;
    let sum = results.into_iter().flatten().find_map(Outcome::into_item).flatten().expect("the new value");
    Ok(json!(lossy(&sum.value).parse::<i64>().expect("a number")))
}

async fn txn(client: &Client, request: &Value) -> Result {
    let mut txn = client.txn();
    for condition in request["if"].as_array().into_iter().flatten() {
        let key = text(&condition["key"]);
        txn = match (condition["version"].as_u64(), condition["exists"].as_bool()) {
            (Some(version), _) => txn.if_version(key, Version(version)),
            (_, Some(exists)) => txn.if_exists(key, exists),
            _ => txn.if_value(key, text(&condition["value"])),
        };
    }
    let puts = request["then"].as_array().into_iter().flatten();
    let report = puts.fold(txn, |txn, put| txn.put(text(&put["key"]), text(&put["value"]))).report().await?;
    let failed: Vec<_> = report.failed_conditions.iter().map(|condition| condition.index).collect();
    Ok(json!({"committed": report.done.committed, "failed": failed}))
}

async fn misuse(case: &str, key: &str) -> Result {
    match case {
        "empty-endpoint" => Ok(Client::builder([""]).build()?.put(key, "x").await.map(|_| Value::Null)?),
        // Options are fields of structs, a condition is an enum, a `Duration` has no sign, and a key is bytes.
        "endpoints-as-list" | "unknown-option" | "foreign-option" | "two-conditions" | "negative-ttl"
        | "text-as-flag" | "number-as-key" => Ok(json!("compiler")),
        _ => Err(Failure::Unsupported),
    }
}

fn event(Event { id, kind, .. }: Event) -> Value {
    match kind {
        Kind::Put(Entry { key, value, .. }) => {
            json!({"kind": "put", "id": id, "key": lossy(&key), "value": lossy(&value.unwrap_or_default())})
        }
        Kind::Delete { key, .. } => json!({"kind": "delete", "id": id, "key": lossy(&key)}),
        Kind::Reset { reason, .. } => json!({"kind": "reset", "id": id, "reason": reason}),
        _ => json!({"kind": "progress", "id": id}),
    }
}

fn values(entries: Vec<Entry>) -> Value {
    entries.into_iter().map(|entry| (lossy(&entry.key), lossy(&entry.value.unwrap_or_default()))).collect()
}

fn forget<T>(_object: T) -> Value {
    Value::Null
}

fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn millis(field: &Value) -> Duration {
    Duration::from_millis(field.as_u64().expect("a number of milliseconds"))
}

/// Returns the name of an error in the protocol.
pub fn meaning(error: &Error) -> &'static str {
    match error {
        Error::ConditionFailed { .. } => "condition-failed",
        Error::LockHeld(_) => "lock-held",
        Error::StaleToken(_) | Error::LockNotHeld(_) => "lock-lost",
        Error::OutcomeUnknown { .. } => "outcome-unknown",
        error if error.is_denied() || error.is_tls_failure() => "denied",
        Error::Unavailable { .. } | Error::TxnConflict { .. } => "unavailable",
        Error::InvalidKey(_) | Error::InvalidOption { .. } | Error::Refused(_) => "invalid",
        _ => "other",
    }
}
