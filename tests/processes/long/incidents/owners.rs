//! The clients of locks, leases and watches. Each incident has a decoy, and the command line asks another member than the clients use.

use annulus_access::{Can, Grant, PrefixRule, Subject};
use annulus_client::Client;
use annulus_client::watch::Kind;
use annulus_etcd::messages::WatchCreateRequest;
use annulus_harness::{ChildGuard, Etcd, Events, Shell, Sidecar, Store, free_ports, problem, until};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::scene::{WAIT_LIMIT, change_access, connect, store, until_reported};
use crate::etcd_watches::clients::{self, Watches, one_key};
use crate::keyspaces::scene::{etcd, json_of, put, shell};
use crate::security::connection::Connection;
use crate::security::secured::{Secured, owning};

/// Sends a call of the etcd API as the client with this `User-Agent`.
async fn call(member: &mut Connection, agent: &str, path: &str, body: Value) -> Value {
    member.expect(200, &format!("POST /v3/{path}\nuser-agent: {agent}"), body).await.json()
}

/// Grants a lease, and attaches a key to it.
async fn attach(member: &mut Connection, agent: &str, lease: i64, key: &str) {
    call(member, agent, "lease/grant", json!({"ID": lease, "TTL": 600})).await;
    call(member, agent, "kv/put", json!({"key": Etcd::encode(key), "lease": lease})).await;
}

async fn until_listed(shell: &Shell<'_>, arguments: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(arguments, WAIT_LIMIT, async || Some(json_of(shell, arguments)).filter(&holds)).await
}

/// Returns the output of a command without its head, and with single spaces.
fn rows(shell: &Shell<'_>, arguments: &str) -> Vec<String> {
    shell.run(arguments, 0).0.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
}

fn watch_of<'a>(list: &'a Value, agent: &str) -> &'a Value {
    let has_agent = |watch: &&Value| watch["client"]["agent"].as_str().is_some_and(|text| text.contains(agent));
    list["watches"].as_array().unwrap().iter().find(has_agent).unwrap_or(&Value::Null)
}

/// Writes until the first watch is that of the client `stuck`, and the others have no lag. Checks that its lag grows without writes.
async fn until_stuck(shell: &Shell<'_>, arguments: &str, mut write: impl AsyncFnMut()) -> Value {
    let lag = |list: &Value, agent| watch_of(list, agent)["lag_ms"].as_u64().unwrap();
    let first = until("the watch lags", WAIT_LIMIT, async || {
        write().await;
        Some(lag(&json_of(shell, arguments), "stuck")).filter(|lag_ms| *lag_ms > 2000)
    })
    .await;
    let is_clear = |list: &Value| lag(list, "stuck") > first + 500 && lag(list, "idle") + lag(list, "busy") == 0;
    let list = until_listed(shell, arguments, is_clear).await;
    assert!(watch_of(&list, "idle")["age_ms"].as_u64() >= watch_of(&list, "stuck")["age_ms"].as_u64(), "{list}");
    assert!(rows(shell, arguments)[0].contains("127.0.0.1 (stuck)"), "{list}");
    list["watches"][0].clone()
}

/// Waits until a member has closed the connection of the client that does not read, and has `count` watches.
async fn until_freed(store: &Store, index: usize, count: f64) {
    store.until_logged(index, "a connection is closed").await;
    let has_count = async || (store.metric(index, "annulus_watches_open").await == Some(count)).then_some(());
    until("the watch is freed", WAIT_LIMIT, has_count).await;
}

