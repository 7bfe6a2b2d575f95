//! Changed, truncated, moved and missing objects.

use std::fs;

use annulus_backup::{Error, Repository, Target};

use crate::support::{self, KEY, Place, Store, assert_restores, restore};

/// Writes a backup with a compressed and a raw chunk, and a mark. Returns the store.
async fn write_small(place: &Place) -> Store {
    let (repository, mut store) = (place.open().await, Store::new(2));
    store.put("a", vec![b'a'; 300], Some(9000));
    store.put("b", "value", None);
    store.back_up_in_chain(&repository, "backup", "chain", 0).await;
    store.delete("b");
    store.mark(&repository, "chain", 1).await;
    store
}

async fn verify(place: &Place) -> Result<(), Error> {
    support::verify(&Repository::open(&place.location).await?, None).await.map(drop)
}

async fn restore_latest(place: &Place) -> Result<(), Error> {
    restore(&Repository::open(&place.location).await?, &Target::Latest).await.map(drop)
}

fn flip(place: &Place, object: &str, byte: usize) {
    let mut bytes = fs::read(place.folder.join(object)).unwrap();
    bytes[byte] ^= 1;
    fs::write(place.folder.join(object), bytes).unwrap();
}

fn assert_names(result: Result<(), Error>, name: &str) {
    assert!(matches!(&result, Err(Error::Damaged { object, .. }) if object.ends_with(name)), "{name}: {result:?}");
}

#[tokio::test]
async fn a_flipped_bit_in_any_object_is_found_by_verify_and_by_a_restore() {
    for place in [Place::folder(None), Place::folder(Some(KEY))] {
        write_small(&place).await;
        for name in place.objects() {
            let file = place.folder.join(&name);
            let original = fs::read(&file).unwrap();
            // Packs have the weakest checksum, so all their bits are tested.
            for bit in (0..original.len() * 8).step_by(if name.ends_with(".pack") { 1 } else { 61 }) {
                let mut bytes = original.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                fs::write(&file, bytes).unwrap();
                assert_names(verify(&place).await, &name);
                assert_names(restore_latest(&place).await, &name);
            }
            fs::write(&file, original).unwrap();
        }
        verify(&place).await.unwrap();
    }
}

#[tokio::test]
async fn an_object_with_a_wrong_length_or_name_is_found() {
    for place in [Place::folder(Some(KEY)), Place::bucket(None)] {
        write_small(&place).await;
        let names = place.objects();
        for (number, name) in names.iter().enumerate() {
            let file = place.folder.join(name);
            let original = fs::read(&file).unwrap();
            let other = fs::read(place.folder.join(&names[(number + 2) % names.len()])).unwrap();
            // An empty frame has 37 bytes without encryption, and 33 with it.
            let shorter =
                [1, 33, 37, original.len()].map(|cut| original[..original.len().saturating_sub(cut)].to_vec());
            for bytes in shorter.into_iter().chain([[&original[..], &[0]].concat(), other]) {
                fs::write(&file, bytes).unwrap();
                assert_names(verify(&place).await, name);
            }
            // Without its manifest a backup is incomplete, and without its last mark a chain is shorter.
            if !name.ends_with(".manifest") && !name.ends_with(".mark") {
                fs::remove_file(&file).unwrap();
                assert_names(verify(&place).await, name);
            }
            fs::write(&file, original).unwrap();
        }
    }
}

#[tokio::test]
async fn only_verify_reads_the_unused_bytes_of_a_pack() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 100, 4096));
    store.back_up(&repository, "first").await.unwrap();
    let pack = place.objects().into_iter().find(|name| name.ends_with(".pack")).unwrap();
    store.change(0, 4096);
    store.back_up(&repository, "second").await.unwrap();
    flip(&place, &pack, 100);
    restore_latest(&place).await.unwrap();
    assert_names(support::verify(&repository, Some("second")).await.map(drop), &pack);
}

