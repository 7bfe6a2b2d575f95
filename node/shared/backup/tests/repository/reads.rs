//! Reads of one key and sorted scans, compared with the model of a store.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;

use annulus_backup::{Error, Item, Point, Repository, Revisions, Scan, Scope, Target};
use annulus_types::keyspace::MAX_KEY_BYTES;
use annulus_types::keyspace_record::{KeyState, Origin};
use annulus_types::record::Content;
use annulus_types::ring::partition_of;
use bytes::Bytes;

use crate::support::{KEY, Place, Store, noise, origin};

type Items = BTreeMap<Bytes, Item>;

fn keys_of(store: &Store) -> Items {
    let item = |Content { version, deadline_ms, value }| Item { version, ttl_ms: deadline_ms, revisions: None, value };
    store.expected().into_iter().map(|(key, content)| (key.bytes().clone(), item(content))).collect()
}

fn keyspace_of(store: &Store, origin: &Origin) -> Items {
    let item = |KeyState { create_revision, mod_revision, version, lease, value }| Item {
        version,
        ttl_ms: None,
        revisions: Some(Revisions { create_revision, mod_revision, lease }),
        value,
    };
    store.keyspaces[origin].clone().into_iter().map(|(key, state)| (key, item(state))).collect()
}

async fn scan(
    repository: &Repository,
    point: &Point,
    scope: &Scope,
    scan: Scan<'_>,
) -> Result<Vec<(Bytes, Item)>, Error> {
    let mut found = Vec::new();
    let visit = |key: &[u8], item| {
        found.push((Bytes::copy_from_slice(key), item));
        ControlFlow::<()>::Continue(())
    };
    let result = repository.scan(point, scope, scan, visit).await;
    assert!(result.is_ok() || found.is_empty(), "a failed scan has returned keys");
    result.map(|_| found)
}

/// Checks a scan in memory, and one in which each few keys are a temporary file.
async fn assert_scans(repository: &Repository, point: &Point, scope: &Scope, all: &Items, query: Scan<'_>) {
    let expected = all.clone().into_iter().filter(|(key, _)| key.starts_with(query.prefix) && key[..] >= *query.start);
    let mut expected: Vec<_> = expected.take(query.limit as usize).collect();
    expected.iter_mut().filter(|_| !query.values).for_each(|(_, item)| item.value.clear());
    for query in [query, Scan { memory_bytes: 600, ..query }] {
        assert!(scan(repository, point, scope, query).await.unwrap() == expected, "{query:?} at {}", point.time_ms);
    }
}

#[tokio::test]
async fn each_point_of_a_chain_has_the_keys_of_its_time() {
    for place in [Place::folder(None), Place::bucket(Some(KEY))] {
        let (repository, mut store) = (place.open().await, Store::with_ring(4));
        (0..600).for_each(|number| store.change(number, 400));
        store.put(&b"\xff\0binary"[..], &b"\0\xfe"[..], Some(60_000));
        store.back_up(&repository, "parent").await.unwrap();
        store.change(300, 0);
        store.time_ms += 1000;
        store.back_up_in_chain(&repository, "incremental", "chain", 0).await;
        repository.delete("parent").await.unwrap();
        let mut points = vec![(Target::Name("incremental".into()), keys_of(&store))];
        for mark in 1..4 {
            (0..650).step_by(mark + 6).for_each(|number| store.change(number, 20));
            (0..650).step_by(mark + 2).for_each(|number| store.delete(format!("key/{number:06}")));
            store.mark(&repository, "chain", mark as u64).await;
            points.push((Target::Time(store.time_ms), keys_of(&store)));
        }
        for (target, all) in points {
            let point = repository.resolve(&target).await.unwrap();
            let numbered = (0..660).step_by(23).map(|number| format!("key/{number:06}").into_bytes());
            for key in numbered.chain([&b"a"[..], b"key/", b"key/0003000", b"z", b"\xff\0binary"].map(Vec::from)) {
                let item = repository.get(&point, &Scope::Keys, &key).await.unwrap();
                assert_eq!(item.as_ref(), all.get(&key[..]), "{key:?} at {target:?}");
            }
            for query in [
                Scan { values: true, ..Scan::default() },
                Scan { prefix: b"key/0001", ..Scan::default() },
                Scan { prefix: b"other", ..Scan::default() },
                Scan { limit: 1, ..Scan::default() },
                Scan { start: b"key/000295", limit: 40, values: true, ..Scan::default() },
            ] {
                assert_scans(&repository, &point, &Scope::Keys, &all, query).await;
            }
        }
    }
}

#[tokio::test]
async fn a_get_reads_few_chunks_of_one_partition() {
    let (place, mut store) = (Place::bucket(None), Store::with_ring(2));
    let repository = place.open().await;
    // The keys differ only after the prefix that an index stores, so each of the 150 chunks of a partition could have them.
    let key = |number: u64| format!("{:080}", 2 * number + 1);
    (0..300).for_each(|number| store.put(key(number), noise(number, 9000), None));
    store.back_up(&repository, "backup").await.unwrap();
    let (point, all) = (repository.resolve(&Target::Latest).await.unwrap(), keys_of(&store));
    for name in place.objects().iter().filter(|name| name.contains("/1.index") || name.contains("/1-")) {
        fs::remove_file(place.folder.join(name)).unwrap();
    }
    for key in (0..=600).step_by(3).map(|number| format!("{number:080}")) {
        let before = place.server().requests();
        let result = repository.get(&point, &Scope::Keys, key.as_bytes()).await;
        if partition_of(key.as_bytes(), 2).0 == 0 {
            assert_eq!(result.unwrap().as_ref(), all.get(key.as_bytes()));
            assert!(place.server().requests() - before <= 9, "one index, and a binary search");
        } else {
            assert!(result.unwrap_err().is_damage());
        }
    }
}