#[tokio::test]
async fn the_holder_of_a_lock_is_not_the_waiter_that_sorts_first_or_sends_more() {
    let mut store = store(&[]).await;
    put(&etcd(&store, 0), "ready", "").await;
    let (mut one, mut other, ask) = (connect(&store, 1).await, connect(&store, 2).await, shell(&store, 0));
    ask.check("locks --keyspace default", 0, "annulus leases --keyspace default PREFIX");
    call(&mut other, "granter", "lease/grant", json!({"ID": 0xff, "TTL": 600})).await;
    call(&mut one, "holder", "lease/keepalive", json!({"ID": 0xff})).await;
    call(&mut one, "holder", "lock/lock", json!({"name": Etcd::encode("jobs/nightly"), "lease": 0xff})).await;
    attach(&mut other, "waiter", 1, "jobs/nightly/1").await;
    for _ in 0..10 {
        call(&mut other, "waiter", "lease/keepalive", json!({"ID": 1})).await;
    }
    let campaign = json!({"name": Etcd::encode("jobs/leader"), "value": Etcd::encode("me")});
    call(&mut one, "candidate\tX", "election/campaign", campaign).await;
    attach(&mut one, "patroni", 2, "service/leader").await;

    let listed = rows(&ask, "locks --keyspace default");
    assert!(listed[0].starts_with("jobs/nightly lock 1 ff ") && listed[0].ends_with("(holder)"), "{listed:?}");
    assert!(listed[1].starts_with("jobs/leader election 0 ") && listed[1].contains("(candidate"), "{listed:?}");
    assert!(listed.len() == 2 && !ask.run("locks --keyspace default", 0).0.contains('\t'), "{listed:?}");
    let listed = rows(&ask, "locks --keyspace default jobs/nightly --waiters");
    assert!(listed[1].starts_with("jobs/nightly lock waits 1 1 ") && listed[1].ends_with("(waiter)"), "{listed:?}");
    let listed = rows(&ask, "leases --keyspace default service/");
    assert!(listed.len() == 1 && listed[0].ends_with("127.0.0.1 (patroni) service/leader"), "{listed:?}");
    ask.check("leases --keyspace default --limit 3", 0, "the list is not complete: the keyspace has 4 leases");
    ask.check("leases --keyspace none", 1, "there is no keyspace `none`");

    ask.check("leases revoke ff --keyspace default", 2, "(holder)  jobs/nightly/ff");
    ask.check("leases revoke 00000000000000ff --keyspace default --yes", 0, "is revoked");
    ask.check("leases revoke ff --keyspace default --yes", 1, "has no lease ff");
    ask.check("leases revoke x --keyspace default --yes", 1, "hexadecimal");
    assert!(rows(&ask, "locks --keyspace default jobs/n")[0].ends_with("(waiter)"));

    // The only member that knows the next client of this id is lost.
    connect(&store, 0).await.expect(200, "DELETE /v1/keyspaces/default/leases?id=2", "").await;
    attach(&mut other, "successor", 2, "again").await;
    assert!(rows(&ask, "leases --keyspace default again")[0].contains("(successor)"));
    store.kill(2);
    let path = "/v1/keyspaces/default/leases?id=2";
    let list = until_reported(&mut one, path, |list| list["missing"] == json!([store.spec(2).name])).await;
    assert_eq!((&list["leases"][0]["id"], &list["leases"][0]["client"]), (&json!("2"), &Value::Null));
}

#[tokio::test]
async fn the_holder_of_a_v1_lock_is_not_the_waiter_that_sorts_first() {
    let store = store(&[]).await;
    connect(&store, 1).await.expect(200, "POST /v1/locks/job", json!({"owner": "zoe", "ttl_ms": 600_000})).await;
    let (mut other, wish) = (connect(&store, 2).await, json!({"owner": "abe", "ttl_ms": 1000, "wait_ms": 60_000}));
    let _waiting = JoinSet::from_iter([async move { other.try_send("POST /v1/locks/job", wish).await.is_ok() }]);
    until_reported(&mut connect(&store, 0).await, "/v1/locks/job", |lock| lock["waiting_count"] == 1).await;
    let listed = rows(&shell(&store, 0), "locks job --waiters");
    assert!(
        listed[0].starts_with("job holds exclusive zoe") && listed[1].contains("waits 1 exclusive abe"),
        "{listed:?}"
    );
}