#[tokio::test]
async fn a_damaged_backup_hides_no_other_and_prevents_the_removal_of_data() {
    for suffix in ["started", ".manifest", ".index"] {
        let place = Place::folder(None);
        let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
        store.back_up(&repository, "damaged").await.unwrap();
        let object = place.objects().into_iter().find(|name| name.ends_with(suffix)).unwrap();
        fs::write(place.folder.join(&object), "nonsense").unwrap();
        store.change(1, 10);
        store.back_up(&repository, "good").await.unwrap();
        let listing = repository.list().await.unwrap();
        assert_eq!(listing.complete.last().unwrap().name, "good");
        assert_eq!(listing.damaged.len(), usize::from(suffix != ".index"));
        assert_eq!(restore(&repository, &Target::Name("good".into())).await.unwrap(), store.expected());
        assert!(repository.delete("good").await.unwrap().blocked_by.unwrap().contains(&object));
        assert_eq!(place.objects().iter().filter(|name| name.ends_with(".pack")).count(), 2);
        assert!(repository.delete("damaged").await.unwrap().existed);
        assert_eq!(place.objects(), ["repository"]);
    }
}

#[tokio::test]
async fn a_new_backup_does_not_reuse_a_lost_pack() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    store.back_up(&repository, "first").await.unwrap();
    fs::remove_file(place.folder.join(place.objects().iter().find(|name| name.ends_with(".pack")).unwrap())).unwrap();
    store.back_up(&repository, "second").await.unwrap();
    repository.delete("first").await.unwrap();
    assert_restores(&repository, &store).await;
}

#[tokio::test]
async fn a_new_backup_does_not_reuse_a_pack_with_a_flipped_bit() {
    for place in Place::all() {
        let (repository, mut store) = (place.open().await, Store::filled(2, 100, 4096));
        let first = store.back_up(&repository, "first").await.unwrap();
        flip(&place, place.objects().iter().find(|name| name.ends_with(".pack")).unwrap(), 100_000);
        let second = store.back_up(&repository, "second").await.unwrap();
        assert!(second.uploaded_bytes < first.uploaded_bytes * 2 / 3, "the other pack is reused");
        support::verify(&repository, Some("second")).await.unwrap();
    }
}

#[tokio::test]
async fn verify_lists_every_damaged_object_with_the_backups_that_use_it() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(3, 30, 100));
    store.back_up(&repository, "first").await.unwrap();
    let mut damaged = Vec::from_iter(place.objects().into_iter().filter(|name| name.ends_with(".pack")));
    store.back_up_in_chain(&repository, "second", "chain", 0).await;
    for number in 1..=2 {
        store.mark(&repository, "chain", number).await;
    }
    damaged.extend(place.objects().into_iter().filter(|name| name.ends_with(".mark")));
    damaged.iter().for_each(|object| flip(&place, object, 20));
    let findings = repository.verify(None, |_| {}).await.unwrap().findings;
    assert_eq!((findings.len(), damaged.len()), (5, 5), "{findings:?}");
    for (finding, object) in findings.into_iter().zip(damaged) {
        assert_eq!(finding.backups.len(), if object.ends_with(".pack") { 2 } else { 0 });
        assert_names(Err(finding.error), &object);
    }
}

#[tokio::test]
async fn a_newer_format_is_not_reported_as_damage() {
    let place = Place::folder(None);
    place.open().await;
    let header = b"ANNULUSB\x03\0\0\0 new fields";
    let hash = ring::digest::digest(&ring::digest::SHA256, header);
    fs::write(place.folder.join("repository"), [header, hash.as_ref()].concat()).unwrap();
    assert!(matches!(verify(&place).await, Err(Error::NewerFormat { version: 3, .. })));
}

#[tokio::test]
async fn a_writer_restores_a_deleted_header_and_rejects_another_one() {
    let place = Place::folder(Some(KEY));
    let (store, repository) = (write_small(&place).await, place.open().await);
    fs::remove_file(place.folder.join("repository")).unwrap();
    repository.keep_header().await.unwrap();
    assert_restores(&place.open().await, &store).await;

    fs::remove_dir_all(&place.folder).unwrap();
    place.open().await;
    assert!(repository.keep_header().await.unwrap_err().to_string().contains("was replaced"));
}
