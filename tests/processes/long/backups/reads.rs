//! `backup get` and `backup scan` on an encrypted archive in a bucket.

use std::time::Duration;

use annulus_client::PutOptions;
use annulus_harness::Etcd;
use serde_json::{Value, json};

use super::archive::next_point;
use super::scene::{Storage, client, content, fill, store};

#[tokio::test]
async fn deleted_keys_are_read_at_an_archived_time_without_a_store() {
    let (storage, dev) = (Storage::start(), store(1, 8).await);
    let (client, etcd) = (client(&dev), Etcd::at(&dev.address(0)));
    let put = async |key: &str, value: &str| {
        etcd.until_served("kv/put", json!({"key": Etcd::encode(key), "value": Etcd::encode(value), "lease": 26})).await
    };
    fill(&client, 200, 100).await;
    etcd.until_served("lease/grant", json!({"ID": 26, "TTL": 3600})).await;
    put("b", "in the backup").await;
    let archiver = storage.spawn(Some(&dev), "create URL --key-file key --continuous --interval 200ms");
    next_point(&storage).await;
    let expiring = PutOptions { ttl: Some(Duration::from_secs(3600)), ..PutOptions::default() };
    client.put_with("data/00007", "archived", &expiring).await.unwrap();
    client.delete("data/00008").await.unwrap();
    let revision = Etcd::number(&put("a", "archived").await["header"]["revision"]);
    let (expected, time) = (content(&dev).await, next_point(&storage).await);
    client.delete_some("data/00007", None).await.unwrap();
    client.admin().await.unwrap().delete_keyspace("default").await.unwrap();
    next_point(&storage).await;
    drop((archiver, dev));

    let before = format!("--key-file key --time {time}");
    storage.check(None, "get URL data/00007 --key-file key", 1, "not found");
    storage.check(None, "get URL data/00007", 2, "--key-file");
    storage.check(None, &format!("get URL data/00008 {before}"), 1, &format!("as of {time}"));
    let item = storage.json(None, &format!("get URL data/00007 {before} --result-file result"));
    assert!(
        item["value"] == "archived" && (3_400_000..=3_600_000).contains(&item["ttl_ms"].as_u64().unwrap()),
        "{item}"
    );
    let result: Value = serde_json::from_slice(&std::fs::read(storage.folder.path().join("result")).unwrap()).unwrap();
    assert_eq!(result["time"], time);
    let listed = storage.check(None, &format!("scan URL data/ {before}"), 0, "");
    assert!(
        listed
            .lines()
            .filter(|line| !line.starts_with("annulus: "))
            .map(str::as_bytes)
            .eq(expected.keys().map(|it| &it[..]))
    );

    storage.check(None, "get URL a --key-file key --keyspace default", 1, "no keyspace `default`");
    storage.check(
        None,
        &format!("scan URL {before} --keyspace default --values"),
        0,
        "a\tarchived\nb\tin the backup\nannulus",
    );
    assert_eq!(
        storage.json(None, &format!("get URL a {before} --keyspace default")),
        json!({
            "key": "a", "value": "archived", "version": 1, "create_revision": revision, "mod_revision": revision,
            "lease": "000000000000001a",
        })
    );
}