#[tokio::test]
async fn a_v1_watch_whose_client_does_not_read_lags_and_can_be_ended() {
    let store = store(&[]).await;
    let watch = async |query: &str, agent: &str| -> Events {
        connect(&store, 1).await.watch(&format!("GET /v1/watch?values=true&{query}\nuser-agent: {agent}")).await
    };
    let (_idle, mut busy) = (watch("prefix=quiet/", "idle").await, watch("prefix=a/", "busy").await);
    let _reading = JoinSet::from_iter([async move { while busy.try_next().await.is_some() {} }]);
    let (mut stuck, mut writer, ask) = (watch("prefix=a/", "stuck").await, connect(&store, 2).await, shell(&store, 0));
    let write = async || {
        for _ in 0..4 {
            writer.send("PUT /v1/kv/a/large", "x".repeat(200_000)).await;
        }
    };
    let listed = until_stuck(&ask, "watches", write).await;
    assert_eq!(listed["names"], json!([{"name": "a/", "kind": "prefix"}]));
    assert_eq!((&listed["member"], &listed["lag_revisions"]), (&json!(store.spec(1).name), &Value::Null));
    ask.check("watches --limit 1", 0, "the list has 1 of 3 watches");
    assert_eq!(json_of(&ask, "watches --keyspace default")["total"], 0);

    let id = listed["id"].as_str().unwrap();
    ask.check(&format!("watches end {id}"), 2, "(stuck)");
    ask.check(&format!("watches end {id} --yes"), 0, "is ended");
    until_freed(&store, 1, 2.0).await;
    while let Some(event) = stuck.try_next().await {
        assert_ne!(event.name, "error", "the connection was closed before the client read again");
    }
    ask.check(&format!("watches end {id} --yes"), 1, "no open watch");
    for id in [id, "nonsense", "0000000000000001-1"] {
        assert_eq!(problem(&writer.expect(404, &format!("DELETE /v1/watches/{id}"), "").await), "watch-not-found");
    }
}

#[tokio::test]
async fn a_stream_of_a_keyspace_whose_client_does_not_read_lags_and_can_be_ended() {
    let store = store(&[]).await;
    let (writer, ask) = (etcd(&store, 2), shell(&store, 0));
    let first = put(&writer, "ready", "").await + 1;
    let watch = async |agent, create| {
        Watches::over(clients::connect(&store.spec(1).client_address).await, "user-agent", agent, create).await
    };
    let (mut idle, mut busy) = (watch("idle", one_key("quiet")).await, watch("busy", one_key("large")).await);
    let _reading = JoinSet::from_iter([async move { while busy.next().await.is_ok() {} }]);
    let mut stuck = watch("stuck", one_key("0")).await;
    for key in ["1", "2", "3", "4", "5", "6", "7", "8", "large"] {
        stuck.create(one_key(key)).await;
    }
    let write = async || {
        for _ in 0..2 {
            writer.put("large", &"x".repeat(200_000)).await.unwrap();
        }
    };
    let listed = until_stuck(&ask, "watches --keyspace default", write).await;
    assert_eq!((&listed["names"][0], &listed["name_count"]), (&json!({"name": "large", "kind": "key"}), &json!(10)));
    let last = put(&writer, "large", "").await;
    let behind = |list: &Value| watch_of(list, "stuck")["lag_revisions"].as_u64().unwrap();
    let list = until_listed(&ask, "watches", |list| Some(behind(list)) > listed["lag_revisions"].as_u64()).await;
    assert!(listed["lag_revisions"].as_u64() > Some(0) && behind(&list) < last - first, "{list}");

    for agent in ["stuck", "idle"] {
        ask.run(&format!("watches end {} --yes", watch_of(&list, agent)["id"].as_str().unwrap()), 0);
    }
    until_freed(&store, 1, 1.0).await;
    assert!(idle.next().await.unwrap_err().starts_with("14 an"), "clients of etcd reconnect after `Unavailable`");
    let mut next = first;
    let error = loop {
        match stuck.next().await {
            Ok(response) => next += response.events.len() as u64,
            Err(error) => break error,
        }
    };
    assert!(!error.contains("administrator"), "the connection was closed before the client read again");
    let resumed = WatchCreateRequest { start_revision: next.cast_signed(), ..one_key("large") };
    let (mut resumed, mut revisions) = (watch("stuck", resumed).await, Vec::new());
    while revisions.last() < Some(&last) {
        let events = resumed.next().await.unwrap().events;
        revisions.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision.cast_unsigned()));
    }
    assert_eq!(revisions, Vec::from_iter(next..=last));
}

