//! The features for large stores: a leader's log on the disk, the return of disk space, and listings that read whole lanes.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use annulus_harness::{Cgroup, Http, Store, skip, until};
use http::Method;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const VALUE_BYTES: usize = 500_000;
const STORED_LOG: &str = "annulus_lane_stored_log_bytes";

async fn put(address: &str, key: &str, value: Vec<u8>) {
    let http = Http::default();
    let is_written = async || http.put(address, key, value.clone()).await.ok().filter(|response| response.status < 300);
    until("a put succeeds", WAIT_LIMIT, is_written).await;
}

async fn put_large(address: &str, keys: u8, content: u8) {
    for key in 0..keys {
        put(address, &format!("large/{key}"), vec![content; VALUE_BYTES]).await;
    }
}

async fn stored_log_bytes(store: &Store, indices: &[usize]) -> f64 {
    let mut bytes = 0.0;
    for index in indices {
        bytes += store.metric(*index, STORED_LOG).await.expect("the member runs");
    }
    bytes
}

/// With 256 MiB, a lane keeps about 20 MiB of entries in memory.
#[tokio::test]
async fn a_follower_catches_up_from_the_log_on_the_disk() {
    let cgroups = match (0..3).map(|_| Cgroup::with_memory(256 << 20)).collect() {
        Ok(cgroups) => cgroups,
        Err(error) => {
            return skip(format!("the log on the disk, because it needs control groups: {error}"));
        }
    };
    // At this rate, a snapshot of the partition would take longer than the test waits.
    let mut store = Store::in_cgroups(cgroups, 1, &[("ANNULUS_MAX_MOVE_RATE", "1MiB")]).await;
    put_large(&store.spec(0).client_address, 160, 1).await;
    // There are two groups, so one member leads none.
    let members = store.plan(0).await.members;
    let absent = store.index_of(&members.iter().find(|member| member.leads == 0).expect("a follower").id.to_string());
    let others = [(absent + 1) % 3, (absent + 2) % 3];
    store.kill(absent);
    put_large(&store.spec(others[0]).client_address, 70, 2).await;
    until("the leader stores entries", WAIT_LIMIT, async || {
        (stored_log_bytes(&store, &others).await > 0.0).then_some(())
    })
    .await;
    store.start(absent);
    let (http, address) = (Http::default(), &store.spec(absent).client_address);
    until("the follower has the last value", Duration::from_secs(60), async || {
        http.get(address, "/v1/kv/large/69?consistency=stale")
            .await
            .ok()
            .filter(|response| response.body == vec![2; VALUE_BYTES])
    })
    .await;
    until("the stored entries are deleted", WAIT_LIMIT, async || {
        (stored_log_bytes(&store, &others).await == 0.0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn deleted_keys_return_their_space_while_the_member_runs() {
    let store = Store::with(&[""], &[("ANNULUS_LANES", "1"), ("ANNULUS_OVERLAY_MAX_AGE", "200ms")]).await;
    let file = store.data(0).join("lane-0/state.redb");
    let stored =
        || usize::try_from(std::fs::metadata(&file).expect("the file exists").blocks() * 512).expect("it fits");
    put_large(&store.spec(0).client_address, 50, 1).await;
    let expected = 50 * VALUE_BYTES..65 * VALUE_BYTES;
    until("the file has the values", WAIT_LIMIT, async || expected.contains(&stored()).then_some(())).await;
    for key in 5..50 {
        let path = format!("/v1/kv/large/{key}");
        let response =
            Http::default().send(Method::DELETE, &store.spec(0).client_address, &path, &[], Vec::new()).await;
        assert_eq!(response.expect("a response").status, 204);
    }
    until("most of the space is free", WAIT_LIMIT, async || (stored() < 10 * VALUE_BYTES).then_some(())).await;
}

/// A member groups the partitions by its own lanes, so the lanes of the others can read only some of each group.
#[tokio::test]
async fn a_listing_is_complete_if_members_have_different_numbers_of_lanes() {
    let mut store = Store::with(&["", "", ""], &[("ANNULUS_LANES", "1")]).await;
    let keys: Vec<String> = (0..200).map(|number| format!("key/{number:03}")).collect();
    for key in &keys {
        put(&store.spec(0).client_address, key, Vec::new()).await;
    }
    store.set_new_environment(&[("ANNULUS_LANES", "3")]);
    let new = store.add_node("node-4", "").await;
    store.until_settled(store.put(&[0, 1, 2, new]).await).await;
    for (index, query) in [(0, "limit=7"), (new, "limit=7&values=true"), (0, "limit=30&consistency=stale")] {
        let (mut listed, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(after) = cursor {
            let path = format!("/v1/kv?prefix=key/&{query}{after}");
            let page = Http::default().get(&store.spec(index).client_address, &path).await.expect("a response").json();
            listed.extend(page["items"].as_array().expect("a page").iter().map(|item| item["key"].clone()));
            cursor = page["cursor"].as_str().map(|cursor| format!("&cursor={cursor}"));
        }
        assert_eq!(listed, keys, "{query}");
    }
}
