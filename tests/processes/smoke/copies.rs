//! Listings, exports and restores are complete, and closed if their source was.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;

use annulus_harness::{Dev, Http, Shell};
use futures_util::future::join_all;
use http::Method;
use serde_json::Value;

const RULES: &str = "
{metadata: {name: alice}, spec: {subjects: [{user: alice}], allow: [{keys: pay/, can: [read]}], limits: {requestsPerSecond: 90}}}
---
{metadata: {name: team}, spec: {subjects: [{user: team}], allow: [{keyspace: shop, can: [read, write]}, {keyspace: '*', can: [read]}]}}
";

async fn single(has_tls: bool) -> Dev {
    let mut dev = Dev::new().await;
    dev.set_members(1);
    dev.set_tls(has_tls);
    dev.start();
    dev.until_ready().await;
    dev
}

/// Long keys fill a pipe, so that a command waits for its reader.
fn account(number: u32) -> String {
    format!("a/{number:04}/{}", "x".repeat(200))
}

fn add_accounts(shell: &Shell<'_>) {
    let line = |number| format!("{{\"key\":\"{}\",\"value\":\"100\"}}\n", account(number));
    shell.write("accounts", &String::from_iter((0..2100).map(line)));
    shell.run("import accounts", 0);
}

#[tokio::test]
async fn an_export_is_one_snapshot_and_is_imported_only_as_a_whole() {
    let dev = single(false).await;
    let shell = dev.shell();
    add_accounts(&shell);
    for (command, sum) in [("export", 210_000), ("scan --values -o json", 210_000), ("export --no-snapshot", 210_030)] {
        let mut child = shell.start(command);
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let first = lines.next();
        shell.run(&format!("txn --increment {}=-30 --increment {}=30", account(0), account(2099)), 0);
        let items = first.into_iter().chain(lines).map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        assert_eq!(
            items.map(|item| item["value"].as_str().unwrap().parse::<i64>().unwrap()).sum::<i64>(),
            sum,
            "{command}"
        );
        assert!(child.wait().unwrap().success());
    }

    shell.run("export --file all", 0);
    let all = fs::read_to_string(shell.folder.join("all")).unwrap();
    for (length, flags) in [(all.len() / 2, ""), (all.len() - 1, "--no-snapshot"), (300, "--no-snapshot")] {
        shell.write("cut", &all[..length - 9]);
        shell.check("import cut --prefix copy/", 2, "--allow-partial. Nothing was imported");
        shell.run(&format!("export --file cut --resume {flags}"), 0);
        assert!(fs::read_to_string(shell.folder.join("cut")).unwrap() == all, "{length} {flags}");
    }
    assert_eq!(shell.run("scan copy/", 0).0, "");
    shell.check("import all --prefix copy/", 0, "Imported 2100 keys");
}

#[tokio::test]
async fn more_listings_than_moments_each_get_a_current_snapshot() {
    let (dev, http) = (single(false).await, Http::default());
    let (address, prefer) = (dev.address(0), [("prefer", "snapshot")]);
    let page = async |query: &str| {
        let response =
            http.send(Method::GET, &address, &format!("/v1/kv?limit=1&timeout=30s{query}"), &prefer, "").await.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    };
    http.put(&address, "a", "").await.unwrap();
    let listing = async |reads_all: bool| {
        let written = http.put(&address, "b", "").await.unwrap().version();
        let first = page("").await;
        if reads_all {
            let second = page(&format!("&cursor={}", first["cursor"].as_str().unwrap())).await;
            assert!(second["items"][0]["version"].as_u64() >= written && second["cursor"].is_null(), "{second}");
        }
    };
    for round in 0..40 {
        listing(round < 20).await;
    }
    join_all((0..64).map(|_| listing(true))).await;
    dev.shell().run("backup create backups", 0);
}

#[tokio::test]
async fn a_restore_brings_back_the_rules_and_is_never_more_open_than_its_source() {
    let mut source = single(true).await;
    let folder = tempfile::tempdir().unwrap();
    let (url, admin) = (folder.path().join("backups").display().to_string(), source.shell());
    let token = fs::read_to_string(admin.add_user("alice").folder.join("alice.token")).unwrap();
    admin.write("rules.yaml", RULES);
    for command in ["keyspaces create shop", "access apply -f rules.yaml", "put pay/1 secret", "export --file keys"] {
        admin.run(command, 0);
    }
    admin.run(&format!("backup create {url}"), 0);
    for path in [admin.folder.join("keys"), url.clone().into(), source.members()[0].data.clone()] {
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{path:?}");
    }
    let rules = admin.run("access list -o json", 0).0;
    admin.write("rules.json", &rules);
    admin.run("access delete alice team", 0);
    admin.run("access apply -f rules.json", 0);
    assert_eq!(admin.run("access list -o json", 0).0, rules);
    let first_version = admin.run("get pay/1 -o json", 0).0;
    source.kill_everything();
    drop(source);

    let open = single(false).await;
    for part in ["", "--prefix pay/ --into pay/", "--keyspace shop"] {
        open.shell().check(&format!("backup restore {url} {part}"), 1, "--allow-open");
    }
    open.shell().run(&format!("backup restore {url} --prefix pay/ --into pay/ --allow-open"), 0);
    let version = |json: &str| serde_json::from_str::<Value>(json).unwrap()["version"].as_u64().unwrap();
    let distance = version(&open.shell().run("get pay/1 -o json", 0).0).abs_diff(version(&first_version));
    assert!(distance > 1000, "each store has its own versions");
    drop(open);

    let target = single(true).await;
    let admin = target.shell();
    admin.check(&format!("backup restore {url}"), 0, "restored the access rules");
    assert_eq!(admin.run("access list -o json", 0).0, rules);
    let mut alice = admin.add_user("other");
    admin.write("alice.token", &token);
    alice.credentials.token_file = Some(admin.folder.join("alice.token"));
    assert_eq!(alice.run("get pay/1", 0).0, "secret");
    admin.run(&format!("backup create {url}"), 0);
    admin.check(&format!("backup restore {url} --dry-run"), 0, "would restore");
    drop(target);

    let unrelated = single(false).await;
    unrelated.shell().run(&format!("backup create {url}"), 0);
    unrelated.shell().check(&format!("backup restore {url}"), 2, "choose one with --store");
}
