//! The steps to mutual TLS, and the rotation of certificates.

use std::cell::Cell;

use annulus_access::MemberTlsStep::{Accept, Connect, Off, Required};
use annulus_access::{ClientTls, Clients};
use annulus_harness::{alone, print_note, problem};
use annulus_tls::Certificate;
use annulus_tls::issue::Authority;
use futures_util::future::join_all;
use serde_json::json;

use super::connection::Connection;
use super::secured::{LONG_ELECTION_TIMEOUT, Secured, add_user, member_pair, one_day, owning};

/// Runs `changes` while each connection writes. Two thirds of the writes are forwarded over links. None may fail.
async fn under_load(what: &str, connections: Vec<Connection>, changes: impl Future<Output = ()>) {
    let (is_done, writes) = (Cell::new(false), Cell::new(0));
    let write = async |mut connection: Connection| {
        while !is_done.get() {
            connection.expect(201, &format!("PUT /v1/kv/{}", writes.replace(writes.get() + 1)), "value").await;
        }
    };
    let changing = async {
        changes.await;
        is_done.set(true);
    };
    tokio::join!(join_all(connections.into_iter().map(write)), changing);
    assert!(writes.get() > 100);
    print_note(format!("{what}: {} writes, none failed", writes.get()));
}

#[tokio::test]
async fn no_request_fails_on_the_way_to_mutual_tls_and_back() {
    let _turn = alone().await;
    let secured = Secured::open(3).await;
    let plain =
        async |index: usize| Connection::open(&secured.store.spec(index % 3).client_address, None, None).await.unwrap();
    let steps = async {
        for step in [Accept, Connect, Accept, Off, Accept, Connect, Required] {
            secured.change(|policy| policy.tls.members = step).await;
            secured
                .until_all("the links follow", |status| status.plain_links == if step < Connect { 2 } else { 0 })
                .await;
        }
    };
    under_load("TLS steps", join_all((0..9).map(plain)).await, steps).await;
    assert!((0..3).all(|index| !secured.store.log(index).contains("link down")));
    assert_eq!(problem(&secured.try_change(|policy| policy.tls.members = Connect).await), "invalid-policy");
    let mut admin = Connection::open(&secured.store.spec(0).admin_address, None, None).await.unwrap();
    admin.expect(200, "GET /metrics", "").await;
    admin.expect(400, "GET /admin/v1/status", "").await;

    // A write that is repeated after the last change is still recognised.
    secured.change(|policy| add_user(policy, "alice", &owning(""))).await;
    let (mut alice, put) = (secured.user(0, "alice").await, "PUT /v1/kv/once\nidempotency-key: once");
    alice.expect(201, put, "").await;
    secured.change(|policy| policy.clients = Clients::Authenticated).await;
    alice.expect(201, put, "").await;
}

#[tokio::test]
async fn a_step_waits_for_all_members_and_locks_no_administrator_out() {
    let mut secured = Secured::open(3).await;
    assert_eq!(problem(&secured.try_change(|policy| policy.tls.members = Connect).await), "invalid-policy");
    let restart = async |secured: &mut Secured, environment: &[_]| {
        secured.store.end(2).await;
        secured.store.set_environment(2, environment);
        secured.store.start(2);
    };
    restart(&mut secured, &[LONG_ELECTION_TIMEOUT]).await;
    secured.store.until_ready(2).await;
    let waits = secured.try_change(|policy| policy.tls.members = Accept).await;
    assert!(problem(&waits) == "tls-step-waits" && waits.text().contains("node-3"), "{}", waits.text());

    let environment = secured.environment.clone();
    restart(&mut secured, &environment).await;
    secured.change(|policy| policy.tls.members = Accept).await;
    secured.change(|policy| policy.tls.members = Connect).await;
    let version = secured.change(|policy| policy.tls.clients = ClientTls::Off).await;
    assert_eq!(problem(&secured.user(0, "alice").await.send("GET /v1/ring", "").await), "tls-disabled");
    let mut plain = Connection::open(&secured.store.spec(0).admin_address, None, None).await.unwrap();
    let policy = json!({"clients": "Open", "tls": {"clients": "Off", "members": "Required"}});
    plain.expect(409, "PUT /admin/v1/policy", json!({"version": version - 1, "policy": policy})).await;
    plain.expect(403, "PUT /admin/v1/policy", json!({"version": version, "policy": policy})).await;

    restart(&mut secured, &[LONG_ELECTION_TIMEOUT]).await;
    assert!(!secured.store.until_exited(2).await.success());
    assert!(secured.store.log(2).contains("start this member with --tls-cert"));
}

#[tokio::test]
async fn no_request_fails_while_certificates_and_the_ca_rotate() {
    let _turn = alone().await;
    let mut secured = Secured::with_users(3, &[("alice", owning(""))]).await;
    let connections = join_all((0..6).map(|index| secured.user(index % 3, "alice"))).await;
    let (old, new) = (secured.ca.clone(), Authority::new("test", one_day()).unwrap());
    let rotation = async {
        secured.write("ca.crt", &format!("{}{}", old.0.certificate, new.0.certificate));
        secured.until_all("both CAs are trusted", |status| status.authorities.len() == 2).await;
        let pair = member_pair(&new);
        secured.write("member.crt", &pair.certificate);
        secured
            .until_all("the mismatched key is reported", |status| {
                status.problem.as_ref().is_some_and(|text| text.contains("does not belong"))
            })
            .await;
        secured.user(0, "alice").await.expect(200, "GET /v1/ring", "").await;
        secured.write("member.key", &pair.key);
        let fingerprint = Certificate::all_in(pair.certificate.as_bytes()).pop().map(|read| read.fingerprint);
        secured
            .until_all("the certificate is in use", |status| {
                status.certificate == fingerprint && status.problem.is_none()
            })
            .await;
        secured.write("ca.crt", &new.0.certificate);
        secured.ca = new;
        secured.until_all("the old CA is gone", |status| status.authorities.len() == 1).await;
    };
    under_load("rotation", connections, rotation).await;
    let outdated = secured.connector(Some(&old.user("alice", one_day()).unwrap()));
    let connected = Connection::open(&secured.store.spec(0).client_address, Some(&outdated), None).await;
    assert!(async { connected?.try_send("GET /v1/ring", "").await }.await.is_err());
    secured.store.kill(0);
    secured.store.start(0);
    secured.store.until_ready(0).await;
}
