//! The steps that these tests share.

use std::time::Duration;

use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_harness::{HttpResponse, Store, until};
use serde_json::Value;

use crate::keyspaces::scene::shell;
use crate::security::connection::Connection;

pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Starts an open store of three members, whose leaders no longer move.
pub(super) async fn store(environment: &[(&'static str, &'static str)]) -> Store {
    let environment = [&[("ANNULUS_ELECTION_TIMEOUT", "2s")], environment].concat();
    let store = Store::with(&[""; 3], &environment).await;
    store.until_format_level(INSIGHT_LEVEL).await;
    store.until_balanced(&[0, 1, 2]).await;
    store
}

pub(super) async fn connect(store: &Store, index: usize) -> Connection {
    let address = &store.spec(index).client_address;
    until("the member listens", WAIT_LIMIT, async || Connection::open(address, None, None).await.ok()).await
}

/// Runs `annulus access`, and waits until all members have the new policy.
pub(super) async fn change_access(store: &Store, arguments: &str) {
    let version = async |index| store.metric(index, "annulus_policy_version").await.unwrap_or_default();
    let before = version(0).await;
    shell(store, 0).run(&format!("access {arguments}"), 0);
    for index in 0..3 {
        until("the policy is in effect", WAIT_LIMIT, async || (version(index).await > before).then_some(())).await;
    }
}

/// Reads a report until it has a property.
pub(super) async fn until_reported(member: &mut Connection, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let is_wanted = |response: &HttpResponse| response.status == 200 && holds(&response.json());
    until(path, WAIT_LIMIT, async || Some(member.send(&format!("GET {path}"), "").await).filter(is_wanted)).await.json()
}
