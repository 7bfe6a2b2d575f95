//! Members that are drained, replaced, paused or moved to other ports, or whose volume is lost or damaged.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use annulus_client::MemberState;
use annulus_client::admin::{Plan, PlannedMember};
use annulus_core::map::level::SUPPORTED;
use annulus_harness::{Load, Store, until};
use http::Method;
use serde_json::{Value, json};

/// Time limit for everything except moves.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

fn named<'a>(plan: &'a Plan, name: &str) -> Vec<&'a PlannedMember> {
    plan.members.iter().filter(|member| member.name == name).collect()
}

#[tokio::test]
async fn drains_and_removals_can_be_reverted_during_moves() {
    let mut store = Store::slow(4).await;
    let load = Load::on(store.addresses(&[0, 1, 2, 3]));
    load.until_progress(100).await;
    store.add_node("node-5", "").await;
    let all = [0, 1, 2, 3, 4];
    let epoch = store.put(&all).await;
    let moves = store.plan(epoch).await.moves_left;
    let plan = store.until_moves_left(epoch, moves / 2).await;
    assert!(!plan.settled, "moves should still be in progress");
    let epoch = store.drain("node-2").await;
    let plan = store.until_settled(epoch).await;
    let [drained] = named(&plan, "node-2")[..] else { panic!("it stays a member: {plan:?}") };
    assert_eq!((drained.state, drained.replicas, drained.leads), (MemberState::Draining, 0, 0));
    assert_eq!(store.drain("node-2").await, plan.epoch, "it is drained already");
    store.until_balanced(&[0, 2, 3, 4]).await;

    let epoch = store.undrain("node-2").await;
    let plan = store.plan(epoch).await;
    let epoch = store.drain("node-3").await;
    store.until_moves_left(epoch, plan.moves_left / 2).await;
    let epoch = store.undrain("node-3").await;
    store.until_settled(epoch).await;
    store.until_balanced(&all).await;

    let epoch = store.put(&[0, 1, 2, 3]).await;
    let moves = store.plan(epoch).await.moves_left;
    let plan = store.until_moves_left(epoch, moves / 2).await;
    let [leaving] = named(&plan, "node-5")[..] else { panic!("moves should still be in progress: {plan:?}") };
    assert_eq!(leaving.state, MemberState::Leaving);
    let epoch = store.put(&all).await;
    let plan = store.until_settled(epoch).await;
    assert!(plan.members.len() == 5 && plan.members.iter().all(|member| member.state == MemberState::Active));
    store.until_balanced(&all).await;
    store.check_dataset(1).await;
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn a_replaced_member_cannot_rejoin_with_its_old_volume() {
    let mut store = Store::slow(3).await;
    let load = Load::on(store.addresses(&[0, 1]));
    load.until_progress(100).await;
    store.kill(2);
    let new = store.add_node("node-3", "").await;
    let epoch = store.put(&[0, 1, new]).await;
    let plan = store.until_settled(epoch).await;
    let [member] = named(&plan, "node-3")[..] else { panic!("expected exactly one member with this name: {plan:?}") };
    assert_eq!((plan.members.len(), member.id.to_string()), (3, store.spec(new).id.clone()));
    store.until_ready(new).await;
    load.until_progress(100).await;

    let epoch = store.plan(0).await.epoch;
    store.start(2);
    store.until_known(2).await;
    until("the old member reports that it was removed", WAIT_LIMIT, async || {
        store.ready_text(2).await.contains("this member was removed from its store").then_some(())
    })
    .await;
    store.until_logged(2, "this member was removed from its store").await;
    until("the old member deletes its replicas", WAIT_LIMIT, async || {
        (store.replicas(2).await == Some(0)).then_some(())
    })
    .await;
    load.until_progress(200).await;
    let plan = store.plan(epoch).await;
    assert_eq!((plan.epoch, plan.settled, plan.members.len()), (epoch, true, 3));
    store.check_dataset(new).await;
    assert_eq!(load.end_at(&store.addresses(&[0, 1, new])).await.violations(), []);
}

#[tokio::test]
async fn a_member_with_an_emptied_volume_rejoins_with_a_new_id() {
    let mut store = Store::slow(3).await;
    let load = Load::on(store.addresses(&[0, 1, 2]));
    load.until_progress(100).await;
    let old = store.spec(1).id.clone();
    store.kill(1);
    fs::remove_dir_all(store.data(1)).expect("a volume can be emptied");
    rejoin_with_new_id(&mut store, 1, &old).await;
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn a_damaged_volume_is_kept_or_quarantined_as_configured() {
    let mut store = Store::slow(3).await;
    let load = Load::on(store.addresses(&[0, 1, 2]));
    load.until_progress(100).await;
    let old = store.spec(2).id.clone();
    store.end(2).await;
    flip_bits(&store.data(2).join("lane-0/state.redb"));

    store.set_environment(2, &[("ANNULUS_ON_DAMAGE", "stop")]);
    store.start(2);
    assert!(!store.until_exited(2).await.success());
    assert!(!store.data(2).join("quarantine-1").exists() && !store.data(2).join("damaged").exists());

    store.set_environment(2, &[("ANNULUS_ON_DAMAGE", "quarantine")]);
    store.start(2);
    assert!(!store.until_exited(2).await.success());
    assert!(store.data(2).join("damaged").exists(), "the marker for the next start must exist");
    rejoin_with_new_id(&mut store, 2, &old).await;
    assert!(store.data(2).join("quarantine-1/lane-0/state.redb").exists(), "nothing was deleted");
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

/// Starts a member that has lost its volume, and replaces its old id with the new one.
async fn rejoin_with_new_id(store: &mut Store, index: usize, old: &str) {
    store.start(index);
    store.until_known(index).await;
    let (new, name) = (store.spec(index).id.clone(), store.spec(index).name.clone());
    assert_ne!(new, old, "an empty volume must get a new id");
    let response = store.change(Method::PUT, "/admin/v1/members", None, &store.members(&[0, 1, 2])).await;
    assert_eq!(response.status, 200, "{}", response.text());
    let changed = response.json();
    assert_eq!((&changed["joined"], &changed["leaving"]), (&json!([new]), &json!([old])));
    let plan = store.until_settled(changed["epoch"].as_u64().expect("it has an epoch")).await;
    let [member] = named(&plan, &name)[..] else { panic!("expected exactly one member with this name: {plan:?}") };
    assert_eq!((plan.members.len(), member.id.to_string(), member.replicas), (3, new, 129));
    store.until_ready(index).await;
    store.check_dataset(index).await;
}

/// Flips a bit in each kilobyte of a file.
fn flip_bits(path: &Path) {
    let bytes = fs::read(path).expect("the file exists");
    let mut file = File::options().write(true).open(path).expect("the file can be written");
    for at in (100..bytes.len()).step_by(1024) {
        file.seek(SeekFrom::Start(at as u64)).expect("seek within the file");
        file.write_all(&[bytes[at] ^ 0x10]).expect("the file can be written");
    }
    file.sync_all().expect("the file can be written");
}

#[tokio::test]
async fn a_member_keeps_its_replicas_when_its_ports_change() {
    let mut store = Store::of(3).await;
    let load = Load::on(store.addresses(&[0, 1]));
    load.until_progress(100).await;
    let before = store.plan(0).await;
    assert!(before.settled);
    let held = |ring: &Value| -> Vec<Value> {
        ring["assignments"].as_array().expect("a ring").iter().map(|one| one["replicas"].clone()).collect()
    };
    let ring = held(&store.ring_json(0).await);
    store.end(2).await;
    store.change_ports(2);
    store.start(2);
    store.until_known(2).await;
    let response = store.change(Method::PUT, "/admin/v1/members", None, &store.members(&[0, 1, 2])).await;
    let changed = response.json();
    let lists = (&changed["joined"], &changed["leaving"], &changed["updated"]);
    assert_eq!(lists, (&json!([]), &json!([]), &json!([store.spec(2).id])), "{changed}");
    assert_eq!(changed["epoch"], before.epoch + 1);
    store.until_ready(2).await;
    let plan = store.until_settled(before.epoch + 1).await;
    assert_eq!((plan.epoch, plan.moves_left), (before.epoch + 1, 0));
    assert_eq!(named(&plan, "node-3")[0].client_address, store.spec(2).client_address);
    assert_eq!(held(&store.ring_json(0).await), ring, "nothing moves");
    store.until_balanced(&[0, 1, 2]).await;
    load.until_progress(100).await;
    assert_eq!(load.end_at(&store.addresses(&[0, 1, 2])).await.violations(), []);
}

/// The kernel of a paused member accepts connections, but the member does not send the format level that it supports.
#[tokio::test]
async fn a_paused_member_is_not_mistaken_for_an_older_release() {
    let mut store = Store::of(3).await;
    store.until_format_level(SUPPORTED).await;
    store.set_paused(2, true);
    assert!(store.end(0).await.success());
    store.start(0);
    store.until_logged(0, "it is paused or overloaded").await;
    store.until_ready(0).await;
    store.set_paused(2, false);
    store.until_balanced(&[0, 1, 2]).await;
    let log = store.log(0);
    assert!(!log.contains("start that member with the release"), "{log}");
}
