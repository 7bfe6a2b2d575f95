//! `annulus keyspaces`, quotas and metrics.

use annulus_harness::{Etcd, until};
use serde_json::json;

use super::scene::{WAIT_LIMIT, assert_rejected, etcd, json_of, metric, open_store, shell};

#[tokio::test]
async fn keyspaces_are_created_changed_listed_and_deleted() {
    let store = open_store(1).await;
    let shell = shell(&store, 0);
    let mut unused = json_of(&shell, "keyspaces")["keyspaces"][0].take();
    unused["history_ms"] = json!(300_000);
    let mut changed = json_of(&shell, "keyspaces change default --history 5m");
    assert!(changed.as_object_mut().unwrap().remove("id").is_some_and(|id| id.is_u64()));
    assert_eq!(changed, unused);

    shell.check("keyspaces create shop --quota 64Mi", 0, "shop created");
    for (arguments, code, expected) in [
        ("create shop", 1, "#keyspace-exists"),
        ("create Shop", 2, "lower-case"),
        ("create bank --quota 65GiB", 1, "from 1MiB to 64GiB"),
        ("create bank --max-request-bytes 33MiB", 1, "to 32MiB"),
        ("create bank --max-txn-ops 127", 1, "from 128 to 10000"),
        ("change shop --history 1s", 1, "from 10s to 3650d"),
        ("change shop", 2, "--quota"),
        ("change bank --quota 1GiB", 1, "there is no keyspace `bank`"),
        ("delete shop", 2, "--yes"),
        ("delete bank --yes", 1, "#keyspace-not-found"),
        ("change shop --history 1d", 0, "shop changed"),
    ] {
        shell.check(&format!("keyspaces {arguments}"), code, expected);
    }
    let table = Vec::from_iter(shell.run("keyspaces list", 0).0.split_whitespace()).join(" ");
    assert!(table.contains("shop 0 0 B 64.00 MiB 1 1d 0 B"), "{table}");
    shell.check("keyspaces delete shop --yes", 0, "shop deleted");
    assert_eq!(json_of(&shell, "keyspaces"), json!({"keyspaces": [unused], "unavailable": []}));
}

#[tokio::test]
async fn a_full_keyspace_accepts_puts_after_a_delete_or_a_higher_quota() {
    let store = open_store(1).await;
    let (shell, etcd, value) = (shell(&store, 0), etcd(&store, 0), "x".repeat(600_000));
    shell.run("keyspaces change default --quota 1MiB", 0);
    assert_eq!(etcd.put("a", &value).await, Ok(2));
    assert_rejected(etcd.put("b", &value).await, "database space exceeded");
    assert_eq!(json_of(&shell, "status")["nearly_full_keyspaces"], json!([]));
    shell.run("put outside value", 0);
    etcd.call("kv/deleterange", json!({"key": Etcd::encode("a")})).await.unwrap();
    assert_eq!(etcd.put("b", &value).await, Ok(4));
    shell.run("keyspaces change default --quota 2MiB", 0);
    assert_eq!(etcd.put("c", &value).await, Ok(5));
    shell.check("keyspaces change default --quota 1MiB", 0, "larger than its quota");

    let listed = json_of(&shell, "keyspaces")["keyspaces"][0].take();
    assert!(listed["keys"] == 2 && listed["bytes"].as_u64() > Some(1_200_000), "{listed}");
    for field in ["bytes", "quota_bytes", "keys", "revision"] {
        until(field, WAIT_LIMIT, async || metric(&store, 0, field).await.filter(|found| listed[field] == *found)).await;
    }
    let warning = "full or nearly full: default 114 %";
    shell.check("keyspaces", 0, warning);
    until(warning, WAIT_LIMIT, async || shell.run("status", 0).0.contains(warning).then_some(())).await;
    assert_eq!(json_of(&shell, "status")["nearly_full_keyspaces"], json!([listed]));
    assert_eq!(etcd.put("c", &value[1..]).await, Ok(6));
    assert_rejected(etcd.put("c", &value).await, "database space exceeded");
    shell.run("keyspaces delete default --yes", 0);
    assert_eq!(etcd.get("c").await, None);
    shell.check("get outside", 0, "value");
}
