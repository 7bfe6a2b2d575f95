//! Every route with every right. `ANNULUS_REWRITE=1` writes the table `routes.txt`.

use std::fmt::Write;

use annulus_access::{Can, Grant};
use annulus_api::route::{Operation, Port, Route};
use annulus_harness::problem;
use serde_json::{Value, json};

use super::connection::Connection;
use super::secured::{Secured, owning, token_of};

const LEGEND: &str = "\
# ok: the request reaches its handler, and no part of it is denied. tls: 400 tls-required.
# Requests name keys and locks that start with `a`. Callers:
#   plain: the token of `all`, without TLS      none: no credentials      no-rule: a valid token
#   other: all rights on `b`      all: all rights on `a`      operator: its certificate      the rest: only that right
";

/// Labels, paths and bodies of requests. A new route with a parameter fails without them. None of them changes the members.
fn samples(route: Route, method: &str) -> Vec<(&'static str, &'static str, Value)> {
    let one = |path, body| vec![("", path, body)];
    let path = route.declaration().path;
    match route {
        Route::Key => one("/v1/kv/a", Value::Null),
        Route::List if method == "GET" => vec![
            ("", "/v1/kv?prefix=a", Value::Null),
            ("moment", "/v1/kv?prefix=a&moment=0000000000000001", Value::Null),
        ],
        Route::List => one("/v1/kv?prefix=a", Value::Null),
        Route::Batch => batches(path),
        Route::Touch => {
            let [a, b] = ["a", "b"].map(|key| json!({"key": key, "ttl_ms": null}));
            vec![("", path, json!({"keys": [a]})), ("a and b", path, json!({"keys": [a, b]}))]
        }
        Route::Lock if method == "DELETE" => one("/v1/locks/a?token=1", Value::Null),
        Route::Lock => one("/v1/locks/a", json!({"owner": "me", "ttl_ms": 1000})),
        Route::LockRenew => one("/v1/locks/a/renew", json!({"token": 1, "ttl_ms": 1000})),
        Route::Locks => one("/v1/locks?prefix=a", Value::Null),
        Route::Watch => vec![("keys", "/v1/watch?prefix=a", Value::Null), ("locks", "/v1/watch?locks=a", Value::Null)],
        Route::Renewals => one(path, json!({"locks": [{"name": "a", "token": 1, "ttl_ms": 1000}]})),
        Route::NewTxn => transactions(path),
        Route::Txn => one("/v1/txn/a", Value::Null),
        Route::Moments => one(path, json!({"keep_ms": 1})),
        Route::Moment => one("/v1/moments/0000000000000001", Value::Null),
        Route::AdminMoments => one("/admin/v1/moments?timeout=never", Value::Null),
        Route::AdminCheck => one("/admin/v1/check?timeout=never", Value::Null),
        Route::AdminKeyspace => one("/admin/v1/keyspaces/none", Value::Null),
        Route::AdminMoment => one("/admin/v1/moments/none", Value::Null),
        Route::AdminRecords => one("/admin/v1/moments/none/records", Value::Null),
        Route::AdminKeyspaceRecords => one("/admin/v1/moments/none/keyspaces", Value::Null),
        Route::AdminLoadedRecords => one("/admin/v1/restore/keyspaces/NONE/records", Value::Null),
        Route::AdminRestoreKeyspace => one("/admin/v1/restore/keyspaces/NONE", Value::Null),
        Route::AdminMember => one("/admin/v1/members/none", Value::Null),
        Route::AdminDrain => one("/admin/v1/members/none/drain", Value::Null),
        Route::AdminEvict => one("/admin/v1/leaders/evict?for=never", Value::Null),
        Route::Usage => one("/v1/usage?prefix=a", Value::Null),
        Route::Audit => vec![("key", "/v1/audit?key=a", Value::Null), ("prefix", "/v1/audit?prefix=a", Value::Null)],
        Route::ConsoleFile => one("/ui/index.html", Value::Null),
        Route::OpenWatch | Route::KeyspaceKeys | Route::KeyspaceLocks | Route::KeyspaceRevisions => {
            one(route.path_with("none").leak(), Value::Null)
        }
        Route::KeyspaceLeases => one("/v1/keyspaces/none/leases?id=1", Value::Null),
        Route::Kept | Route::Unknown => unreachable!("members do not serve these"),
        _ if path.contains('{') => panic!("{route:?} needs a sample"),
        _ => one(path, Value::Null),
    }
}

fn batches(path: &'static str) -> Vec<(&'static str, &'static str, Value)> {
    vec![
        ("get", path, json!({"items": [{"get": {"key": "a"}}]})),
        ("put", path, json!({"items": [{"put": {"key": "a", "value": ""}}]})),
        ("delete", path, json!({"items": [{"delete": {"key": "a"}}]})),
    ]
}

