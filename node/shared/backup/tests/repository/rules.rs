//! Buckets with the rules of a company, and servers that deviate from S3.

use std::fs::File;
use std::time::{Duration, SystemTime};

use annulus_backup::{Error, Location, Repository, Target};
use annulus_test_s3::{Faults, Ranges, Rule};

use crate::support::{Place, Store, assert_restores};

const DENIED: &str = "<Error><Code>AccessDenied</Code></Error>";
const OFFLINE: &str = "<Error><Code>InvalidObjectState</Code></Error>";
const ALWAYS: u64 = u64::MAX;

type Matches = fn(&str, &str) -> bool;

fn set_rule(place: &Place, matches: Matches, times: u64, status: u16, body: &'static str) {
    place.server().set_faults(Faults { rule: Some(Rule { matches, times, status, body }), ..Faults::default() });
}

#[tokio::test]
async fn a_backup_does_not_need_the_objects_of_the_previous_one() {
    let objects: [Matches; 3] = [
        |method, path| method == "GET" && path.ends_with(".pack"),
        |method, path| method == "GET" && path.contains("/backups/first/"),
        |method, path| method == "GET" && path.ends_with(".manifest") && path.contains("first"),
    ];
    for (number, matches) in objects.into_iter().enumerate() {
        let place = Place::bucket(None);
        let (repository, mut store) = (place.open().await, Store::filled(2, 10, 1000));
        let first = store.back_up(&repository, "first").await.unwrap();
        set_rule(&place, matches, ALWAYS, 403, OFFLINE);
        let second = store.back_up(&repository, "second").await.unwrap();
        assert!(second.uploaded_bytes > first.bytes, "{number}");
        assert_eq!(repository.resolve(&Target::Latest).await.unwrap().backup.name, "second", "{number}");
        let findings =
            repository.verify(Some("first"), |_| {}).await.map(|verified| verified.findings[0].error.clone());
        assert!(findings.unwrap_or_else(|error| error).to_string().contains("lifecycle rule"), "{number}");
    }
}

#[tokio::test]
async fn a_restore_does_not_skip_a_later_backup_that_is_offline() {
    let place = Place::bucket(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    store.back_up(&repository, "first").await.unwrap();
    store.back_up(&repository, "second").await.unwrap();
    let start = File::open(place.folder.join("backups/first/started")).unwrap();
    start.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
    set_rule(&place, |method, path| method == "GET" && path.contains("/backups/second/"), ALWAYS, 403, OFFLINE);
    assert!(matches!(repository.resolve(&Target::Latest).await, Err(Error::Offline { .. })));
}

#[tokio::test]
async fn the_name_of_a_bucket_or_role_does_not_choose_the_remedy() {
    let place = Place::bucket(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    let body = "<Error><Code>AccessDenied</Code><Message>User: arn:aws:iam::1:role/redirect is not authorized to \
                perform: s3:PutObject on resource: \"arn:aws:s3:::immutable-retention/a\"</Message></Error>";
    set_rule(&place, |method, _| method == "PUT", ALWAYS, 403, body);
    assert!(matches!(store.back_up(&repository, "backup").await, Err(Error::Denied { .. })));
}

#[tokio::test]
async fn an_incomplete_backup_starts_again_without_the_right_to_delete() {
    let place = Place::bucket(None);
    let (repository, mut store) = (place.open().await, Store::filled(2, 10, 10));
    repository.begin("backup", store.moment(), None).await.unwrap();
    set_rule(&place, |_, path| path.contains("?delete"), ALWAYS, 403, DENIED);
    assert!(matches!(repository.delete("backup").await, Err(Error::Denied { .. })));
    store.change(1, 20);
    store.complete(&repository, &repository.begin_again("backup", store.moment()).await.unwrap()).await.unwrap();
    assert_restores(&repository, &store).await;
    assert!(matches!(repository.begin_again("backup", store.moment()).await, Err(Error::Exists { .. })));
}

#[tokio::test]
async fn a_conflict_that_asks_for_a_retry_gets_one() {
    for body in
        ["<Error><Code>ConditionalRequestConflict</Code></Error>", "<Error><Code>OperationAborted</Code></Error>"]
    {
        let place = Place::bucket(None);
        let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
        set_rule(&place, |method, path| method == "PUT" && path.ends_with("started"), 2, 409, body);
        store.back_up(&repository, "backup").await.unwrap();
        assert_restores(&repository, &store).await;
    }
}

#[tokio::test]
async fn a_rule_of_the_bucket_fails_at_once_and_names_its_setting() {
    let (puts, deletes): (Matches, Matches) = (|method, _| method == "PUT", |_, path| path.contains("?delete"));
    let checksum =
        "<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required with Object Lock</Message></Error>";
    let kept = "<DeleteResult><Error><Key>a/b/backups/old/started</Key><Code>AccessDenied</Code>\
                <Message>protected by object lock</Message></Error></DeleteResult>";
    for (matches, status, body, expected) in [
        (puts, 400, checksum, "AWS_CHECKSUM_ALGORITHM"),
        (puts, 400, "<Error><Code>AuthorizationHeaderMalformed</Code></Error>", "AWS_REGION"),
        (puts, 400, "Client sent an HTTP request to an HTTPS server.", "https://"),
        (deletes, 200, kept, "retention period"),
        (deletes, 501, "<Error><Code>NotImplemented</Code></Error>", "AWS_DISABLE_BULK_DELETE"),
    ] {
        let place = Place::bucket(None);
        let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
        repository.begin("old", store.moment(), None).await.unwrap();
        set_rule(&place, matches, ALWAYS, status, body);
        let error =
            async { store.back_up(&repository, "new").await.and(repository.delete("old").await) }.await.unwrap_err();
        assert!(!error.is_temporary() && error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_range_with_the_status_200_works_and_a_server_without_ranges_gets_no_backup() {
    let place = Place::bucket(None);
    place.server().set_faults(Faults { ranges: Ranges::Status200, ..Faults::default() });
    let (repository, mut store) = (place.open().await, Store::filled(2, 100, 4096));
    store.back_up(&repository, "backup").await.unwrap();
    assert_restores(&repository, &store).await;
    place.server().set_faults(Faults { ranges: Ranges::Ignored, ..Faults::default() });
    let error = Repository::open_or_create(&place.location).await.unwrap_err();
    assert!(!error.is_temporary() && error.to_string().contains("range of bytes"), "{error}");
}

#[tokio::test]
async fn only_a_pod_waits_for_its_identity() {
    for (variable, waits) in [("KUBERNETES_SERVICE_HOST", true), ("HOME", false)] {
        let place = Place::bucket(None);
        set_rule(&place, |_, _| true, ALWAYS, 403, DENIED);
        let (_, endpoint) = place.server().environment().remove(0);
        let variables =
            ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT", variable].map(|name| (name.to_owned(), endpoint.clone()));
        let location = Location::new("s3://backups/a", variables, None).unwrap();
        let error = Repository::open(&location.with_retry_limit(Duration::from_millis(100))).await.unwrap_err();
        assert!(matches!(error, Error::NoIdentity { .. }), "{error}");
        assert_eq!(place.server().requests() > 1, waits);
    }
}