#[tokio::test]
async fn an_observer_of_an_election_is_listed_and_can_be_ended() {
    let store = store(&[]).await;
    put(&etcd(&store, 0), "leader/1", "me").await;
    let (socket, name) =
        (clients::connect(&store.spec(1).client_address).await, json!({"name": Etcd::encode("leader")}));
    let (mut observer, ask) = (clients::Lines::over(socket, None, "election/observe", name).await, shell(&store, 0));
    observer.next().await.unwrap();
    let list = until_listed(&ask, "watches", |list| list["watches"][0]["lag_ms"] == 0).await;
    assert_eq!(list["watches"][0]["names"], json!([{"name": "leader", "kind": "election"}]));
    ask.run(&format!("watches end {} --yes", list["watches"][0]["id"].as_str().unwrap()), 0);
    assert!(observer.next().await.unwrap_err().contains("an administrator has ended this watch"));
}

#[tokio::test]
async fn our_clients_name_themselves_and_lose_no_event_when_their_watches_are_ended() {
    let store = store(&[]).await;
    let (client, ask) = (Client::builder(store.addresses(&[1])).build().unwrap(), shell(&store, 0));
    let mut watch = client.watch().key("k").start().await.unwrap();
    let command = shell(&store, 2).start("watch other/");
    let (_command, sidecar) = (ChildGuard(command), Sidecar::of(store.addresses(&[2]), "pod").await);
    let mut relayed = Events::open_with(&sidecar.address(), "key=k", &[("user-agent", "shop/1")]).await;
    relayed.next().await;
    let agents = ["annulus-client/", "shop/1", concat!("annulus/", env!("CARGO_PKG_VERSION"), " (watch)")];
    for _ in 0..2 {
        let list = until_listed(&ask, "watches", |list| agents.iter().all(|it| !watch_of(list, it).is_null())).await;
        for agent in agents {
            ask.run(&format!("watches end {} --yes", watch_of(&list, agent)["id"].as_str().unwrap()), 0);
        }
        let written = client.put("k", "").await.unwrap().version;
        let mut event = watch.next().await.unwrap();
        while event.kind == Kind::Progress {
            event = watch.next().await.unwrap();
        }
        assert!(matches!(&event.kind, Kind::Put(entry) if entry.version == written), "{event:?}");
        assert_eq!(relayed.change().await.data["version"], written.0);
    }
}

#[tokio::test]
async fn a_sidecar_passes_on_the_agent_of_a_client_of_etcd_and_continues_its_ended_watch() {
    let store = store(&[]).await;
    let (first, address) = (put(&etcd(&store, 0), "ready", "").await + 1, format!("127.0.0.1:{}", free_ports(&[0])));
    let environment =
        vec![("ANNULUS_SIDECAR_KEYSPACE", "default".into()), ("ANNULUS_SIDECAR_ETCD_LISTEN", address.clone().into())];
    let (_sidecar, ask) = (Sidecar::with(store.addresses(&[1]), "pod", environment).await, shell(&store, 0));
    let mut watch = Watches::over(clients::connect(&address).await, "user-agent", "shop/1", one_key("k")).await;
    let list = json_of(&ask, "watches --keyspace default");
    ask.run(&format!("watches end {} --yes", watch_of(&list, "shop/1")["id"].as_str().unwrap()), 0);
    attach(&mut Connection::open(&address, None, None).await.unwrap(), "shop/2", 1, "k").await;
    watch.expect_revisions(first, first).await;
    assert_eq!(json_of(&ask, "leases --keyspace default")["leases"][0]["client"]["agent"], "shop/2");
}

