//! URLs, options, key files and names. These tests send no request.

use annulus_backup::{Error, Location, Repository, check_name};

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
        ("az://container", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=b AZURE_USE_AZURE_CLI=true".into(), false),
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
fn a_mistyped_url_is_not_taken_for_a_folder() {
    for url in ["s3:/b/a", "s3:b", "S3//b", "s3;//b", "gs:\\\\b", "file:/a", "~", "~/a", "$(URL)", "${HOME}/a"] {
        assert!(location(url, "").unwrap_err().to_string().contains("start with `./`"), "{url}");
        assert!(location(&format!("./{url}"), "").unwrap().folder().is_some(), "{url}");
    }
    for path in ["s3", "s3/a", "s3-copy", "files:old", "a//b", "~old", "ü"] {
        assert!(location(path, "").unwrap().folder().is_some(), "{path}");
    }
    assert!(location("http://127.0.0.1:9000/b", "").unwrap_err().to_string().contains("AWS_ENDPOINT_URL"));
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

#[test]
fn a_container_needs_its_account_and_the_chosen_region_replaces_that_of_the_platform() {
    assert!(location("az://container", "").unwrap_err().to_string().contains("AZURE_STORAGE_ACCOUNT_NAME"));
    for name in ["ANNULUS_BACKUP_REGION", "ANNULUS_BACKUP_DEFAULT_REGION"] {
        let chosen = location("s3://bucket", &format!("AWS_REGION=cluster {name}=bucket")).unwrap();
        assert_eq!(chosen, location("s3://bucket", "AWS_REGION=bucket").unwrap());
    }
}

#[tokio::test]
async fn a_key_opens_its_backups_however_its_file_was_saved() {
    let folder = tempfile::tempdir().unwrap();
    let at = |key: &[u8]| Location::new(folder.path().to_str().unwrap(), [], Some(key)).unwrap();
    let utf16 = |bytes: fn(u16) -> [u8; 2]| {
        let text = format!("\u{feff}{}\r\n", str::from_utf8(KEY).unwrap());
        Vec::from_iter(text.encode_utf16().flat_map(bytes))
    };
    let with_mark = [b"\xEF\xBB\xBF", KEY, b"\r\n"].concat();
    Repository::open_or_create(&at(&with_mark)).await.unwrap();
    for file in [KEY.to_vec(), [KEY, b"\n"].concat(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        Repository::open(&at(&file)).await.unwrap();
    }
    for without_mark in [&utf16(u16::to_le_bytes)[2..], &utf16(u16::to_be_bytes)[2..]] {
        Repository::open(&at(without_mark)).await.unwrap();
    }
    // Random bytes that start with a line feed.
    assert!(matches!(Repository::open(&at(&[&b"\n"[..], &[0xFE; 31]].concat())).await, Err(Error::KeyWrong { .. })));

    // An older release took the byte order mark for a part of the key.
    std::fs::remove_file(folder.path().join("repository")).unwrap();
    let mut older = serde_json::to_value(at(KEY)).unwrap();
    older["key"] = serde_json::json!(with_mark.trim_ascii());
    Repository::open_or_create(&serde_json::from_value(older).unwrap()).await.unwrap();
    Repository::open(&at(&with_mark)).await.unwrap();
}
