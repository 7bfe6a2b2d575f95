//! Keyspaces that a certificate owns, or that a sidecar selects by name.

use std::path::PathBuf;

use annulus_access::{Can, KeyspaceRule, Subject};
use annulus_harness::{Credentials, Dev, Etcd, Http, Sidecar, free_ports, until};
use annulus_tls::issue::{Authority, Pair, Validity};
use annulus_tls::{Connector, Options, Pem, unix_time};
use serde_json::json;

use super::access::{owner, tenants};
use super::scene::{WAIT_LIMIT, assert_rejected};
use crate::etcd_watches::clients::{Lines, connect};
use crate::security::connection::Connection;

async fn sidecar(dev: &Dev, user: &str, keyspace: &str) -> (Sidecar, String) {
    let address = format!("127.0.0.1:{}", free_ports(&[0]));
    let mut environment = dev.shell().add_user(user).credentials.environment();
    environment.extend([
        ("ANNULUS_SIDECAR_KEYSPACE", PathBuf::from(keyspace)),
        ("ANNULUS_SIDECAR_ETCD_LISTEN", address.clone().into()),
    ]);
    (Sidecar::with(dev.addresses(), "pod", environment).await, address)
}

#[tokio::test]
async fn a_sidecar_serves_only_the_keyspace_that_it_names_and_may_use() {
    let (mut dev, [alice, ..]) = tenants().await;
    let ((sidecar, own), (other, foreign)) = (sidecar(&dev, "alice", "shop").await, sidecar(&dev, "bob", "shop").await);
    assert_rejected(Etcd::at(&foreign).put("owner", "bob").await, "permission denied");
    until("the sidecar names the cause", WAIT_LIMIT, async || {
        other.log().contains("no access rule gives").then_some(())
    })
    .await;
    let etcd = Etcd::at(&own);
    assert_eq!(etcd.get("owner").await.as_deref(), Some("alice"));
    let members = etcd.call("cluster/member/list", json!({})).await.unwrap();
    assert_eq!(members["members"][0]["clientURLs"], json!([format!("http://{own}")]));

    let watch = json!({"create_request": {"key": Etcd::encode("owner")}});
    let mut lines = Lines::over(connect(&own).await, None, "watch", watch).await;
    assert_eq!(lines.next().await.unwrap()["created"], true);
    let killed = dev.kill(0);
    dev.until_restarted(0, killed).await;
    let large = "v".repeat(1 << 20);
    let revision = super::scene::put(&etcd, "owner", &large).await;
    let event = lines.next().await.unwrap()["events"][0]["kv"].take();
    assert!(Etcd::number(&event["mod_revision"]) <= revision && Etcd::decode(&event["value"]) == large);
    for number in 0..8 {
        alice.put(&format!("large/{number}"), &large).await.unwrap();
    }
    // The response is larger than a message that the sidecar collects.
    assert_eq!(etcd.all().await["kvs"].as_array().unwrap().len(), 9);

    // The keyspace is created again while the sidecar can't see that.
    sidecar.pause();
    let killed = dev.kill(0);
    dev.until_restarted(0, killed).await;
    dev.shell().run("keyspaces delete shop --yes --keep-rules", 0);
    dev.shell().run("keyspaces create shop", 0);
    sidecar.resume();
    let end = loop {
        match lines.next().await.unwrap() {
            line if line["events"].is_array() => {}
            line => break line,
        }
    };
    assert!(end["canceled"] == true && Etcd::number(&end["compact_revision"]) > 0, "{end}");
    let metrics = Http::default().get(&sidecar.status_address(), "/metrics").await.unwrap().text();
    assert!(metrics.contains(r#"annulus_sidecar_etcd_calls_total{method="etcd_put",code="0"}"#), "{metrics}");
}

#[tokio::test]
async fn the_certificate_of_a_keyspace_ends_with_its_rule_also_in_an_open_store() {
    let (dev, _) = tenants().await;
    let read = |name: &str| std::fs::read_to_string(dev.data().join("tls").join(name)).unwrap();
    let authority = Authority(Pair { certificate: read("ca.crt"), key: read("ca.key") });
    let identity = authority.user("system:keyspace:1", Validity::starting(unix_time(), 3600)).unwrap().to_pem();
    let tls =
        Connector::new(Options { ca: Some(Pem::Text(read("ca.crt"))), identity: Some(identity), server_name: None })
            .unwrap();
    let admin = Credentials::builder(&dev.credentials(), &dev.addresses()).build().unwrap().admin().await.unwrap();
    let set_rule = async |rule: Option<KeyspaceRule>| {
        let mut full = admin.full_policy().await.unwrap();
        full.policy.clients = annulus_access::Clients::Open;
        full.keyspace_rules = Some(rule.into_iter().map(|rule| ("own".to_owned(), rule)).collect());
        admin.put_full_policy(&full).await.unwrap();
    };
    set_rule(Some(KeyspaceRule::new(vec![Subject::user("system:keyspace:1")], "bank", &[Can::Read]))).await;
    let mut connection = Connection::open(&dev.address(0), Some(&tls), None).await.unwrap();
    assert_eq!(owner(&mut connection, "").await.as_deref(), Ok("bob"));
    for name in ["shop", "default"] {
        assert_rejected(owner(&mut connection, &format!("annulus-keyspace: {name}")).await, "permission denied");
    }
    connection.expect(400, "GET /v1/kv/owner\nannulus-keyspace: bank", "").await;
    set_rule(None).await;
    assert_rejected(owner(&mut connection, "").await, "permission denied");
}