#[tokio::test]
async fn the_audit_names_the_client_that_deleted_a_key_of_a_keyspace() {
    let store = store(&[]).await;
    change_access(&store, "audit a/ --keyspace default").await;
    put(&etcd(&store, 0), "ready", "").await;
    let (mut one, mut other, ask) = (connect(&store, 1).await, connect(&store, 2).await, shell(&store, 0));
    let key = |name| json!({"key": Etcd::encode(name)});
    for _ in 0..10 {
        call(&mut other, "writer", "kv/put", key("a/deleted")).await;
    }
    let absent = json!([{"key": Etcd::encode("a/deleted"), "target": "VERSION", "version": 0}]);
    let delete = json!({"compare": absent, "success": [{"request_delete_range": key("a/deleted")}]});
    call(&mut other, "failed", "kv/txn", delete).await;
    call(&mut one, "culprit", "kv/deleterange", key("a/deleted")).await;
    call(&mut other, "late", "kv/deleterange", key("a/deleted")).await;
    for (lease, name) in [(1, "a/revoked"), (2, "a/ended"), (3, "a/unlocked")] {
        attach(&mut other, "writer", lease, name).await;
    }
    call(&mut one, "culprit", "lease/revoke", json!({"ID": 1})).await;
    assert_ne!(other.send("POST /v3/lease/revoke", json!({"ID": 1})).await.status, 200);
    ask.run("leases revoke 2 --keyspace default --yes", 0);
    call(&mut one, "culprit", "lock/unlock", key("a/unlocked")).await;
    call(&mut other, "late", "lock/unlock", key("a/unlocked")).await;
    call(&mut other, "late", "kv/put", key("a/last")).await;
    let count = |log: &Value| log["events"].as_array().unwrap().len();
    until_listed(&ask, "audit --keyspace default", |log| count(log) >= 18).await;
    for (key, action, agent) in [
        ("a/deleted", "delete", "(culprit)"),
        ("a/revoked", "revoke", "(culprit)"),
        ("a/ended", "revoke", "(leases revoke))"),
        ("a/unlocked", "delete", "(culprit)"),
    ] {
        let listed = rows(&ask, &format!("audit {key} --keyspace default"));
        assert!(listed[0].contains(&format!(" {action} {key} ")) && listed[0].contains(agent), "{listed:?}");
        assert!(listed[1].contains(" put ") && listed[1].contains("(writer)"), "{listed:?}");
    }
    call(&mut one, "sweeper", "kv/deleterange", json!({"key": Etcd::encode("a/"), "range_end": Etcd::encode("a0")}))
        .await;
    until_listed(&ask, "audit --keyspace default", |log| count(log) >= 19).await;
    ask.check("audit a/deleted --keyspace default", 0, "even if the key did not exist then");
}

#[tokio::test]
async fn a_keyspace_that_is_created_again_has_no_old_clients_and_only_an_administrator_ends_its_leases() {
    let store = store(&[]).await;
    let (mut one, ask) = (connect(&store, 1).await, shell(&store, 0));
    assert_eq!(json_of(&ask, "leases --keyspace default")["leases"], json!([]));
    attach(&mut one, "old", 7, "k").await;
    ask.run("keyspaces delete default --yes", 0);
    attach(&mut connect(&store, 2).await, "new", 7, "k").await;
    assert_eq!(json_of(&ask, "leases --keyspace default")["leases"][0]["client"]["agent"], "new");

    ask.run("keyspaces create shop", 0);
    let revoke = "DELETE /v1/keyspaces/shop/leases?id=7";
    assert!(one.expect(403, revoke, "").await.text().contains("use the admin port"));
    let mut admin = Connection::open(&store.spec(0).admin_address, None, None).await.unwrap();
    assert_eq!(problem(&admin.expect(404, revoke, "").await), "lease-not-found");
    admin.expect(400, "DELETE /v1/keyspaces/shop/leases", "").await;
}

