//! The formats, in the forms in which people save them.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::symlink;
use std::path::Path;

use annulus_command::output::escape_line;

use super::sink::Options;
use super::source::{Input, Reading, Source};
use super::text::Text;
use crate::args::{ImportFormat, Leases};

/// From Consul 1.7, without its indentation.
const CONSUL: &str = r#"[{"key":"app/","flags":0,"value":""},{"key":"app/a","flags":0,"value":"YWJjZA=="},
{"key":"app/bin","flags":18446744073709551615,"value":"/wAK"}]"#;
/// From etcdctl 3.6, with or without `--hex`.
const ETCD: &str = concat!(
    r#"{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437,"revision":6,"raft_term":2},"kvs":["#,
    r#"{"key":"YXBwLw==","create_revision":3,"mod_revision":3,"version":1},"#,
    r#"{"key":"YXBwL2E=","create_revision":2,"mod_revision":2,"version":1,"value":"YWJjZA=="},"#,
    r#"{"key":"YXBwL2Jpbg==","create_revision":4,"mod_revision":4,"version":1,"value":"/wAK","lease":7587900057924821767}"#,
    r#"],"count":3}"#
);
const EXPORT: &str = r#"{"key":"app/","value":"","version":1}
{"key":"app/a","value":"abcd","version":2}
{"key":"app/bin","value_base64":"/wAK","version":3}"#;
/// The content of these three.
const KEYS: [&str; 3] = ["app/=", "app/a=abcd", "app/bin=%FF%00%0A"];
const KEYS_ONLY: &str = r#"{"kvs":[{"key":"YQ=="},{"key":"Yg=="}],"count":2}"#;

/// All that a reading has returned.
#[derive(Debug, Default)]
struct Content {
    numbers: Vec<u64>,
    /// `KEY=VALUE`, or the problem.
    items: Vec<String>,
    notes: Vec<String>,
    error: Option<String>,
}

fn options() -> Options {
    Options { leases: Some(Leases::Keep), drops_flags: true, ..defaults() }
}

fn defaults() -> Options {
    Options { from: 1, max_value_bytes: Some(100), ..Options::default() }
}

async fn collect(mut reading: Reading) -> Content {
    let mut content = Content::default();
    while let Some(items) = reading.next().await.map_err(|error| content.error = Some(error)).ok().flatten() {
        for item in items {
            content.numbers.push(item.number);
            let pair = item.entry.map(|entry| format!("{}={}", escape_line(&entry.key), escape_line(&entry.value)));
            content.items.push(pair.unwrap_or_else(|problem| problem));
        }
    }
    Content { notes: reading.notes.lines(), ..content }
}

fn start(input: impl Read + Send + 'static, format: Option<ImportFormat>, options: Options) -> Reading {
    Input::Text { text: Text::open(input, format).unwrap(), is_named: format.is_some() }.read(options)
}

async fn read_with(bytes: impl Into<Vec<u8>>, options: Options) -> Content {
    collect(start(io::Cursor::new(bytes.into()), None, options)).await
}

async fn read(bytes: impl Into<Vec<u8>>) -> Content {
    read_with(bytes, options()).await
}

async fn read_folder(path: &Path, options: Options) -> Content {
    collect(Source::new(path, None).unwrap().open().await.unwrap().read(options)).await
}

/// Formats each document as `jq --sort-keys` does.
fn pretty(text: &str) -> String {
    let documents = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>();
    documents.map(|document| format!("{:#}", document.unwrap())).collect::<Vec<_>>().join("\n")
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect()
}

#[tokio::test]
async fn every_format_has_the_same_keys_however_it_was_saved() {
    for original in [CONSUL, ETCD, EXPORT] {
        for text in [original.to_owned(), pretty(original), format!("\n {original}\n\n")] {
            let windows = text.replace('\n', "\r\n");
            let marked = format!("\u{feff}{windows}").into_bytes();
            for bytes in
                [text.into_bytes(), marked, utf16(&windows, u16::to_le_bytes), utf16(&windows, u16::to_be_bytes)]
            {
                let content = read(bytes).await;
                assert!(content.items == KEYS && content.error.is_none(), "{windows}\n{content:?}");
            }
        }
    }
}

