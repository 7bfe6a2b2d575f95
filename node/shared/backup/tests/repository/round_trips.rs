//! Writing, resuming and reading backups.

use std::cell::Cell;

use annulus_backup::{Error, Found, Location, Repository, Target};
use annulus_types::key::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use futures_util::future::{join, join_all};
use futures_util::stream;

use crate::support::{KEY, Place, Store, assert_restores, files, noise, restore, restore_prefix};

#[tokio::test]
async fn unusual_keys_and_values_are_restored() {
    for place in Place::all() {
        let repository = place.open().await;
        let mut store = Store::filled(5, 2000, 20);
        store.put(vec![0], "", None);
        store.put(vec![0xff; MAX_KEY_BYTES], vec![7; MAX_VALUE_BYTES], Some(5000));
        store.put("../ü #1", noise(1, 100_000), Some(1));
        let backup = store.back_up(&repository, "first").await.unwrap();
        assert_eq!(backup.keys, 2003);
        assert!(backup.stored_bytes < 500_000);
        assert_restores(&repository, &store).await;
        let progress = Cell::new(0);
        let verified = repository.verify(Some("first"), |bytes| progress.set(progress.get() + bytes)).await.unwrap();
        assert_eq!((verified.keys, verified.bytes, progress.get()), (2003, backup.bytes, backup.bytes));
        assert_eq!(repository.list().await.unwrap().complete, [backup]);
    }
}

#[tokio::test]
async fn an_empty_store_is_restored() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::new(3));
    assert!(matches!(repository.resolve(&Target::Latest).await, Err(Error::NoPoint(_))));
    store.back_up(&repository, &"n".repeat(253)).await.unwrap();
    assert_restores(&repository, &store).await;
}

#[tokio::test]
async fn a_large_partition_has_several_packs_and_its_own_step() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(2, 10, 10));
    let value = noise(1, MAX_VALUE_BYTES);
    // The sum of the bytes selects the partition.
    (1..=18).for_each(|number| store.put(vec![number * 2], value.clone(), None));
    store.back_up(&repository, "large").await.unwrap();
    assert_eq!(place.objects().iter().filter(|name| name.ends_with(".pack")).count(), 3);
    assert_eq!(repository.resolve(&Target::Latest).await.unwrap().steps(), 2);
    assert_restores(&repository, &store).await;
}

#[tokio::test]
async fn changing_one_percent_of_the_values_uploads_at_most_five_percent() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(8, 16_000, 4096));
    let first = store.back_up(&repository, "first").await.unwrap();
    for bytes in noise(7, 160 * 8).chunks(8) {
        store.change(u64::from_le_bytes(bytes.try_into().unwrap()) % 16_000, 4096);
    }
    let before = place.stored_bytes();
    let second = store.back_up(&repository, "second").await.unwrap();
    let percent = (place.stored_bytes() - before) as f64 * 100.0 / first.bytes as f64;
    println!("uploaded {percent:.2} %, {} of {} bytes", second.uploaded_bytes, first.uploaded_bytes);
    assert!(percent <= 5.0);
    assert_restores(&repository, &store).await;
}

#[tokio::test]
async fn an_insert_changes_only_nearby_chunks() {
    for value_bytes in [100, 4096] {
        let place = Place::folder(Some(KEY));
        let (repository, mut store) =
            (place.open().await, Store::filled(1, 4_000_000 / value_bytes as u64, value_bytes));
        store.back_up(&repository, "first").await.unwrap();
        store.put("a", noise(1, value_bytes), None);
        store.delete("key/000500");
        let second = store.back_up(&repository, "second").await.unwrap();
        assert!(second.uploaded_bytes < 200_000, "{}", second.uploaded_bytes);
        assert_restores(&repository, &store).await;
    }
}

