//! Faults of the object storage.

use std::time::Duration;

use annulus_backup::{Error, Location, Repository};
use annulus_test_s3::{Faults, SECRET_KEY};

use crate::support::{Place, Store, assert_restores, files, noise};

/// Returns a store whose pack needs a multipart upload.
fn large_store() -> Store {
    let mut store = Store::new(1);
    (1..=11).for_each(|key| store.put(vec![key], noise(key.into(), 1_000_000), None));
    store
}

/// Returns the number of files in which the server keeps unfinished uploads.
fn open_uploads(place: &Place) -> usize {
    let files = files(place.server().folder().parent().unwrap());
    files.iter().filter(|file| file.file_name().unwrap().to_str().unwrap().starts_with(".upload")).count()
}

#[tokio::test]
async fn all_operations_succeed_with_temporary_faults() {
    let none = Faults::default();
    for faults in [
        Faults { error_every: Some(3), ..none },
        Faults { slow_down_every: Some(3), ..none },
        Faults { close_every: Some(3), ..none },
        Faults { close_in_response_every: Some(3), ..none },
        Faults { page_objects: Some(1), error_every: Some(3), ..none },
        Faults { clock_is_off: true, ..none },
    ] {
        println!("{faults:?}");
        let place = Place::bucket(None);
        place.server().set_faults(faults);
        let (repository, mut store) = (place.open().await, Store::filled(3, 30, 2000));
        store.back_up(&repository, "first").await.unwrap();
        store.time_ms += 1000;
        store.back_up_in_chain(&repository, "second", "chain", 0).await;
        store.change(1, 10);
        store.mark(&repository, "chain", 1).await;
        repository.delete("first").await.unwrap();
        assert_restores(&repository, &store).await;
        repository.delete("second").await.unwrap();
        assert_eq!(place.objects(), ["repository"]);
    }
}

#[tokio::test]
async fn each_request_of_a_multipart_upload_is_retried() {
    let (none, store) = (Faults::default(), large_store());
    for faults in [Faults { slow_down_every: Some(2), ..none }, Faults { close_in_response_every: Some(2), ..none }] {
        let place = Place::bucket(None);
        let repository = place.open().await;
        let started = repository.begin("backup", store.moment(), None).await.unwrap();
        place.server().set_faults(faults);
        store.complete(&repository, &started).await.unwrap();
        place.server().set_faults(none);
        assert_restores(&repository, &store).await;
    }
}

#[tokio::test]
async fn permanent_faults_fail_at_once_and_the_backup_is_resumed() {
    let none = Faults::default();
    for (faults, remedy) in [
        (Faults { full_after_bytes: Some(3000), ..none }, "add space"),
        (Faults { expire_after_requests: Some(5), ..none }, "renew the credentials"),
        (Faults { rejects_request_time: true, ..none }, "correct the clocks"),
    ] {
        let place = Place::bucket(None);
        let (repository, store) = (place.open().await, Store::filled(3, 30, 200));
        let started = repository.begin("backup", store.moment(), None).await.unwrap();
        place.server().set_faults(faults);
        let before = place.server().requests();
        let error = store.complete(&repository, &started).await.unwrap_err();
        println!("{error}");
        assert!(error.to_string().contains(remedy) && error.to_string().contains("s3://backups/a/b/data/"));
        assert!(!error.is_temporary() && place.server().requests() - before <= 6);
        place.server().set_faults(none);
        store.complete(&repository, &started).await.unwrap();
        assert_restores(&repository, &store).await;
    }
}

#[tokio::test]
async fn a_failed_multipart_upload_is_aborted() {
    let place = Place::bucket(None);
    let repository = place.open().await;
    place.server().set_faults(Faults { full_after_bytes: Some(10_800_000), ..Faults::default() });
    assert!(matches!(large_store().back_up(&repository, "backup").await, Err(Error::Full { .. })));
    assert!(place.server().received_bytes() > 11_000_000);
    assert_eq!(open_uploads(&place), 0);
}

#[tokio::test]
async fn retries_end_at_their_limit() {
    let place = Place::bucket(None);
    let location = place.location.clone().with_retry_limit(Duration::from_millis(200));
    let none = Faults::default();
    for faults in [Faults { error_every: Some(1), ..none }, Faults { close_every: Some(1), ..none }] {
        place.server().set_faults(faults);
        let error = Repository::open(&location).await.unwrap_err();
        println!("{error}");
        assert!(error.is_temporary());
    }
    assert!((4..30).contains(&place.server().requests()));
}

#[tokio::test]
async fn wrong_credentials_and_buckets_are_reported() {
    let place = Place::bucket(None);
    let server = place.server();
    let wrong = server.environment().into_iter().map(|(name, value)| (name, value.replace(SECRET_KEY, "wrong")));
    let error = Repository::open(&Location::new(&server.url("a"), wrong, None).unwrap()).await.unwrap_err();
    assert!(matches!(&error, Error::Denied { reason, .. } if reason.contains("SignatureDoesNotMatch")), "{error}");
    let location = Location::new("s3://other/a", server.environment(), None).unwrap();
    let error = Repository::open_or_create(&location).await.unwrap_err();
    assert!(error.to_string().contains("NoSuchBucket"), "{error}");
}

#[tokio::test]
async fn a_bucket_without_conditional_writes_works_at_its_root() {
    let place = Place::bucket(None);
    let environment =
        place.server().environment().into_iter().chain([("AWS_CONDITIONAL_PUT".into(), "disabled".into())]);
    let repository =
        Repository::open_or_create(&Location::new("s3://backups", environment, None).unwrap()).await.unwrap();
    let mut store = Store::filled(2, 10, 10);
    store.back_up(&repository, "backup").await.unwrap();
    assert_restores(&repository, &store).await;
}