#[tokio::test]
async fn what_is_dropped_or_doubtful_is_reported() {
    let keys_only = r#"{"kvs":[{"key":"YQ=="}],"count":1}"#;
    assert!(read(keys_only).await.error.unwrap().contains("--keys-only"));
    for (bytes, note) in [
        (Vec::from(CONSUL), "the Consul flags of 1 key (`app/bin`) are dropped"),
        (CONSUL.replace("18446744073709551615", "1.8e+19").into(), "the Consul flags of 1 key"),
        (r#"[{"key":"a","flags":0,"value":"","namespace":"shop"}]"#.into(), "the Consul namespace"),
        (ETCD.into(), "the etcd lease of 1 key (`app/bin`) is dropped"),
        (utf16(r#"{"key":"a","value":"gr├╝n"}"#, u16::to_le_bytes), "characters outside ASCII in 1 key (`a`)"),
    ] {
        let content = read(bytes).await;
        assert!(matches!(&content.notes[..], [only] if only.contains(note)) && content.error.is_none(), "{content:?}");
    }
}

#[tokio::test]
async fn an_input_without_keys_needs_consent() {
    for text in ["", "\n", "[]\n", r#"{"header":{"revision":6}}"#] {
        assert!(read(text).await.error.unwrap().contains("--allow-empty"), "{text}");
        let content = read_with(text, Options { allows_empty: true, ..options() }).await;
        assert!(content.items.is_empty() && content.notes.is_empty() && content.error.is_none(), "{content:?}");
    }
}

#[tokio::test]
async fn leases_and_flags_need_a_choice() {
    assert!(read_with(CONSUL, defaults()).await.items[2].contains("--drop-flags"));
    assert!(read_with(ETCD, defaults()).await.items[2].contains("--leases skip"));
    assert_eq!(read_with(ETCD, Options { leases: Some(Leases::Skip), ..defaults() }).await.items, KEYS[..2]);
    let ttl = std::time::Duration::from_secs(30);
    let mut reading = start(ETCD.as_bytes(), None, Options { leases: Some(Leases::Ttl(ttl)), ..defaults() });
    let ttls = reading.next().await.unwrap().unwrap().into_iter().map(|item| item.entry.unwrap().ttl);
    assert_eq!(Vec::from_iter(ttls), [None, None, Some(ttl)]);
}

#[tokio::test]
async fn an_export_that_lacks_a_line_needs_consent() {
    let [first, middle, last] = [
        "{\"key\":\"a\",\"mark\":\"start\",\"value\":\"1\"}\n",
        "{\"key\":\"mark\",\"value\":\"\\\"mark\\\":\\\"end\\\"\"}\n",
        "{\"key\":\"z\",\"mark\":{\"end\":3},\"value\":\"3\"}\n",
    ];
    let whole = [first, middle, last].concat();
    assert_eq!(read(whole.repeat(2)).await.error, None);
    assert_eq!(read_with(whole.clone(), Options { from: 3, ..options() }).await.error, None);
    let counted = r#"{"kvs":[{"key":"YQ==","value":"YQ=="}],"count":7}"#;
    for cut in [
        [first, middle].concat(),
        [first, last].concat(),
        [middle, last].concat(),
        [first, &middle[..9]].concat(),
        counted.into(),
    ] {
        assert!(read(cut.clone()).await.error.unwrap().contains("--allow-partial"), "{cut}");
        let content = read_with(cut, Options { allows_partial: true, ..options() }).await;
        assert!(content.error.is_none() && content.items.iter().all(|it| !it.starts_with("line")), "{content:?}");
    }
}

#[tokio::test]
async fn an_incomplete_list_is_an_error_wherever_it_ends() {
    for text in [CONSUL, ETCD] {
        for length in 1..text.len() {
            let content = read(&text[..length]).await;
            let is_reported = content.error.as_ref().is_some_and(|error| error.contains("the input is incomplete"));
            // The first bytes of an object don't show its format.
            assert!(is_reported || length < 9 && content.items[0].contains("not a line"), "{length}: {content:?}");
        }
    }
    let error = read(ETCD.replace(r#""count":3"#, r#""more":true,"count":9"#)).await.error.unwrap();
    assert!(error.contains("it has 3 keys") && error.contains("without --limit"), "{error}");
}

#[tokio::test]
async fn similar_json_is_not_misread() {
    for (text, problem) in [
        (
            r#"[{"key":"a","value":"abcd","version":2}]"#,
            "not the output of `consul kv export` (unknown field `version`",
        ),
        (r#"[{"key":"a","value":"abcd"}]"#, "entry 1 (`a`): it has no `flags`"),
        (r#"[{"key":"a","flags":0,"value":"text!"}]"#, "entry 1 (`a`): `value` is not base64"),
        (r#"{"key":"a","flags":0,"value":"abcd"}"#, "unknown field `flags`"),
        (r#"{"key":"YQ==","create_revision":2,"value":"abcd"}"#, "unknown field `create_revision`"),
        (r#"{"header":{},"members":[]}"#, "not the output of `etcdctl get -w json` (unknown field `members`"),
        (r#"{"kvs":[{"key":"a/b"}]}"#, "entry 1 (`a/b`): `key` is not base64"),
        (KEYS_ONLY, "to import empty values, add --format etcd"),
        ("app/a\nabcd\n", "the JSON of `consul kv export` and `etcdctl get -w json`"),
    ] {
        let content = read(text).await;
        assert!(content.items.iter().chain(&content.error).any(|it| it.contains(problem)), "{content:?}");
    }
    let named = start(&br#"[{"key":"a","value":"MQ=="}]"#[..], Some(ImportFormat::Consul), options());
    assert_eq!(collect(named).await.items, ["a=1"]);
    let empty = collect(start(KEYS_ONLY.as_bytes(), Some(ImportFormat::Etcd), options())).await;
    assert!(empty.items == ["a=", "b="] && empty.error.is_none(), "{empty:?}");
}

#[tokio::test]
async fn from_counts_entries_or_lines() {
    for text in [CONSUL, ETCD, EXPORT] {
        let content = read_with(format!("{text}\n{text}"), Options { from: 3, ..options() }).await;
        assert_eq!((&content.numbers[..], &content.items[0][..]), (&[3, 4, 5, 6][..], KEYS[2]));
        assert!(read_with(text, Options { from: 4, ..options() }).await.error.unwrap().starts_with("--from 4: "));
    }
    assert_eq!(read_with(pretty(EXPORT), Options { from: 2, ..options() }).await.numbers, [6, 11]);
    assert_eq!(read_with(format!("{{\n{EXPORT}"), Options { from: 2, ..options() }).await.items, KEYS);
}

#[tokio::test]
async fn prefixes_rename_keys_and_limits_apply_to_the_result() {
    let rename = |old: &str, new: &str| Options { strip_prefix: old.into(), prefix: new.into(), ..options() };
    assert_eq!(read_with(CONSUL, rename("app/", "new/")).await.items, KEYS.map(|it| it.replace("app/", "new/")));
    let stripped = read_with(CONSUL, rename("app/", "")).await;
    assert!(stripped.numbers == [2, 3] && stripped.notes[1].contains("`app/` is skipped"), "{stripped:?}");
    let other = read_with(ETCD, rename("app/b", "")).await.items;
    assert_eq!(other[1..], ["entry 2 (`app/a`): the key does not start with `app/b` (--strip-prefix)", "in=%FF%00%0A"]);
    assert!(read_with(EXPORT, rename("", &"p".repeat(4092))).await.items[1].contains("the key has 4097 bytes"));
    let small = read_with(ETCD, Options { max_value_bytes: Some(3), ..options() }).await.items;
    assert!(small[1].contains("has 4 bytes, and the store accepts at most 3") && small[2] == KEYS[2], "{small:?}");
}

#[tokio::test]
async fn keys_arrive_before_the_line_has_ended() {
    let entries = r#"{"key":"YQ==","value":"MQ=="},"#.repeat(10_000);
    let (reader, _open_writer) = io::pipe().unwrap();
    let mut reading = start(io::Cursor::new(format!(r#"{{"kvs":[{entries}"#)).chain(reader), None, options());
    assert_eq!(reading.next().await.unwrap().unwrap()[0].number, 1);
}

#[tokio::test]
async fn an_endless_value_is_an_error() {
    for beginning in [&br#"{"kvs":[{"key":"YQ==","value":""#[..], br#"{"key":"a","value":""#] {
        let content = collect(start(beginning.chain(io::repeat(b'A')), None, options())).await;
        assert!(content.error.unwrap().contains("has more than 52428800 bytes"));
    }
}

#[tokio::test]
async fn a_mounted_config_map_has_each_key_once() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    fs::create_dir_all(path("..2030_01_31/db")).unwrap();
    symlink("..2030_01_31", path("..data")).unwrap();
    for (name, link) in [("mode", "mode"), ("db/url", "db"), (".env", ".env")] {
        fs::write(path("..data").join(name), "\u{feff}1\r\n").unwrap();
        symlink(Path::new("..data").join(link), path(link)).unwrap();
    }
    let keys = |names: &[&str]| Vec::from_iter(names.iter().map(|name| format!("{name}=\u{feff}1%0D%0A")));
    let content = read_folder(folder.path(), options()).await;
    assert_eq!(content.items, keys(&["db/url", "mode"]));
    assert_eq!(content.notes, ["hidden files and folders are skipped (`.env`); --hidden includes them"]);
    let all = read_folder(folder.path(), Options { hidden: true, ..options() }).await;
    assert_eq!((all.items, all.notes), (keys(&[".env", "db/url", "mode"]), Vec::new()));
    assert_eq!(read_folder(folder.path(), Options { from: 2, ..options() }).await.items, keys(&["mode"]));
    assert_eq!(read_folder(&path("db"), options()).await.items, keys(&["url"]));
}

#[tokio::test]
async fn each_file_that_cannot_be_imported_is_named() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name);
    fs::write(outside.path().join("private"), "secret").unwrap();
    fs::write(path("large"), [0; 101]).unwrap();
    fs::write(path("valid"), "").unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(path("socket")).unwrap();
    for (target, name) in [(Path::new("absent"), "broken"), (Path::new("absent"), ".#editor"), (Path::new("."), "loop")]
    {
        symlink(target, path(name)).unwrap();
    }
    symlink(outside.path(), path("other")).unwrap();
    symlink(outside.path().join("private"), path("private")).unwrap();
    let content = read_folder(folder.path(), options()).await;
    let starts = [
        "file 1 (`broken`): it is a link whose target does not exist",
        "file 2 (`large`): the value has 101 bytes",
        "file 3 (`loop`): it is a link to a folder that contains it",
        "file 4 (`other`): it is a link to `/",
        "file 5 (`private`): it is a link to `/",
        "valid=",
    ];
    assert_eq!(content.items.len(), starts.len(), "{content:?}");
    assert!(content.items.iter().zip(starts).all(|(item, start)| item.starts_with(start)), "{content:?}");
    assert!(content.notes[0].contains("`.#editor`") && content.notes[1].contains("`socket`"), "{content:?}");
}
