//! Each subject reaches only the keyspace of its rule.

use std::fs;

use annulus_access::Subject;
use annulus_harness::{Credentials, Dev, Etcd, Http, until};
use annulus_tls::issue::Validity;
use annulus_tls::{Connector, Options, Pem, unix_time};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::scene::{WAIT_LIMIT, assert_rejected, json_of};
use crate::security::connection::Connection;
use crate::security::secured::{Secured, owning};

const DENIED: &str = "permission denied";
const RULES: &str = "
metadata: {name: shop}
spec: {subjects: [{user: alice}], allow: [{keys: shop/, can: [read]}, {keyspace: shop, can: [read, write]}]}
---
metadata: {name: bank}
spec: {subjects: [{user: bob}], allow: [{keyspace: bank, can: [read, write]}]}
---
metadata: {name: audit}
spec: {subjects: [{user: carol}], allow: [{keyspace: shop, can: [read]}]}
";

fn client(dev: &Dev, credentials: Credentials) -> Etcd {
    Etcd::with(Http::with_credentials(credentials), &dev.address(0))
}

fn anonymous(dev: &Dev) -> Etcd {
    client(dev, Credentials { token_file: None, ..dev.credentials() })
}

/// Starts a store with [`RULES`], and returns the clients of alice, bob and carol. The key `owner` is in both keyspaces.
pub(crate) async fn tenants() -> (Dev, [Etcd; 3]) {
    let mut dev = Dev::new().await;
    dev.set_members(1);
    dev.set_tls(true);
    dev.start();
    dev.until_ready().await;
    let admin = dev.shell();
    admin.write("rules.yaml", RULES);
    admin.check("access apply -f rules.yaml", 0, "rule `audit` does not exist; run `annulus keyspaces create shop`");
    let users = ["alice", "bob", "carol"].map(|user| client(&dev, admin.add_user(user).credentials));
    assert_rejected(users[0].put("owner", "alice").await, "keyspace");
    assert_eq!(json_of(&admin, "keyspaces")["keyspaces"], json!([]));
    for (user, name, keyspace) in [(&users[0], "alice", "shop"), (&users[1], "bob", "bank")] {
        admin.run(&format!("keyspaces create {keyspace}"), 0);
        assert_eq!(user.put("owner", name).await, Ok(2));
    }
    (dev, users)
}

/// Opens a connection, with the certificate of a user or without one.
async fn connect(dev: &Dev, user: Option<&str>) -> Connection {
    let file = |name: &str| Pem::File(dev.data().join("tls").join(name));
    let identity = user.map(|user| (file(&format!("user-{user}.crt")), file(&format!("user-{user}.key"))));
    let tls = Connector::new(Options { ca: Some(file("ca.crt")), identity, server_name: None }).unwrap();
    Connection::open(&dev.address(0), Some(&tls), None).await.unwrap()
}

pub(super) async fn owner(connection: &mut Connection, headers: &str) -> Result<String, String> {
    let response =
        connection.send(&format!("POST /v3/kv/range\n{headers}"), json!({"key": Etcd::encode("owner")})).await;
    if response.status == 200 { Ok(Etcd::decode(&response.json()["kvs"][0]["value"])) } else { Err(response.text()) }
}

#[tokio::test]
async fn subjects_share_no_keys_revisions_or_leases_and_a_reader_changes_nothing() {
    let (dev, [alice, bob, carol]) = tenants().await;
    let (before, lease, key) = (bob.all().await, json!({"ID": 7, "TTL": 600}), json!({"key": Etcd::encode("owner")}));
    alice.call("lease/grant", lease.clone()).await.unwrap();
    assert_eq!(alice.put("more", "").await, Ok(3));
    assert_eq!(bob.all().await, before);
    assert_rejected(bob.call("lease/revoke", json!({"ID": 7})).await, "lease not found");
    bob.call("lease/grant", lease).await.unwrap();

    for (path, body) in [
        ("kv/put", key.clone()),
        ("kv/deleterange", key.clone()),
        ("kv/txn", json!({"failure": [{"request_txn": {"success": [{"request_put": key}]}}]})),
        ("kv/compaction", json!({"revision": 3})),
        ("lease/grant", json!({"TTL": 600})),
        ("lease/revoke", json!({"ID": 7})),
        ("lock/lock", json!({"name": Etcd::encode("job"), "lease": 7})),
        ("election/campaign", json!({"name": Etcd::encode("job"), "lease": 7})),
    ] {
        assert_rejected(carol.call(path, body).await, DENIED);
    }
    assert_eq!(carol.get("owner").await.unwrap(), "alice");
    assert_eq!(carol.all().await["header"]["revision"], "3");

    // The administrator has all rights on the keys of `/v1`, and a keyspace gives none of them.
    assert_rejected(client(&dev, dev.credentials()).call("kv/range", key.clone()).await, DENIED);
    // `etcdctl endpoint health` accepts that error, and then lists the alarms.
    assert_eq!(client(&dev, dev.credentials()).call("maintenance/alarm", json!({})).await, Ok(json!({"header": {}})));
    assert_rejected(anonymous(&dev).call("maintenance/alarm", json!({})).await, "user name is empty");
    assert_rejected(anonymous(&dev).call("kv/range", key).await, "user name is empty");
    for command in ["get owner", "keyspaces", "keyspaces delete bank --yes"] {
        dev.shell().check(&format!("{command} --token-file bob.token"), 1, "403");
    }
}

