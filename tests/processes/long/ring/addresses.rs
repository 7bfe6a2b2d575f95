//! Members change their addresses, reconnect to each other, and update the map.

use std::time::Duration;

use annulus_core::map::level::SUPPORTED;
use annulus_harness::{Http, Load, Store, until};

const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Waits until the map has the addresses of all nodes.
async fn until_in_map(store: &Store, count: usize) {
    until("the map has the new addresses", WAIT_LIMIT, async || {
        let ring = store.ring(0).await?;
        let is_known = |index: usize| {
            let spec = store.spec(index);
            ring.members.iter().any(|member| {
                member.client_address == spec.client_address
                    && member.peer_address.as_ref() == Some(&spec.peer_address)
                    && member.admin_address.as_ref() == Some(&spec.admin_address)
            })
        };
        (0..count).all(is_known).then_some(())
    })
    .await;
}

#[tokio::test]
async fn one_member_changes_its_addresses_without_configuration() {
    let mut store = Store::of(3).await;
    store.until_format_level(SUPPORTED).await;
    let load = Load::on(store.addresses(&[0, 1]));
    load.until_progress(100).await;
    store.end(2).await;
    store.change_ports(2);
    store.start(2);
    store.until_ready(2).await;
    until_in_map(&store, 3).await;
    load.until_progress(100).await;
    assert_eq!(load.end_at(&store.addresses(&[0, 1, 2])).await.violations(), []);
}

/// First, members take over each other's old addresses. Then they all move to unused addresses. Only two members are
/// configured with a peer address.
#[tokio::test]
async fn all_members_change_addresses_and_reconnect_through_one_peer() {
    let mut store = Store::of(3).await;
    store.until_format_level(SUPPORTED).await;
    let http = Http::default();
    http.put(&store.spec(0).client_address, "k", "before").await.expect("a response");
    for shift in [1, 8] {
        for index in 0..3 {
            store.end(index).await;
        }
        store.shift_ports(shift);
        let first: &'static str = store.spec(0).peer_address.clone().leak();
        for index in 0..3 {
            let environment: &[_] = if index == 0 { &[] } else { &[("ANNULUS_PEERS", first)] };
            store.set_environment(index, environment);
            store.start(index);
        }
        for index in 0..3 {
            store.until_ready(index).await;
        }
        let value = http.get(&store.spec(1).client_address, "/v1/kv/k").await.expect("a response").text();
        assert_eq!(value, "before");
        until_in_map(&store, 3).await;
    }
}
