//! The load of `just bench`, against real stores.

use std::path::Path;
use std::time::Duration;

use annulus_compare::{Error, Load, Operation, Store};
use annulus_harness::{Turn, annulus, skip};
use tokio::time::timeout;

const LOAD: Load =
    Load { clients: 4, keys: 32, value_bytes: 256, warm_up: Duration::ZERO, duration: Duration::from_secs(1) };

async fn check_every_operation(mut store: Store) {
    LOAD.fill(&mut store).await.unwrap();
    for operation in Operation::ALL {
        let sample = LOAD.measure(&mut store, operation).await.unwrap();
        assert!(sample.operations > 0 && sample.errors == 0, "{operation:?}: {sample:?}");
        assert!(!sample.cpu_time.is_zero() && sample.resident_bytes > 0, "{operation:?}: {sample:?}");
    }
}

#[tokio::test]
async fn every_compared_operation_succeeds_on_annulus() {
    let _turn = Turn::shared().await;
    check_every_operation(Store::start_annulus("Annulus", Path::new(annulus().get_program())).await.unwrap()).await;
}

#[tokio::test]
async fn a_compared_store_serves_after_a_pause() {
    let _turn = Turn::shared().await;
    let mut store = Store::start_annulus("Annulus", Path::new(annulus().get_program())).await.unwrap();
    LOAD.fill(&mut store).await.unwrap();
    store.pause();
    assert!(timeout(Duration::from_secs(1), LOAD.fill(&mut store)).await.is_err(), "a paused store responds");
    store.resume().await;
    let sample = LOAD.measure(&mut store, Operation::Get).await.unwrap();
    assert!(sample.operations > 0 && sample.errors == 0, "{sample:?}");
    store.pause();
}

#[tokio::test]
async fn every_compared_operation_succeeds_on_a_keyspace() {
    let _turn = Turn::shared().await;
    check_every_operation(Store::start_keyspace(Path::new(annulus().get_program())).await.unwrap()).await;
}

#[tokio::test]
async fn every_compared_operation_succeeds_with_tls_and_rules() {
    let _turn = Turn::shared().await;
    check_every_operation(Store::start_with_tls(Path::new(annulus().get_program())).await.unwrap()).await;
}

#[tokio::test]
async fn every_compared_operation_succeeds_through_a_sidecar() {
    let _turn = Turn::shared().await;
    check_every_operation(Store::start_with_sidecar(Path::new(annulus().get_program())).await.unwrap()).await;
}

#[tokio::test]
async fn each_compared_round_completes_a_backup_under_load() {
    let _turn = Turn::shared().await;
    let mut store = Store::start_with_backups(Path::new(annulus().get_program())).await.unwrap();
    LOAD.fill(&mut store).await.unwrap();
    for operation in [Operation::Put, Operation::Get] {
        let sample = LOAD.measure(&mut store, operation).await.unwrap();
        assert!(sample.backups > 0 && sample.operations > 0 && sample.errors == 0, "{operation:?}: {sample:?}");
    }
}

#[tokio::test]
async fn every_compared_operation_succeeds_on_etcd() {
    let _turn = Turn::shared().await;
    match Store::start_etcd().await {
        Err(Error::FindEtcd) => skip("the load on etcd, because etcd is not on the PATH"),
        started => check_every_operation(started.unwrap()).await,
    }
}
