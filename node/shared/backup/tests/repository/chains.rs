//! Marks, the choice of a point, and the expiry of chains.

use annulus_backup::{Error, Repository, Target};
use futures_util::stream;

use crate::support::{Place, Restored, Store, assert_restores, noise, position, restore, restore_prefix};

/// Writes the marks 1 to 9 at 2000 to 10000 ms, and backups at the numbers 0, 3 and 6. Returns each state.
async fn write_chain(repository: &Repository) -> Vec<Restored> {
    let mut store = Store::filled(3, 50, 100);
    store.put("lease", "expires", Some(4500));
    let mut states = Vec::new();
    for number in 0..=9 {
        if number > 0 {
            store.change(number % 2, 100);
            store.delete(format!("key/{:06}", 10 + number));
            store.change(9 + number, 10 * (number as usize % 2));
            store.put(format!("new/{number}"), "value", Some(60_000));
            store.delete(format!("new/{}", number - 1));
            store.mark(repository, "chain", number).await;
        }
        if [0, 3, 6].contains(&number) {
            store.back_up_in_chain(repository, &format!("auto-{number}"), "chain", number).await;
        }
        states.push(store.expected());
    }
    states
}

async fn period(repository: &Repository) -> (u64, u64, u64) {
    let chain = repository.list().await.unwrap().chains.remove(0);
    (chain.first_time_ms, chain.last_time_ms, chain.marks)
}

#[tokio::test]
async fn every_mark_is_restored_from_the_newest_backup_before_it() {
    for place in Place::all() {
        let repository = place.open().await;
        let states = write_chain(&repository).await;
        assert_eq!(period(&repository).await, (1000, 10_000, 9));
        for (number, state) in (0..).zip(&states) {
            let target = Target::Time(1000 * number + 1999);
            let point = repository.resolve(&target).await.unwrap();
            assert_eq!(
                (point.time_ms, &point.backup.name),
                (1000 * number + 1000, &format!("auto-{}", number.min(6) / 3 * 3))
            );
            assert_eq!(point.id, repository.resolve(&Target::Time(point.time_ms)).await.unwrap().id);
            assert!(state.values().all(|content| content.version <= point.highest_version));
            assert_eq!(&restore(&repository, &target).await.unwrap(), state);
            assert_eq!(&restore_prefix(&repository, &point, b"").await, state);
            assert_eq!(restore_prefix(&repository, &point, b"new/").await.len(), usize::from(number > 0));
        }
        assert_eq!(restore(&repository, &Target::Name("auto-6".into())).await.unwrap(), states[6]);
        let error = repository.resolve(&Target::Time(999)).await.unwrap_err().to_string();
        assert!(error.contains("from 1970-01-01T00:00:01.000Z to 1970-01-01T00:00:10.000Z"), "{error}");
        let verified = crate::support::verify(&repository, None).await.unwrap();
        assert_eq!((verified.backups, verified.marks), (3, 9));
    }
}

#[tokio::test]
async fn small_marks_share_a_step_and_a_large_mark_has_its_own() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(4, 10, 10));
    store.back_up_in_chain(&repository, "backup", "chain", 0).await;
    for number in 1..=300 {
        let (keys, value_bytes) = if number == 200 { (0..120, 100_000) } else { (number % 7..8, 10) };
        keys.for_each(|key| store.change(key, value_bytes));
        store.mark(&repository, "chain", number).await;
    }
    assert_eq!(repository.resolve(&Target::Latest).await.unwrap().steps(), 4);
    assert_restores(&repository, &store).await;
}

#[tokio::test]
async fn a_failed_mark_is_invisible_and_a_repeated_mark_replaces_the_first() {
    for place in [Place::folder(None), Place::bucket(None)] {
        let (repository, mut store) = (place.open().await, Store::new(1));
        store.back_up_in_chain(&repository, "backup", "chain", 0).await;
        let before = place.objects();
        let mut other = Store::new(1);
        (1..=3).for_each(|key| other.put(vec![key], noise(key.into(), 4_000_000), None));
        let pages = other.pages(0).into_iter().chain([Err(Error::Store("lost".into()))]).map(|page| Ok((0, page?)));
        let (first, moment) = (position("chain", 1).unwrap(), other.moment());
        assert!(repository.write_mark(&first, &moment, None, stream::iter(pages)).await.is_err());
        assert_eq!(place.objects(), before);

        other = store.clone();
        other.put("removed before the second attempt", "", None);
        other.mark(&repository, "chain", 1).await;
        store.time_ms += 1;
        store.mark(&repository, "chain", 1).await;
        store.mark(&repository, "chain", 2).await;
        assert_restores(&repository, &store).await;
    }
}

#[tokio::test]
async fn a_missing_mark_is_reported_with_the_last_time_before_it() {
    let place = Place::folder(None);
    let repository = place.open().await;
    let states = write_chain(&repository).await;
    std::fs::remove_file(place.folder.join("marks/chain/0000000008-9000.mark")).unwrap();
    assert_eq!(period(&repository).await, (1000, 8000, 7));
    let error = repository.resolve(&Target::Latest).await.unwrap_err();
    assert!(error.to_string().contains("mark 8 is missing, and the last point before it is at 1970-01-01T00:00:08"));
    assert_eq!(repository.list_with_gaps().await.unwrap().1, std::slice::from_ref(&error));
    assert_eq!(crate::support::verify(&repository, None).await, Err(error));
    assert_eq!(restore(&repository, &Target::Time(8000)).await.unwrap(), states[7]);
}

#[tokio::test]
async fn expiry_keeps_what_the_period_needs() {
    let place = Place::folder(None);
    let repository = place.open().await;
    let states = write_chain(&repository).await;
    for (store, prefix, keep_from_ms) in [(None, "", 3000), (Some("other"), "", 99_000), (None, "manual-", 99_000)] {
        assert!(!repository.expire_chains(store, prefix, keep_from_ms).await.unwrap().existed);
    }
    assert!(repository.expire_chains(Some("store"), "auto-", 5000).await.unwrap().existed);
    assert_eq!(period(&repository).await, (4000, 10_000, 6));
    assert_eq!(restore(&repository, &Target::Time(5000)).await.unwrap(), states[4]);
    repository.expire_chains(None, "auto-", 99_000).await.unwrap();
    assert_eq!(period(&repository).await, (7000, 10_000, 3));
    assert_eq!(crate::support::verify(&repository, None).await.unwrap().marks, 3);
    assert_eq!(restore(&repository, &Target::Latest).await.unwrap(), states[9]);

    let mut store = Store::new(1);
    (store.time_ms, store.version) = (20_000, 1000);
    store.back_up_in_chain(&repository, "auto-new", "second", 0).await;
    repository.expire_chains(None, "auto-", 10_001).await.unwrap();
    assert_eq!(place.objects().len(), 4, "{:?}", place.objects());
}

#[tokio::test]
async fn an_incomplete_backup_keeps_the_marks_after_it() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(2, 10, 10));
    store.back_up_in_chain(&repository, "old", "chain", 0).await;
    store.mark(&repository, "chain", 1).await;
    let (started, earlier) =
        (repository.begin("new", store.moment(), position("chain", 1)).await.unwrap(), store.clone());
    store.change(1, 20);
    store.mark(&repository, "chain", 2).await;
    repository.delete("old").await.unwrap();
    earlier.complete(&repository, &started).await.unwrap();
    assert_restores(&repository, &store).await;
}
