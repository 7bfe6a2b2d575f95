//! The repair of single replicas and of whole volumes, and the cases in which nothing may change.

use std::fs;

use annulus_harness::{Http, Store, skip, until};

use super::scene::{
    DATASET, ENVIRONMENT, WAIT_LIMIT, client, command, filled_store, finish, flip_text, integrity, state_file,
    until_whole,
};

const ALL: [usize; 3] = [0, 1, 2];

#[tokio::test]
async fn a_check_finds_damage_that_no_client_reads_on_two_members_at_once() {
    let store = filled_store(3).await;
    let run = async |arguments| finish(command(&store, &ALL, store.data(0), arguments)).await;
    let (code, text) = run("check").await;
    assert_eq!(code, Some(0), "{text}");
    // Each key is in the middle of its partition. A checkpoint can replace the first page of a partition from its cache.
    let (ring, keys) = (store.ring(0).await.unwrap(), ["filling/001334", "filling/001663"]);
    let partitions = keys.map(|key| annulus_client::partition_of(key.as_bytes(), 128).0);
    assert!(partitions[0] != partitions[1] && ring.assignments().len() == 128);
    flip_text(&state_file(&store, 1), keys[0]);
    flip_text(&state_file(&store, 2), keys[1]);

    let (code, text) = run("check").await;
    assert!(code == Some(5) && text.contains("node-2") && text.contains("node-3"), "{code:?}: {text}");
    for (index, partition) in [1, 2].into_iter().zip(partitions) {
        let found = integrity(&store, index).await.unwrap();
        let [damage] = &found["damage"].as_array().unwrap()[..] else { panic!("{found}") };
        assert!(
            damage["partition"] == partition && damage["repaired"] == true && found["quarantine"].is_null(),
            "{found}"
        );
        assert!(store.metric(index, "annulus_last_check_timestamp_seconds").await.unwrap() > 0.0);
    }
    let (code, text) = run("check").await;
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(DATASET.lost(&client(&store, &ALL)).await, [""; 0]);
}

#[tokio::test]
async fn every_check_reads_all_values_from_the_device() {
    let store = filled_store(1).await;
    let counter = |name: &str| {
        let counters = fs::read_to_string(format!("/proc/{}/io", store.pid(0))).unwrap_or_default();
        counters.lines().find_map(|line| line.strip_prefix(name)?.parse::<usize>().ok()).unwrap_or(0)
    };
    if counter("write_bytes: ") == 0 {
        return skip("the kernel counts no I/O for the temporary folder");
    }
    for _ in 0..2 {
        let before = counter("read_bytes: ");
        let (code, text) = finish(command(&store, &[0], store.data(0), "check")).await;
        assert_eq!(code, Some(0), "{text}");
        let read_bytes = counter("read_bytes: ") - before;
        assert!(read_bytes >= DATASET.keys * DATASET.value_bytes, "only {read_bytes} bytes came from the device");
    }
}

#[tokio::test]
async fn regular_checks_repair_a_replica_without_a_command() {
    let mut store = filled_store(3).await;
    for index in ALL {
        store.end(index).await;
        store.set_environment(index, &[ENVIRONMENT, &[("ANNULUS_CHECK_INTERVAL", "3s")]].concat());
        store.start(index);
        store.until_ready(index).await;
    }
    // A checkpoint can replace the page from its cache before a check reads it.
    until("the replica is repaired", WAIT_LIMIT, async || {
        let (found, file) = (integrity(&store, 1).await?, state_file(&store, 1));
        if found["damage"][0].is_null() && super::scene::find(&fs::read(&file).ok()?, b"filling/001234").is_some() {
            flip_text(&file, "filling/001234");
        }
        (found["damage"][0]["repaired"] == true).then_some(())
    })
    .await;
    until("all partitions are checked", WAIT_LIMIT, async || integrity(&store, 0).await?["checked_ms"].as_u64()).await;
}