#[tokio::test]
async fn a_scan_with_a_limit_skips_later_chunks() {
    let (place, mut store) = (Place::folder(None), Store::with_ring(1));
    let repository = place.open().await;
    (0..160).for_each(|number| store.change(number, 100_000));
    store.back_up(&repository, "backup").await.unwrap();
    let pack = place.folder.join(place.objects().iter().find(|name| name.ends_with(".pack")).unwrap());
    fs::OpenOptions::new().write(true).open(pack).unwrap().set_len(14_000_000).unwrap();
    let point = repository.resolve(&Target::Latest).await.unwrap();
    assert_eq!(scan(&repository, &point, &Scope::Keys, Scan { limit: 3, ..Scan::default() }).await.unwrap().len(), 3);
    assert!(scan(&repository, &point, &Scope::Keys, Scan::default()).await.unwrap_err().is_damage());
}

#[tokio::test]
async fn a_keyspace_is_the_one_that_has_its_name_at_the_point() {
    let (place, mut store) = (Place::folder(Some(KEY)), Store::with_ring(1));
    let (repository, old, new, other) = (place.open().await, origin("a", 2), origin("a", 9), origin("ab", 2));
    let long = |last: u8| [&noise(1, MAX_KEY_BYTES - 1)[..], &[last]].concat();
    (0..100).for_each(|number| store.put_in(&old, noise(number + 2, 9), noise(number, 500)));
    (0..5).for_each(|last| store.put_in(&old, long(last), "long"));
    store.put_in(&other, "key", "of another keyspace");
    store.put("key", "of /v1", None);
    store.back_up_in_chain(&repository, "backup", "chain", 0).await;
    let mut points = vec![(store.clone(), Some(&old))];
    store.put_in(&old, "key", "old");
    store.keyspaces.get_mut(&old).unwrap().remove(&long(3)[..]);
    store.mark(&repository, "chain", 1).await;
    points.push((store.clone(), Some(&old)));
    store.keyspaces.remove(&old);
    store.mark(&repository, "chain", 2).await;
    points.push((store.clone(), None));
    store.put_in(&new, "key", "new");
    store.mark(&repository, "chain", 3).await;
    points.push((store.clone(), Some(&new)));
    for (store, expected) in points {
        let point = repository.resolve(&Target::Time(store.time_ms)).await.unwrap();
        assert_eq!(repository.find_keyspace(&point, &old.name).await.unwrap().as_ref(), expected);
        let Some(origin) = expected else { continue };
        let (scope, all) = (Scope::Keyspace(origin.clone()), keyspace_of(&store, origin));
        for key in [b"key".to_vec(), noise(50, 9).to_vec(), long(2), long(3), long(7)] {
            assert_eq!(repository.get(&point, &scope, &key).await.unwrap().as_ref(), all.get(&key[..]));
        }
        for query in [
            Scan { values: true, ..Scan::default() },
            Scan { prefix: &long(0)[..3000], start: &long(1), limit: 3, ..Scan::default() },
        ] {
            assert_scans(&repository, &point, &scope, &all, query).await;
        }
        assert!(matches!(repository.get(&point, &scope, b"").await, Err(Error::Invalid(_))));
    }
}

#[tokio::test]
async fn damage_is_an_error_and_never_an_absent_key() {
    let (place, mut store, keyspace) = (Place::folder(None), Store::with_ring(1), origin("a", 2));
    let repository = place.open().await;
    store.put("key", "value", None);
    store.put_in(&keyspace, "key", "value");
    store.back_up_in_chain(&repository, "backup", "chain", 0).await;
    for number in 1..3 {
        store.change(number, 10);
        store.mark(&repository, "chain", number).await;
    }
    let point = repository.resolve(&Target::Latest).await.unwrap();
    for name in place.objects().iter().filter(|name| name.starts_with("data/") || name.starts_with("marks/")) {
        let (file, is_of_keyspace) = (place.folder.join(name), name.contains("/1.") || name.contains("/1-"));
        let scope = if is_of_keyspace { Scope::Keyspace(keyspace.clone()) } else { Scope::Keys };
        let original = fs::read(&file).unwrap();
        let flipped = (0..original.len()).step_by(7).map(|position| {
            let mut bytes = original.clone();
            bytes[position] ^= 4;
            Some(bytes)
        });
        for bytes in flipped.chain([Some(original[..original.len() - 1].to_vec()), None]) {
            bytes.map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes)).unwrap();
            assert!(repository.get(&point, &scope, b"key").await.unwrap_err().is_damage(), "{name}");
            assert!(scan(&repository, &point, &scope, Scan::default()).await.unwrap_err().is_damage(), "{name}");
            if is_of_keyspace {
                assert!(repository.find_keyspace(&point, &keyspace.name).await.unwrap_err().is_damage(), "{name}");
            }
        }
        fs::write(&file, original).unwrap();
    }
}