#[tokio::test]
async fn certificates_and_passwords_select_the_keyspace_until_they_are_revoked() {
    let (dev, _) = tenants().await;
    let admin = dev.shell();
    admin.run("certs --dir store/tls --user bob", 0);
    let (mut bob, mut alice) = (connect(&dev, Some("bob")).await, connect(&dev, None).await);
    assert_eq!(owner(&mut bob, "").await.unwrap(), "bob");

    let log_in = async |password: &str| {
        anonymous(&dev).call("auth/authenticate", json!({"name": "alice", "password": password})).await
    };
    assert_rejected(log_in("a-password-that-is-wrong").await, "authentication failed");
    let session = log_in(fs::read_to_string(admin.folder.join("alice.token")).unwrap().trim()).await.unwrap();
    let headers = ["token:", "authorization:", "authorization: Bearer"]
        .map(|start| format!("{start} {}", session["token"].as_str().unwrap()));
    for header in &headers {
        assert_eq!(owner(&mut alice, header).await.unwrap(), "alice");
    }

    admin.run("access delete bank", 0);
    assert_rejected(owner(&mut bob, "").await, DENIED);
    admin.run("access token revoke alice", 0);
    assert_rejected(owner(&mut alice, &headers[0]).await, "invalid auth token");
}

#[tokio::test]
async fn an_open_store_serves_default_only_to_callers_without_credentials() {
    let (dev, [alice, bob, carol]) = tenants().await;
    dev.shell().run("security set --clients Open", 0);
    assert_eq!(anonymous(&dev).put("owner", "all").await, Ok(2));
    assert_rejected(client(&dev, dev.credentials()).put("owner", "admin").await, DENIED);
    assert_eq!(alice.get("owner").await.unwrap(), "alice");
    assert_rejected(carol.put("owner", "carol").await, DENIED);
    dev.shell().run("access token revoke bob", 0);
    assert_rejected(bob.put("owner", "bob").await, "invalid auth token");
}

#[tokio::test]
async fn a_password_without_tls_does_not_lead_to_default() {
    let (dev, _) = tenants().await;
    dev.shell().run("security set --clients Open --tls-clients Optional", 0);
    let plain = Etcd::at(dev.addresses()[0].trim_start_matches("https://"));
    assert_rejected(
        plain.call("auth/authenticate", json!({"name": "alice", "password": "any"})).await,
        "only with TLS",
    );
}

#[tokio::test]
async fn rules_for_keyspaces_survive_a_client_that_does_not_know_them() {
    let (dev, [alice, bob, _]) = tenants().await;
    let admin = dev.shell();
    admin.check("access apply -f rules.yaml", 0, "shop unchanged");
    assert_eq!(admin.run("access list", 0).1, "");
    admin.check("access list", 0, "read,write keyspace \"bank\"");
    assert_eq!(
        json_of(&admin, "access list")["shop"]["allow"][1],
        json!({"keyspace": "shop", "can": ["read", "write"]})
    );
    admin.check("access check carol read --keyspace shop", 0, "allowed by audit");
    admin.check("access check carol write --keyspace shop", 1, "denied");
    admin.write("second.yaml", "spec: {subjects: [{user: bob}], allow: [{keyspace: shop, can: [read]}]}");
    admin.check("access apply -f second.yaml", 1, "`bob` gets `bank` from rule `bank` and `shop` from rule `second`");

    let client = dev.credentials().builder(&dev.addresses()).build().unwrap().admin().await.unwrap();
    let mut full = client.full_policy().await.unwrap();
    full.keyspace_rules.as_mut().unwrap().get_mut("audit").unwrap().subjects.push(Subject::user("bob"));
    assert_rejected(client.put_full_policy(&full).await.map_err(|error| error.to_string()), "only one keyspace");

    // These two methods and their types are those of older releases.
    let mut older = client.policy().await.unwrap();
    assert_eq!(client.put_policy(&older).await.unwrap(), older.version);
    older.policy.rules.remove("shop").unwrap();
    client.put_policy(&older).await.unwrap();
    until("alice is denied", WAIT_LIMIT, async || {
        alice.put("a", "").await.err().filter(|error| error.contains(DENIED))
    })
    .await;
    assert_eq!(bob.put("a", "").await, Ok(3));
}

#[tokio::test]
async fn a_grpc_connection_ends_shortly_before_its_certificate_expires() {
    let secured = Secured::with_users(1, &[("alice", owning("a"))]).await;
    for (seconds, ends) in [(3600, false), (25, true)] {
        let tls = secured.connector(Some(&secured.ca.user("alice", Validity::starting(unix_time(), seconds)).unwrap()));
        let socket = TcpStream::connect(&secured.store.spec(0).client_address).await.unwrap();
        let io = TokioIo::new(tls.connect("127.0.0.1", socket).await.unwrap());
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        let connection = tokio::spawn(connection);
        let mut check_health = async || {
            let request =
                Request::post("https://test/grpc.health.v1.Health/Check").header("content-type", "application/grpc");
            sender.send_request(request.body(Full::<Bytes>::from(vec![0; 5])).unwrap()).await?.collect().await
        };
        assert_eq!(check_health().await.unwrap().trailers().unwrap()["grpc-status"], "0");
        if ends {
            timeout(WAIT_LIMIT, connection).await.expect("the member ends the connection").unwrap().unwrap();
        }
        for _ in 0..3 {
            assert_eq!(check_health().await.is_err(), ends);
        }
    }
}