#[tokio::test]
async fn a_member_whose_last_record_is_damaged_after_a_clean_stop_rejoins_by_itself() {
    let mut store = Store::with(&[""; 3], &[("ANNULUS_LANES", "1"), ("ANNULUS_OVERLAY_MAX_AGE", "1h")]).await;
    let (old, client) = (store.spec(0).id.clone(), client(&store, &ALL));
    store.end(2).await;
    client.put("balance", "the acknowledged value").await.unwrap();
    store.end(0).await;
    store.end(1).await;
    flip_text(&store.data(0).join("lane-0/wal-0000000000000001"), "the acknowledged value");

    store.start(0);
    store.start(2);
    store.until_logged(0, "the damaged volume is set aside").await;
    let read = until("the member responds", WAIT_LIMIT, async || {
        Http::default().get(&store.spec(2).client_address, "/v1/kv/balance?timeout=2s").await.ok()
    });
    assert!(read.await.status >= 500, "only the member that is down has the value");

    store.start(1);
    until_whole(&mut store, &ALL).await;
    assert_eq!(client.get("balance").await.unwrap().unwrap().value, "the acknowledged value");
    let quarantine = &integrity(&store, 0).await.unwrap()["quarantine"];
    assert!(store.spec(0).id != old && quarantine["reason"].as_str().unwrap().contains("durable"), "{quarantine}");
    assert!(store.data(0).join("quarantine-1/lane-0/wal-0000000000000001").exists(), "the evidence is kept");
}

#[tokio::test]
async fn a_pause_of_the_writes_proves_the_last_record_and_the_only_copy_is_not_set_aside() {
    let mut store = Store::with(&[""], &[("ANNULUS_LANES", "1"), ("ANNULUS_OVERLAY_MAX_AGE", "1h")]).await;
    let identity = store.data(0).join("identity");
    until_whole(&mut store, &[0]).await;
    client(&store, &[0]).put("balance", "the acknowledged value").await.unwrap();
    let before = fs::read(&identity).unwrap();
    until("the mark has advanced", WAIT_LIMIT, async || (fs::read(&identity).ok()? != before).then_some(())).await;
    store.kill(0);
    flip_text(&store.data(0).join("lane-0/wal-0000000000000001"), "the acknowledged value");

    store.start(0);
    assert!(!store.until_exited(0).await.success());
    assert!(store.log(0).contains("nothing is changed") && store.log(0).contains("its WAL was durable up to record"));
    assert!(identity.exists() && !store.data(0).join("damaged").exists());
}

#[tokio::test]
async fn the_only_copy_is_not_set_aside_when_the_map_is_the_damaged_file() {
    let mut store = Store::with(&[""], ENVIRONMENT).await;
    store.end(0).await;
    flip_text(&store.data(0).join("map"), "node-1");

    store.start(0);
    assert!(!store.until_exited(0).await.success());
    assert!(store.log(0).contains("nothing is changed") && !store.data(0).join("damaged").exists());
}

#[tokio::test]
async fn a_running_member_whose_state_file_is_deleted_is_copied_again() {
    let mut store = filled_store(3).await;
    fs::remove_file(state_file(&store, 1)).unwrap();
    store.until_logged(1, "the damaged volume is set aside").await;
    until_whole(&mut store, &ALL).await;
    let quarantine = &integrity(&store, 1).await.unwrap()["quarantine"];
    assert!(quarantine["reason"].as_str().unwrap().contains("state.redb` was deleted"), "{quarantine}");
    assert_eq!(DATASET.lost(&client(&store, &[1])).await, [""; 0]);
}

#[tokio::test]
async fn a_check_reads_the_map_also_right_after_another_check() {
    let store = filled_store(3).await;
    let run = async |arguments| finish(command(&store, &ALL, store.data(0), arguments)).await;
    assert_eq!(run("check").await.0, Some(0));
    flip_text(&state_file(&store, 1), &store.spec(2).peer_address);
    let (code, text) = run("check").await;
    assert!(code == Some(5) && text.contains("node-2 had damaged data in the map"), "{code:?}: {text}");
}