/// Starts a store in which alice and bob share the keyspace `shop`, and carol has `bank`.
async fn teams() -> Secured {
    let teams = [("alice", "apple/", "shop"), ("bob", "berry/", "shop"), ("carol", "cherry/", "bank")];
    let mut users = Vec::from(teams.map(|(user, prefix, _)| (user, owning(prefix))));
    users.push(("root", vec![Grant::store(&[Can::Admin])]));
    let secured = Secured::with_users(3, &users).await;
    let mut admin = secured.admin(0).await;
    let mut policy = admin.expect(200, "GET /admin/v1/policy", "").await.json();
    for (user, prefix, keyspace) in teams {
        let allow = vec![Grant::keys(prefix, &[Can::Read, Can::Write])];
        policy["prefix_rules"][user] = json!(PrefixRule::new(vec![Subject::user(user)], keyspace, allow));
    }
    let version = admin.expect(200, "PUT /admin/v1/policy", policy).await.json()["version"].take();
    secured.until_all("the policy is in effect", |status| version == status.policy_version).await;
    for name in ["shop", "bank"] {
        admin.expect(200, &format!("POST /admin/v1/keyspaces/{name}"), json!({})).await;
    }
    secured
}

#[tokio::test]
async fn a_team_sees_and_ends_nothing_of_another_and_an_administrator_is_audited() {
    let secured = teams().await;
    let mut root = secured.user(0, "root").await;
    let mut watches = Vec::new();
    for (lease, (user, prefix)) in (1..).zip([("alice", "apple"), ("bob", "berry"), ("carol", "cherry")]) {
        attach(&mut secured.user(1, user).await, "app", lease, &format!("{prefix}/lock/{lease}")).await;
        watches.push(secured.user(1, user).await.watch("GET /v1/watch").await);
    }
    let mut alice = secured.user(2, "alice").await;
    for path in ["watches?limit=1", "keyspaces/shop/leases?limit=1", "keyspaces/shop/locks?limit=1"] {
        let own = alice.expect(200, &format!("GET /v1/{path}"), "").await.text();
        assert!(own.contains("apple/") && own.contains("alice") && !own.contains("\"more\":true"), "{own}");
        assert!(["berry", "bob", "cherry", "carol"].iter().all(|name| !own.contains(name)), "{own}");
    }
    assert_eq!(alice.expect(200, "GET /v1/keyspaces/shop/leases?id=2", "").await.json()["leases"], json!([]));
    let all = root.expect(200, "GET /v1/watches", "").await.json();
    let of_bob = all["watches"].as_array().unwrap().iter().find(|watch| watch["client"]["subject"] == "bob").unwrap();
    let id = of_bob["id"].as_str().unwrap();
    assert_eq!(alice.expect(200, &format!("GET /v1/watches?id={id}"), "").await.json()["total"], 0);
    let (end, revoke) = (format!("DELETE /v1/watches/{id}"), "DELETE /v1/keyspaces/shop/leases?id=2");
    let others = ["GET /v1/watches?keyspace=bank", "GET /v1/keyspaces/bank/leases", "GET /v1/keyspaces/bank/locks"];
    for request in [&[end.as_str(), revoke, "DELETE /v1/keyspaces/bank/leases?id=3"][..], &others].concat() {
        alice.expect(403, request, "").await;
    }
    for list in ["locks", "leases"] {
        alice.expect(403, &format!("GET /v1/keyspaces/shop/{list}?prefix=berry/"), "").await;
    }
    secured.audited("may revoke the lease 2 of `shop`").await;
    secured.audited("may end a watch").await;

    root.expect(200, &end, "").await;
    assert!(watches[1].change().await.text("type").ends_with("watch-ended"));
    assert_eq!(root.expect(200, revoke, "").await.json()["keys"], json!([{"name": "berry/lock/2"}]));
    let log = secured.audited(r#""kind":"lease""#).await;
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let describe =
        |line: Value| json!([line["subject"], line["status"], line["ends"]["id"], line["ends"]["client"]["subject"]]);
    let ended = Vec::from_iter(lines.filter(|line| line["ends"].is_object()).map(describe));
    assert_eq!(ended, [json!(["root", 200, id, "bob"]), json!(["root", 200, "2", "bob"])]);
}
