//! A member whose disk keyspaces fill gives a large partition to another member.

use std::time::Duration;

use annulus_core::id::PartitionId;
use annulus_core::map::balance::BALANCE_LEVEL;
use annulus_harness::{Etcd, Http, SmallDisk, Store, skip, until};
use http::Method;
use serde_json::{Value, json};

use super::scene::{WAIT_LIMIT, json_of, put, shell};

/// Time for the wait of the balancer, and for the moves.
const BALANCE_LIMIT: Duration = Duration::from_secs(150);

async fn holders(store: &Store, partition: PartitionId) -> Vec<usize> {
    let ring = until("a member has the ring", WAIT_LIMIT, async || store.ring(0).await).await;
    ring.assignments()[partition.0 as usize].replicas.iter().map(|id| store.index_of(&id.to_string())).collect()
}

#[tokio::test]
async fn a_keyspace_leaves_a_full_disk_once() {
    if !SmallDisk::can_mount() {
        return skip("the balance of disks, because it needs the permission to mount");
    }
    let mut store = Store::with_partitions(4, 8).await;
    store.until_format_level(BALANCE_LEVEL).await;
    let partition = annulus_core::ring::partition_of(b"default", 8);
    let (before, mut disks) = (holders(&store, partition).await, Vec::new());
    for index in 0..4 {
        store.end(index).await;
        disks.push(SmallDisk::replace(store.data(index), if index == before[0] { 160 } else { 1024 }));
        store.start(index);
        store.until_ready(index).await;
    }
    let (etcd, value, mut keys) = (Etcd::at(&store.spec(before[1]).client_address), "v".repeat(1 << 20), 0);
    let used = async || {
        let status =
            Http::default().send(Method::GET, &store.spec(before[0]).admin_address, "/admin/v1/status", &[], "").await;
        status.unwrap().json()["data_bytes"].as_u64().unwrap()
    };
    while keys < 114 {
        put(&etcd, &format!("key/{keys}"), &value).await;
        keys += 1;
    }

    let (admin, full) = (shell(&store, before[1]), store.spec(before[0]).name.clone());
    let exchanges = async || {
        let history = Http::default().get(&store.spec(before[1]).admin_address, "/admin/v1/history").await.ok()?.json();
        Some(Vec::from_iter(history["events"].as_array()?.iter().filter(|it| it["reason"] == "balance").cloned()))
    };
    let plan: Value = until("an exchange starts", BALANCE_LIMIT, async || {
        Some(json_of(&admin, "plan")).filter(|plan| plan["settled"] == json!(false))
    })
    .await;
    let reason = plan["reason"].as_str().unwrap();
    assert!(reason.starts_with(&format!("the disk of {full} is ")) && reason.contains(" MiB of keyspaces"), "{plan}");
    store.until_settled(plan["epoch"].as_u64().unwrap()).await;
    until("the disk has room", WAIT_LIMIT, async || (used().await < 80 << 20).then_some(())).await;
    assert!(!holders(&store, partition).await.contains(&before[0]));
    assert_eq!(exchanges().await.unwrap().len(), 1);
    assert_eq!(etcd.get(&format!("key/{}", keys - 1)).await, Some(value));
}
