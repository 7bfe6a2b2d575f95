//! URLs, options and names. These tests send no request.

use annulus_backup::{Error, Location, check_name};

use crate::support::KEY;

const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=hidden";

fn location(url: &str, variables: &str) -> Result<Location, Error> {
    let variables = variables.split(' ').filter_map(|variable| variable.split_once('='));
    Location::new(url, variables.map(|(name, value)| (name.into(), value.into())), Some(KEY))
}

#[test]
fn only_buckets_with_static_credentials_are_self_contained() {
    for (url, variables, expected) in [
        ("s3://bucket/a", format!("{CREDENTIALS} AWS_ENDPOINT=http://127.0.0.1:1 AWS_PROFILE=a HOME=/"), true),
        ("s3://bucket/a", String::new(), false),
        ("s3://bucket/a", "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=".into(), false),
        ("s3://bucket/a", format!("{CREDENTIALS} AWS_WEB_IDENTITY_TOKEN_FILE=token"), false),
        ("s3://bucket/a", format!("{CREDENTIALS} AWS_METADATA_ENDPOINT=http://127.0.0.1:1"), false),
        ("gs://bucket", CREDENTIALS.into(), false),
        ("gs://bucket", "GOOGLE_SERVICE_ACCOUNT_KEY={}".into(), true),
        ("gs://bucket", "GOOGLE_APPLICATION_CREDENTIALS=key.json".into(), false),
        ("az://container", "AZURE_STORAGE_ACCOUNT_NAME=a AZURE_STORAGE_ACCOUNT_KEY=b".into(), true),
        ("az://container", "AZURE_STORAGE_ACCOUNT_NAME=a".into(), false),
        ("az://container", "AZURE_STORAGE_ACCOUNT_KEY=b AZURE_USE_AZURE_CLI=true".into(), false),
        ("file:///backups", CREDENTIALS.into(), false),
        ("backups", CREDENTIALS.into(), false),
    ] {
        assert_eq!(location(url, &variables).unwrap().is_self_contained(), expected, "{url} {variables}");
    }
}

#[test]
fn a_location_shows_no_secrets_and_survives_serialization() {
    let location = location("s3://bucket/a/", &format!("{CREDENTIALS} AZURE_STORAGE_ACCOUNT_KEY=other")).unwrap();
    assert_eq!(format!("{location} {location:?}"), "s3://bucket/a s3://bucket/a");
    let json = serde_json::to_string(&location).unwrap();
    assert!(!json.contains("other"));
    assert_eq!(serde_json::from_str::<Location>(&json).unwrap(), location);
}

#[test]
fn invalid_input_is_rejected_without_repeating_secrets() {
    let urls = ["", "s3://", "s3://id:hidden@bucket", "az://a/b?sig=hidden", "ftp://a", "s3://a/../b", "file://a/b"];
    let variables =
        ["AWS_ENDPOINT=hidden:9000", "AWS_ENDPOINT=http://a:hidden@b", "AWS_REGION=a/b", "AWS_TOKEN=hidden\n2"];
    let results = urls.map(|url| location(url, "")).into_iter().chain(variables.map(|it| location("s3://bucket", it)));
    for result in results.chain([Location::new("folder", [], Some(b"hidden"))]) {
        let error = result.unwrap_err();
        assert!(error.is_usage() && !error.to_string().contains("hidden"), "{error}");
    }
    for name in ["", ".", "..", ".a", "a/b", "a b", "ü", &"a".repeat(254)] {
        assert!(check_name(name).is_err(), "{name}");
    }
}
