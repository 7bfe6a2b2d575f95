//! Real-world names, files and variables, and output that is closed early.

use std::fs;
use std::io::pipe;
use std::path::Path;

use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;

/// Terms of Rust and of its libraries, which no message may contain.
const TERMS: [&str; 16] = [
    "invalid type",
    "invalid value",
    "invalid length",
    "struct",
    "unit value",
    "variant",
    "sequence",
    " map",
    "enum",
    "Option",
    "EOF",
    "u64",
    "u32",
    "i32",
    "deserializ",
    "borrowed",
];

#[tokio::test]
async fn every_command_accepts_the_names_that_scan_prints() {
    // Spaces, line breaks, `%`, bytes that are not UTF-8, and what looks like options: in base64, and as paths of the API.
    let keys = [
        ("YSBiL2M=", "a%20b/c"),
        ("YQpiCWM=", "a%0Ab%09c"),
        ("MTAwJQ==", "100%25"),
        ("YSUwQWI=", "a%250Ab"),
        ("/wA=", "%FF%00"),
        ("LXY=", "-v"),
        ("LS1lbmRwb2ludD14", "--endpoint%3Dx"),
        ("w7w9w7Y=", "%C3%BC%3D%C3%B6"),
    ];
    let items: Vec<Value> = keys.iter().map(|(key, _)| json!({"key_base64": key, "version": 1})).collect();
    let page = Turn::Json(200, json!({"items": items, "cursor": null}));
    let found = || Turn::Answer(200, vec![("etag", "\"7\"".into())], "x");
    let answers = keys.iter().flat_map(|_| [found(), versioned(204, 8), answer(204)]);
    let fake = Fake::start([page].into_iter().chain(answers)).await;
    let at = &fake.address;
    let (exit, printed, stderr) = run(at, &["scan"]).await;
    assert_eq!((exit, printed.lines().count()), (0, keys.len()), "{stderr}");
    for (name, (_, path)) in printed.lines().zip(keys) {
        for verb in [&["get", name][..], &["put", name, "v"], &["delete", name]] {
            let (exit, _, stderr) = run(at, verb).await;
            let seen = fake.seen().pop().unwrap();
            let seen = seen.path.split('?').next().unwrap();
            assert_eq!((exit, seen), (0, &*format!("/v1/kv/{path}")), "{verb:?} {stderr}");
        }
    }
    let absent = Fake::start([Turn::Answer(404, vec![], ABSENT)]).await;
    let (exit, _, stderr) = run(&absent.address, &["get", "100%25"]).await;
    assert!(exit == 1 && stderr.contains("no key `100%25`") && stderr.contains("write `100%2525`"), "{stderr}");
}

#[tokio::test]
async fn a_closed_stdout_is_not_an_error() {
    let page = |cursor: Value| {
        let items: Vec<Value> = (0..1000).map(|key| json!({"key": format!("{key:0>100}"), "version": 1})).collect();
        Turn::Json(200, json!({"items": items, "cursor": cursor}))
    };
    let fake = Fake::start([page(json!("c")), page(json!("d")), page(Value::Null)]).await;
    for arguments in [&["scan"][..], &["completions", "bash"]] {
        let mut command = annulus(&fake.address, arguments);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        lines.next_line().await.unwrap().unwrap();
        drop(lines);
        let Output { status, stderr, .. } = child.wait_with_output().await.unwrap();
        assert_eq!((status.code(), String::from_utf8(stderr).unwrap()), (Some(0), String::new()), "{arguments:?}");
    }
}

#[tokio::test]
async fn a_closed_stderr_changes_no_exit_code() {
    let etag = || vec![("etag", "\"7\"".into())];
    // The second 404 is for the request of the hint.
    let absent = || Turn::Answer(404, vec![], ABSENT);
    let fake = Fake::start([Turn::Answer(200, etag(), "x"), absent(), absent(), versioned(201, 1)]).await;
    for (arguments, code) in
        [(&["get", "k", "-v"][..], 0), (&["get", "k"], 1), (&["put", "k", "v", "-v"], 0), (&["gte"], 2)]
    {
        let (reader, writer) = pipe().unwrap();
        drop(reader);
        let status = annulus(&fake.address, arguments).stdout(Stdio::null()).stderr(writer).status().await.unwrap();
        assert_eq!(status.code(), Some(code), "{arguments:?}");
    }
}

