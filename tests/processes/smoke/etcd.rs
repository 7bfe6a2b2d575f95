//! The etcd API as JSON. `tests/clients/etcd` uses etcd's own clients.

use annulus_harness::{Dev, Etcd};
use serde_json::json;

#[tokio::test]
async fn every_member_serves_the_keys_and_leases_of_a_keyspace() {
    let dev = Dev::ready().await;
    let [first, second, third] = [0, 1, 2].map(|member| Etcd::at(&dev.address(member)));
    let lease = first.until_served("lease/grant", json!({"TTL": 600})).await["ID"].take();
    // Together, the values need more than one page.
    let value = Etcd::encode(&"x".repeat(300_000));
    for key in ["a", "b"] {
        second.until_served("kv/put", json!({"key": Etcd::encode(key), "value": value, "lease": lease})).await;
    }
    let all = third.all().await;
    assert!(all["count"] == "2" && all["kvs"][1]["value"] == value && all["kvs"][1]["lease"] == lease);
    assert_eq!(third.until_served("lease/keepalive", json!({"ID": lease})).await["result"]["TTL"], "600");

    let members = first.until_served("cluster/member/list", json!({})).await;
    assert_eq!(members["header"]["cluster_id"], all["header"]["cluster_id"]);
    assert!(members["members"].to_string().contains(&format!("\"http://{}\"", dev.address(2))), "{members}");
}
