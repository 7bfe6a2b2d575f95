//! Deletions, also interrupted ones and those that overlap with backups.

use std::fs;
use std::time::{Duration, Instant};

use annulus_backup::{Error, Found};
use annulus_test_s3::{Faults, Server};

use crate::support::{Place, Store, assert_restores};

/// Runs `work` until it ends or its request with this number is stalled. Returns true if it ended.
async fn run_until_request(server: &Server, number: u64, work: impl Future<Output = ()>) -> bool {
    server.set_faults(Faults { stall_from_request: Some(number), ..Faults::default() });
    let deadline = Instant::now() + Duration::from_secs(60);
    let stalled = async {
        let mut interval = tokio::time::interval(Duration::from_millis(2));
        while server.stalled_requests() == 0 {
            assert!(interval.tick().await.into_std() < deadline);
        }
    };
    let has_ended = tokio::select! { () = work => true, () = stalled => false };
    server.set_faults(Faults::default());
    has_ended
}

#[tokio::test]
async fn deleting_a_parent_keeps_the_shared_packs() {
    for place in Place::all() {
        let (repository, mut store) = (place.open().await, Store::filled(2, 100, 4096));
        store.back_up(&repository, "first").await.unwrap();
        store.change(1, 4096);
        store.back_up(&repository, "second").await.unwrap();
        let before = place.stored_bytes();
        let deleted = repository.delete("first").await.unwrap();
        assert_eq!((deleted.existed, deleted.objects, deleted.bytes), (true, 4, before - place.stored_bytes()));
        assert_restores(&repository, &store).await;
        assert!(!repository.delete("first").await.unwrap().existed);
        repository.delete("second").await.unwrap();
        assert_eq!(place.objects(), ["repository"]);
    }
}

#[tokio::test]
async fn the_space_of_rotating_backups_is_limited() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 200, 9000));
    for round in 0..20 {
        // Each pack keeps some chunks that never change again.
        (round * 10..200).for_each(|key| store.change(key, 9000));
        let backup = store.back_up(&repository, &format!("backup-{round}")).await.unwrap();
        repository.delete(&format!("backup-{}", round as i64 - 1)).await.unwrap();
        assert!(place.stored_bytes() < 3 * backup.bytes);
    }
    assert_restores(&repository, &store).await;
}

#[tokio::test]
async fn a_backup_survives_the_deletion_of_its_parent_at_every_request() {
    for number in 1..100 {
        let place = Place::bucket(None);
        let (repository, mut store) = (place.open().await, Store::filled(2, 20, 4096));
        store.back_up(&repository, "parent").await.unwrap();
        store.change(1, 4096);
        let mut paused = store.clone();
        let mut backup = Box::pin(async { paused.back_up(&repository, "child").await.map(drop).unwrap() });
        if run_until_request(place.server(), number, &mut backup).await {
            return;
        }
        repository.delete("parent").await.unwrap();
        backup.await;
        assert_restores(&repository, &store).await;
    }
    panic!("the backup needs too many requests");
}

#[tokio::test]
async fn a_backup_is_complete_or_fails_if_it_is_deleted_at_any_request() {
    for number in 1..100 {
        let place = Place::bucket(None);
        let (repository, mut store) = (place.open().await, Store::filled(1, 5, 10));
        let mut backup = Box::pin(async {
            let result = store.back_up(&repository, "backup").await;
            assert!(matches!(result, Ok(_) | Err(Error::Deleted { .. } | Error::Exists { .. })), "{result:?}");
        });
        if run_until_request(place.server(), number, &mut backup).await {
            return;
        }
        let existed = repository.delete("backup").await.unwrap().existed;
        backup.await;
        assert_eq!(crate::support::verify(&repository, None).await.unwrap().backups, u64::from(!existed));
        repository.delete("backup").await.unwrap();
        assert_eq!(place.objects(), ["repository"]);
    }
    panic!("the backup needs too many requests");
}

#[tokio::test]
async fn a_deletion_is_continued_after_an_interruption_at_every_request() {
    for number in 1..100 {
        let place = Place::bucket(None);
        let (repository, mut store) = (place.open().await, Store::filled(2, 4, 10));
        store.back_up(&repository, "first").await.unwrap();
        store.change(1, 10);
        store.back_up(&repository, "second").await.unwrap();
        let delete = async { repository.delete("first").await.map(drop).unwrap() };
        if run_until_request(place.server(), number, delete).await {
            return;
        }
        assert_restores(&repository, &store).await;
        repository.delete("first").await.unwrap();
        assert_eq!(repository.find("first").await, Ok(Found::Nothing));
        assert_eq!(place.objects().len(), 7, "{:?}", place.objects());
    }
    panic!("the deletion needs too many requests");
}

#[tokio::test]
async fn a_deletion_removes_unfinished_files_but_no_files_of_other_programs() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(2, 10, 10));
    store.back_up_in_chain(&repository, "backup", "chain", 0).await;
    store.mark(&repository, "chain", 1).await;
    let foreign = ["backups/backup/notes", "data/photos/a.pack", "marks/chain/notes"];
    let unfinished = place.objects().into_iter().filter(|name| name != "repository").map(|name| name + "#1");
    for name in unfinished.chain(foreign.map(String::from)) {
        fs::create_dir_all(place.folder.join(&name).parent().unwrap()).unwrap();
        fs::write(place.folder.join(name), "half").unwrap();
    }
    assert_restores(&repository, &store).await;
    repository.delete("backup").await.unwrap();
    assert_eq!(place.objects(), [&foreign[..], &["repository"]].concat());
}