fn transactions(path: &'static str) -> Vec<(&'static str, &'static str, Value)> {
    let (put, get) = (json!([{"put": {"key": "a", "value": "1"}}]), json!([{"get": {"key": "a"}}]));
    vec![
        ("put", path, json!({"then": put})),
        ("put, keep", path, json!({"then": [{"put": {"key": "a", "value": "1", "ttl": "keep"}}]})),
        ("get", path, json!({"then": get})),
        ("delete", path, json!({"then": [{"delete": {"key_base64": "YQ=="}}]})),
        ("increment", path, json!({"then": [{"increment": {"key": "a"}}]})),
        ("if key, put", path, json!({"if": [{"key": "a", "exists": true}], "then": put})),
        ("if lock, put", path, json!({"if": [{"lock": "a", "token": 1}], "then": put})),
        ("get, else put", path, json!({"if": [{"key": "a", "exists": true}], "then": get, "else": put})),
    ]
}

/// Labels, heads and bodies for an operation, also with `HEAD` and with fences.
fn requests(route: Route, Operation { method, is_fenced, .. }: &Operation) -> Vec<(String, String, String)> {
    let (pattern, mut requests) = (route.declaration().path, Vec::new());
    for (index, (label, path, body)) in samples(route, method).into_iter().enumerate() {
        let body = if *method == "POST" && !body.is_null() { body.to_string() } else { String::new() };
        let (label, head) = (format!("{method} {pattern} {label}"), format!("{method} {path}"));
        requests.push((label.clone(), head.clone(), body.clone()));
        if *method == "GET" && route.is_v1() {
            requests.push((format!("HEAD {pattern}"), format!("HEAD {path}"), String::new()));
        }
        for lock in ["a", "b"].iter().filter(|_| *is_fenced && index == 0) {
            requests.push((
                format!("{}, fence {lock}", label.trim()),
                format!("{head}\nannulus-fence: {lock}=1"),
                body.clone(),
            ));
        }
    }
    requests
}

async fn decision(secured: &Secured, address: &str, caller: &str, head: &str, body: &str) -> &'static str {
    let (tls, user) = match caller {
        "plain" => (None, Some("all")),
        "none" => (Some(secured.connector(None)), None),
        "operator" => (Some(secured.operator()), None),
        user => (Some(secured.connector(None)), Some(user)),
    };
    let response = Connection::open(address, tls.as_ref(), user.map(token_of)).await.unwrap().send(head, body).await;
    match response.status {
        401 => "401",
        403 => "403",
        200 if head.contains("renewals") && response.json()["locks"][0]["problem"]["status"] == 403 => "403",
        200 if head.contains("/v1/batch") && response.json()["status"] == 403 => "403",
        400 if head.starts_with("HEAD") && tls.is_none() => "tls",
        400 if problem(&response) == "tls-required" => "tls",
        400 | 500.. if head.contains(" /v1/") => panic!("{head}: {}", response.text()),
        _ => "ok",
    }
}

#[tokio::test]
async fn every_route_allows_only_its_rights() {
    let names = Can::ALL.map(|can| can.to_string());
    let only = Can::ALL.map(|can| match can {
        Can::Read | Can::Write => vec![Grant::keys("a", &[can])],
        Can::Hold | Can::Inspect => vec![Grant::locks("a", &[can])],
        Can::Admin | Can::Metrics => vec![Grant::store(&[can])],
    });
    let mut users = vec![("no-rule", Vec::new()), ("other", owning("b")), ("all", owning("a"))];
    users.extend(names.iter().map(String::as_str).zip(only));
    let secured = Secured::with_users(1, &users).await;
    let callers: Vec<_> =
        ["plain", "none"].into_iter().chain(users.iter().map(|(user, _)| *user)).chain(["operator"]).collect();
    let (mut table, spec) = (LEGEND.to_owned(), secured.store.spec(0));
    for (port, address) in [(Port::Client, &spec.client_address), (Port::Admin, &spec.admin_address)] {
        writeln!(table, "\n{:38}{}", format!("{port:?} port"), callers.join("  ")).unwrap();
        for route in Route::ALL.iter().filter(|route| route.declaration().ports.contains(&port)) {
            for (label, head, body) in
                route.declaration().operations.iter().flat_map(|operation| requests(*route, operation))
            {
                let mut row = format!("{label:38}");
                for caller in &callers {
                    write!(row, "{:1$}", decision(&secured, address, caller, &head, &body).await, caller.len() + 2)
                        .unwrap();
                }
                writeln!(table, "{}", row.trim_end()).unwrap();
            }
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/processes/long/security/routes.txt");
    if std::env::var_os("ANNULUS_REWRITE").is_some() {
        std::fs::write(path, &table).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == table, "{path} differs from:\n{table}");
}
