//! Keyspaces in backups and marks.

use annulus_backup::{Error, Started, Target};
use annulus_test_s3::{Faults, Rule};
use annulus_types::keyspace::{MAX_KEY_BYTES, MAX_REQUEST_BYTES};
use futures_util::stream;

use crate::support::{KEY, Place, Store, assert_restores, noise, origin, restore_keyspaces, restore_prefix};

fn format_version(place: &Place) -> u8 {
    std::fs::read(place.folder.join("repository")).unwrap()[8]
}

#[tokio::test]
async fn the_first_keyspace_raises_the_format_and_later_backups_reuse_its_chunks() {
    for place in [Place::folder(None), Place::bucket(Some(KEY))] {
        let (repository, mut store, keyspace) = (place.open().await, Store::filled(2, 10, 10), origin("key", 2));
        store.back_up(&repository, "without").await.unwrap();
        assert_eq!(format_version(&place), 1);
        (0..300).for_each(|number| store.put_in(&keyspace, format!("{number:03}"), noise(number, 1000)));
        store.put_in(&keyspace, noise(1, MAX_KEY_BYTES), noise(2, MAX_REQUEST_BYTES));
        assert_eq!(store.back_up(&repository, "first").await.unwrap().keys, 311);
        assert_eq!(format_version(&place), 2);

        store.put_in(&keyspace, "150", "changed");
        store.time_ms += 1000;
        let repository = place.open().await;
        let second = store.back_up(&repository, "second").await.unwrap();
        assert!(second.uploaded_bytes < 150_000, "{second:?}");
        repository.delete("first").await.unwrap();
        assert_restores(&repository, &store).await;
        let point = repository.resolve(&Target::Latest).await.unwrap();
        assert_eq!(restore_prefix(&repository, &point, b"key").await, store.expected(), "a prefix has no keyspaces");
    }
}

#[tokio::test]
async fn marks_create_replace_and_delete_keyspaces() {
    let (place, mut store, mut points) = (Place::folder(None), Store::filled(2, 10, 10), Vec::new());
    let repository = place.open().await;
    store.back_up_in_chain(&repository, "first", "chain", 0).await;
    let changes: [fn(&mut Store); 5] = [
        |store| [origin("a", 2), origin("ab", 2)].iter().for_each(|it| store.put_in(it, noise(1, 9000), "old")),
        // This mark is a step of its own.
        |store| (0..3).for_each(|number| store.put_in(&origin("a", 2), noise(number, 9), noise(number, 1 << 20))),
        |store| store.keyspaces.get_mut(&origin("ab", 2)).unwrap().clear(),
        |store| {
            store.keyspaces.remove(&origin("a", 2));
            store.put_in(&origin("a", 50), "new", "");
        },
        |store| store.keyspaces.clear(),
    ];
    for (number, change) in (1..).zip(changes) {
        change(&mut store);
        store.mark(&repository, "chain", number).await;
        points.push((Target::Time(store.time_ms), store.keyspaces.clone()));
    }
    assert_eq!(format_version(&place), 2);
    assert_restores(&repository, &store).await;
    for (target, expected) in points {
        assert!(restore_keyspaces(&repository, &target, None).await == expected, "{target:?}");
        for (origin, keys) in expected {
            assert!(
                restore_keyspaces(&repository, &target, Some(&origin)).await == [(origin, keys)].into(),
                "{target:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_backup_that_lacks_any_record_of_a_keyspace_is_not_complete() {
    let (place, mut store) = (Place::folder(None), Store::new(1));
    let repository = place.open().await;
    store.put_in(&origin("a", 2), "key", "value");
    let started = repository.begin("first", store.moment(), None).await.unwrap();
    for missing in [0..1, 1..2, 2..3, 0..3] {
        let mut records = store.pages(1).remove(0).unwrap();
        records.drain(missing);
        assert!(matches!(repository.write_part(&started, 1, stream::iter([Ok(records)])).await, Err(Error::Store(_))));
    }
    let parts = vec![repository.write_part(&started, 0, stream::empty()).await.unwrap()];
    assert!(matches!(repository.finish(&started, parts.clone(), None).await, Err(Error::Invalid(_))));
    let of_older_release = Started { moment: Store::new(1).moment(), ..started };
    repository.finish(&of_older_release, parts, None).await.unwrap();
    assert!(repository.resolve(&Target::Latest).await.unwrap_err().is_damage());
}

#[tokio::test]
async fn backups_continue_if_the_header_cannot_be_replaced() {
    let (place, mut store) = (Place::bucket(None), Store::new(1));
    let repository = place.open().await;
    let rule = Rule {
        matches: |method, path| method == "PUT" && path.contains("/repository"),
        times: u64::MAX,
        status: 403,
        body: "",
    };
    place.server().set_faults(Faults { rule: Some(rule), ..Faults::default() });
    store.put_in(&origin("a", 2), "key", "value");
    store.back_up(&repository, "first").await.unwrap();
    assert_eq!(format_version(&place), 1);
    assert_restores(&place.open().await, &store).await;
}