#[tokio::test]
async fn transaction_files_may_have_a_bom_or_be_utf_16() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("transfer.json");
    let text = "{\"then\": [{\"put\": {\"key\": \"größe\", \"value\": \"130\"}}]}\r\n";
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        "\u{FEFF}".encode_utf16().chain(text.encode_utf16()).flat_map(to_bytes).collect()
    };
    let variants = [
        text.as_bytes().to_vec(),
        format!("\u{FEFF}{text}").into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    let committed = || Turn::Json(200, json!({"id": "t", "committed": true, "results": [{"version": 1}]}));
    let fake = Fake::start(variants.iter().flat_map(|_| [committed(), committed()])).await;
    for bytes in variants {
        fs::write(&path, bytes).unwrap();
        let (exit, _, stderr) = run(&fake.address, &["txn", "-f", path.to_str().unwrap()]).await;
        assert_eq!(exit, 0, "{stderr}");
        let stdin = fs::File::open(&path).unwrap();
        assert!(annulus(&fake.address, &["txn", "-f", "-"]).stdin(stdin).output().await.unwrap().status.success());
    }
    let keys: Vec<Value> = fake
        .seen()
        .iter()
        .map(|seen| serde_json::from_slice::<Value>(&seen.body).unwrap()["then"][0]["put"]["key"].clone())
        .collect();
    assert_eq!(keys, vec![json!("größe"); 8]);
}

#[tokio::test]
async fn an_empty_variable_means_the_default() {
    // Without a default, the option counts as missing.
    let (exit, _, stderr) = run("", &["sidecar"]).await;
    assert!(exit == 2 && stderr.contains("--endpoint"), "{stderr}");
}

/// A file, and the command that reads it.
struct Sample {
    name: &'static str,
    arguments: &'static [&'static str],
    text: &'static str,
}

const SAMPLES: [Sample; 2] = [
    Sample {
        name: "cluster.yaml",
        arguments: &["dev", "--data", "/dev/null/none", "-f"],
        text: "apiVersion: annulus.dev/v1alpha1\nkind: StorageCluster\nmetadata:\n  name: demo\nspec:\n  replicas: 3\n  paused: no\n  \
               image: x\n  imagePullPolicy: Always\n  storage:\n    size: 1Gi\n  podTemplate:\n    labels: {a: b}\n    env: []\n  \
               settings:\n    cacheBytes: 8MiB\n    maxConnections: 7\n  replacement: {afterSeconds: 60}\n",
    },
    Sample {
        name: "transfer.json",
        arguments: &["txn", "-f"],
        text: "{\n\"id\": \"t\",\n\"if\": [{\n\"key\": \"a\",\n\"version\": 1}, {\n\"key\": \"b\",\n\"exists\": true}],\n\"then\": [{\n\"put\": {\n\"key\": \"a\",\n\"value\": \"x\",\n\"ttl_ms\": 5}}]\n}\n",
    },
];

/// Returns variants of a sample, each with a wrong value or broken syntax in one line.
fn damaged(text: &str) -> Vec<String> {
    let wrong = [
        "[]",
        "{}",
        "[[1]]",
        "{\"x\": 1}",
        "-1",
        "1.5",
        "true",
        "\"\"",
        "\"x y\"",
        "99999999999999999999",
        "null",
        "'",
        "{",
        "]",
        "“x”",
        "\\",
        ",",
        ": ",
    ];
    let lines: Vec<&str> = text.lines().collect();
    let mut files = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let mut with = |changed: String| {
            let mut lines: Vec<&str> = lines.clone();
            lines[at] = &changed;
            files.push(lines.join("\n"));
        };
        if let Some((field, _)) = line.split_once(": ") {
            wrong.iter().for_each(|value| with(format!("{field}: {value}")));
        }
        with(format!("{line}x"));
        with(format!("\t{line}"));
        with(String::new());
    }
    files
}

/// A damaged file that is still valid starts nothing: the folder of `--data` can't be created, and the store is a fake.
#[tokio::test]
async fn file_errors_have_a_line_number_and_no_rust_terms() {
    let fake = Fake::start([]).await;
    let folder = tempfile::tempdir().unwrap();
    for Sample { name, arguments, text } in SAMPLES {
        let path = folder.path().join(name);
        let mut rejected = 0;
        for file in damaged(text) {
            fs::write(&path, &file).unwrap();
            let arguments: Vec<&str> = arguments.iter().copied().chain([path.to_str().unwrap()]).collect();
            let (exit, _, stderr) = run(&fake.address, &arguments).await;
            if let Some(term) = TERMS.iter().find(|term| stderr.contains(**term)) {
                panic!("`{term}` in {stderr}\n{file}");
            }
            if exit == 2 {
                rejected += 1;
                assert!(has_a_place(&stderr, &path), "{stderr}\n{file}");
            }
        }
        assert!(rejected > 50, "{name}: {rejected}");
    }
}

/// Whether a message names the line, or the field that is missing or given elsewhere.
fn has_a_place(message: &str, path: &Path) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    let after = message.split_once(name).map(|(_, after)| after).unwrap_or_default();
    let numbered = after.starts_with(':') && after[1..].starts_with(|digit: char| digit.is_ascii_digit());
    numbered || after.contains(": line ") || message.contains("is missing")
}