#[tokio::test]
async fn a_failed_backup_is_resumed_and_attempts_may_overlap() {
    for place in Place::all() {
        let (repository, store) = (place.open().await, Store::filled(3, 600, 200));
        let started = repository.begin("backup", store.moment(), None).await.unwrap();
        assert!(matches!(repository.begin("backup", store.moment(), None).await, Err(Error::Exists { .. })));
        let write = |partition, pages| repository.write_part(&started, partition, stream::iter(pages));
        let (first, second) = join(write(0, store.pages(0)), write(0, store.pages(0))).await;
        assert_eq!(first, second);
        let failure = Error::Store("the member stopped".into());
        assert_eq!(write(1, [store.pages(1), vec![Err(failure.clone())]].concat()).await, Err(failure));
        assert!(write(1, [store.pages(1), store.pages(1)].concat()).await.is_err());
        assert!(repository.finish(&started, vec![first.unwrap()], None).await.is_err());
        assert!(matches!(restore(&repository, &Target::Name("backup".into())).await, Err(Error::Incomplete { .. })));

        let repository = place.open().await;
        assert_eq!(repository.find("backup").await, Ok(Found::Incomplete(started.clone())));
        assert_eq!(repository.finished_part(&started, 0).await.unwrap(), second.ok());
        assert_eq!(repository.finished_part(&started, 1).await, Ok(None));
        let backup = store.complete(&repository, &started).await.unwrap();
        assert_eq!(store.complete(&repository, &started).await, Ok(backup));
        assert_restores(&repository, &store).await;
    }
}

#[tokio::test]
async fn racing_callers_create_one_repository_and_one_backup() {
    for place in Place::all() {
        let repositories = join_all((0..4).map(|_| place.open())).await;
        let store = Store::filled(1, 3, 3);
        let results = join_all(repositories.iter().map(|it| it.begin("backup", store.moment(), None))).await;
        let started: Vec<_> = results.into_iter().flatten().collect();
        assert_eq!(started.len(), 1);
        store.complete(&repositories[0], &started[0]).await.unwrap();
        for repository in &repositories {
            assert_restores(repository, &store).await;
        }
    }
}

#[tokio::test]
async fn a_prefix_reads_only_its_chunks() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 2000, 1000));
    store.back_up(&repository, "backup").await.unwrap();
    let pack = files(&place.folder).into_iter().find(|file| file.extension() == Some("pack".as_ref())).unwrap();
    std::fs::File::options().write(true).open(pack).unwrap().set_len(1_500_000).unwrap();
    let point = repository.resolve(&Target::Latest).await.unwrap();
    for (prefix, keys) in [("key/0001", 100), ("key/000777", 1), ("key/0007777", 0), ("other", 0)] {
        assert_eq!(restore_prefix(&repository, &point, prefix.as_bytes()).await.len(), keys);
    }
}

#[tokio::test]
async fn the_sink_has_eight_concurrent_calls_and_its_error_ends_the_step() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(16, 200, 10));
    store.back_up(&repository, "backup").await.unwrap();
    let (point, calls) = (repository.resolve(&Target::Latest).await.unwrap(), Cell::new(0));
    let sink = async |_| match calls.replace(calls.get() + 1) {
        ..7 => std::future::pending().await,
        _ => Err(Error::Store("full".into())),
    };
    let step = tokio::time::timeout(std::time::Duration::from_secs(60), repository.read_step(&point, 0, sink));
    assert_eq!(step.await, Ok(Err(Error::Store("full".into()))));
}

#[tokio::test]
async fn encryption_hides_keys_and_needs_the_same_key() {
    let (plain, encrypted) = (Place::folder(None), Place::folder(Some(KEY)));
    for place in [&plain, &encrypted] {
        assert!(matches!(Repository::open(&place.location).await, Err(Error::NoRepository { .. })));
        let (repository, mut store) = (place.open().await, Store::new(1));
        store.put("secret-1", noise(1, 100), None);
        store.back_up_in_chain(&repository, "backup", "chain", 0).await;
        store.put("secret-2", noise(2, 100), None);
        store.mark(&repository, "chain", 1).await;
    }
    let has_secret = |file: &_| std::fs::read(file).unwrap().windows(6).any(|bytes| bytes == b"secret");
    assert!(files(&plain.folder).iter().any(has_secret));
    assert!(!files(&encrypted.folder).iter().any(has_secret));
    let open = async |place: &Place, key: Option<&[u8]>| {
        Repository::open_or_create(&Location::new(place.folder.to_str().unwrap(), [], key).unwrap()).await
    };
    assert!(matches!(open(&plain, Some(KEY)).await, Err(Error::KeyNotExpected { .. })));
    assert!(matches!(open(&encrypted, None).await, Err(Error::KeyMissing { .. })));
    assert!(matches!(open(&encrypted, Some(&[b'x'; 32])).await, Err(Error::KeyWrong { .. })));
    open(&encrypted, Some(&[b" ", KEY, b"\n"].concat())).await.unwrap();
}
