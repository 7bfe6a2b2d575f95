//! `get`, `scan`, `watch` and `export` with `--keyspace`, and the right on all keyspaces.

use std::io::{BufRead, BufReader, Lines, read_to_string};
use std::process::ChildStdout;
use std::time::{SystemTime, UNIX_EPOCH};

use annulus_api::timeline::Revisions;
use annulus_etcd_client::Channel;
use annulus_etcd_client::reader::{PINGS, Range, Reader, Update};
use annulus_harness::{ChildGuard, Credentials, Dev, Etcd, Http, Shell, until};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::access::tenants;
use super::scene::{WAIT_LIMIT, assert_rejected, etcd, json_of, open_store, put, shell};

/// A running `annulus watch`.
struct Watch {
    child: ChildGuard,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watch {
    /// Starts a watch, and waits until it receives changes.
    fn start(shell: &Shell<'_>, arguments: &str) -> Self {
        let (mut child, mut line) = (ChildGuard(shell.start(&format!("watch -v {arguments}"))), String::new());
        let mut errors = BufReader::with_capacity(1, child.0.stderr.as_mut().unwrap());
        while !line.contains("watching") {
            assert!(errors.read_line(&mut line).unwrap() > 0, "{line}");
        }
        Self { lines: BufReader::new(child.0.stdout.take().unwrap()).lines(), child }
    }

    #[track_caller]
    fn expect(&mut self, lines: &[&str]) {
        assert_eq!(Vec::from_iter(self.lines.by_ref().take(lines.len()).map(Result::unwrap)), lines);
    }

    /// Checks that it ends without further events, and returns its errors.
    #[track_caller]
    fn finish(mut self, code: i32) -> String {
        assert_eq!(self.lines.next().map(Result::unwrap), None);
        let errors = read_to_string(self.child.0.stderr.take().unwrap()).unwrap();
        assert_eq!(self.child.0.wait().unwrap().code(), Some(code), "{errors}");
        errors
    }
}

fn objects(lines: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn delete(etcd: &Etcd, key: &str) {
    etcd.call("kv/deleterange", json!({"key": Etcd::encode(key)})).await.unwrap();
}

async fn report(dev: &Dev, credentials: &Credentials, path: &str) -> Value {
    Http::with_credentials(credentials.clone()).get(&dev.address(0), path).await.unwrap().json()
}

/// Runs the first command of a message that pipes a rule to `annulus access apply`.
fn follow_remedy(admin: &Shell<'_>, message: &str) {
    let line =
        message.lines().find_map(|line| line.trim().strip_prefix("echo '")).unwrap_or_else(|| panic!("{message}"));
    let (rule, command) = line.split_once("' | annulus ").unwrap();
    admin.write("remedy.yaml", rule);
    admin.run(&command.replace("-f -", "-f remedy.yaml"), 0);
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn time_text(time_ms: u64) -> String {
    annulus_backup::format_time(time_ms)
}

#[tokio::test]
async fn every_member_serves_the_commands_and_an_export_can_be_imported() {
    let store = open_store(3).await;
    let (etcd, shell) = (etcd(&store, 0), shell(&store, 0));
    let first = put(&etcd, "app/a", "first").await;
    put(&etcd, "app/a", "one\n").await;
    put(&etcd, "other", "").await;
    etcd.until_served("lease/grant", json!({"ID": 255, "TTL": 600})).await;
    etcd.until_served("kv/put", json!({"key": Etcd::encode("app/b"), "value": "/w==", "lease": 255})).await;
    for index in 0..3 {
        let shell = super::scene::shell(&store, index);
        assert_eq!(shell.run("get app/a --keyspace default", 0).0, "one\n");
        assert_eq!(shell.run("scan app/ --keyspace default --values --page 1", 0).0, "app/a\tone%0A\napp/b\t%FF\n");
    }
    let expected = json!({"key": "app/b", "version": 1, "create_revision": 5, "mod_revision": 5, "lease": "00000000000000ff", "value_base64": "/w=="});
    assert_eq!(json_of(&shell, "get app/b --keyspace default"), expected);
    assert_eq!(shell.run("scan --keyspace default --start app/b --limit 1 --consistency stale", 0).0, "app/b\n");
    assert_eq!(shell.run(&format!("scan --keyspace default --values --revision {first}"), 0).0, "app/a\tfirst\n");
    assert_eq!(shell.run("scan --keyspace default --sizes --page 2", 0).0, "4\tapp/a\n1\tapp/b\n0\tother\n");
    assert_eq!(shell.run("scan --keyspace default --sizes --values --limit 1", 0).0, "4\tapp/a\tone%0A\n");
    for (command, code, expected) in [
        ("get app --keyspace default", 1, "there is no key `app` in the keyspace `default`"),
        ("get a --keyspace default --revision 99", 1, "has not reached this revision"),
        ("get a --keyspace default --consistency quorum", 2, "`linearizable` or `stale`"),
        ("get a --keyspace default --time 2999-01-01T00:00:00Z", 2, "in the future"),
        ("get a --time 2020-01-01T00:00:00Z", 2, "annulus backup get URL KEY --time"),
        ("get a --history", 2, "--history needs --keyspace"),
        ("watch --keyspace default --lock a", 2, "--lock"),
        ("watch --keyspace default --from x", 2, "needs a revision"),
        ("export --keyspace default -f export --resume", 2, "needs the --revision"),
    ] {
        shell.check(command, code, expected);
    }

    shell.check("export app/ --keyspace default -f export", 0, "exporting revision 5");
    let exported = std::fs::read_to_string(shell.folder.join("export")).unwrap();
    put(&etcd, "app/c", "later").await;
    shell.write("part", &format!("{}\n{{\"key", exported.lines().next().unwrap()));
    shell.check("export app/ --keyspace default -f part --resume --revision 5", 0, "exported 1 key");
    shell.run("import part", 0);
    assert_eq!(shell.run("scan --values", 0).0, "app/a\tone%0A\napp/b\t%FF\n");
    assert!(json_of(&shell, "get app/b")["ttl_ms"].as_u64().is_some_and(|ttl_ms| (1000..=600_000).contains(&ttl_ms)));

    // Together, these values exceed the size of a page.
    for number in 0..9 {
        put(&etcd, &format!("large/{number}"), &"v".repeat(1 << 20)).await;
    }
    shell.check("export large/ --keyspace default -f large", 0, "exported 9 keys");
}

#[tokio::test]
async fn a_watch_continues_at_another_member_and_reports_lost_changes() {
    let mut store = open_store(3).await;
    let etcd = etcd(&store, 1);
    put(&etcd, "a/1", "first").await;
    let mut watch = Watch::start(&shell(&store, 0), "a/ --keyspace default --values --current --until z");
    watch.expect(&["reset\trequested", "put\ta/1\tfirst", "progress"]);
    store.kill(0);
    put(&etcd, "m", "not selected").await;
    until("the delete is applied", WAIT_LIMIT, async || {
        etcd.call("kv/deleterange", json!({"key": Etcd::encode("a/1")})).await.ok()
    })
    .await;
    watch.expect(&["delete\ta/1"]);
    let before = put(&etcd, "z", "end").await;
    watch.expect(&["put\tz\tend"]);
    watch.finish(0);

    let shell = shell(&store, 2);
    let puts = ["b", "c"].map(|key| json!({"request_put": {"key": Etcd::encode(key)}}));
    etcd.call("kv/txn", json!({"success": puts})).await.unwrap();
    let events =
        objects(&shell.run(&format!("watch --keyspace default --key b --until c --from {before} -o json"), 0).0);
    let ids = Vec::from_iter(
        events.iter().map(|event| format!("{} {}", event["event"].as_str().unwrap(), event["id"].as_str().unwrap())),
    );
    assert_eq!(ids, [format!("progress {before}"), format!("put {before}"), format!("put {}", before + 1)]);

    etcd.call("kv/compaction", json!({"revision": before + 1})).await.unwrap();
    let (output, errors) = shell.run("watch a/ --keyspace default --until b --from 1", 0);
    assert_eq!(output, "reset\tchanges-unavailable\nput\tb\nprogress\n");
    assert!(errors.contains("compacted"), "{errors}");
}

#[tokio::test]
async fn a_watch_of_a_keyspace_without_writes_receives_progress() {
    let store = open_store(1).await;
    let current = put(&etcd(&store, 0), "a", "").await.cast_signed();
    let channel = Channel::new(vec![store.spec(0).client_address.parse().unwrap()], None, PINGS);
    let reader = Reader::new(channel, &"default".parse().unwrap(), Box::new(|| None), WAIT_LIMIT);
    let mut changes = reader.resume(&Range::prefix(b""), current).await.unwrap();
    // Without it, the command would report that the store is silent.
    let update = timeout(WAIT_LIMIT, changes.next()).await.unwrap().unwrap();
    assert!(matches!(update, Update::Events { events, revision } if events.is_empty() && revision == current));
}

#[tokio::test]
async fn the_right_on_all_keyspaces_must_be_granted_and_ends_a_watch_when_it_is_revoked() {
    let (dev, [alice, ..]) = tenants().await;
    let (admin, root) = (dev.shell(), dev.shell().add_user("root"));
    assert_eq!(admin.run("get owner --keyspace shop", 0).0, "alice");
    admin.check("get owner --keyspace none", 1, "there is no keyspace `none`");
    admin.write("root.yaml", "spec: {subjects: [{user: root}], allow: [{can: [admin]}]}");
    admin.run("access apply -f root.yaml", 0);
    admin.check("access check root read --keyspace bank", 1, "denied");
    for command in ["get owner", "get owner --history", "scan", "watch", "export"] {
        root.check(&format!("{command} --keyspace bank"), 1, "The right `admin` does not include it");
    }
    follow_remedy(&admin, &root.run("get owner --keyspace bank", 1).1);
    assert_eq!(root.run("scan --keyspace bank --values", 0).0, "owner\tbob\n");
    admin.check("access check root read --keyspace bank", 0, "allowed by root-keyspaces");
    admin.check("access check root write --keyspace bank", 1, "denied");
    admin.check("access list", 0, "in all keyspaces: read keys \"\"");
    let (none, all) = (json!({"read": [], "write": []}), json!({"read": [""], "write": []}));
    let expected = json!({
        "subject": "root", "admin": true, "sees_all_names": true, "metrics": true, "keys": none, "inspect": [],
        "open": false, "keyspace_keys": none, "all_keyspaces": all,
    });
    assert_eq!(report(&dev, &root.credentials, "/v1/caller").await, expected);

    let http = Http::with_credentials(root.credentials.clone());
    let (address, body) = (dev.address(0), json!({"key": Etcd::encode("owner")}));
    let named = [("annulus-keyspace", "bank")];
    assert_eq!(
        http.send(http::Method::POST, &address, "/v3/kv/put", &named, body.to_string()).await.unwrap().status,
        403
    );
    assert_rejected(Etcd::with(http, &address).call("kv/range", body).await, "permission denied");

    let mut watch = Watch::start(&root, "--keyspace shop");
    alice.put("seen", "").await.unwrap();
    watch.expect(&["put\tseen"]);
    admin.run("access delete root-keyspaces", 0);
    let errors = watch.finish(1);
    assert!(errors.contains("no access rule gives `root` the keyspace `shop`"), "{errors}");
}

#[tokio::test]
async fn a_right_on_a_prefix_of_all_keyspaces_leaves_the_own_keyspace_selected() {
    let (dev, [alice, bob, _]) = tenants().await;
    let admin = dev.shell();
    admin.write(
        "public.yaml",
        "spec: {subjects: [{user: alice}], allow: [{keyspace: '*', keys: public/, can: [read]}]}",
    );
    admin.run("access apply -f public.yaml", 0);
    bob.put("public/a", "shared").await.unwrap();
    assert_eq!(alice.get("owner").await.unwrap(), "alice");
    let mut user = dev.shell();
    user.credentials.token_file = Some(user.folder.join("alice.token"));
    assert_eq!(user.run("scan public/ --keyspace bank", 0).0, "public/a\n");
    assert_eq!(user.run("scan --keyspace bank --sizes", 0).0, "6\tpublic/a\n");
    for command in ["get owner", "scan", "watch"] {
        user.check(&format!("{command} --keyspace bank"), 1, r#"may read only the prefixes ["public/"]"#);
    }
    let caller = report(&dev, &user.credentials, "/v1/caller").await;
    assert_eq!(
        (&caller["keyspace"], &caller["admin"], &caller["keys"]["read"]),
        (&json!("shop"), &json!(false), &json!(["shop/"]))
    );
    let usage = report(&dev, &user.credentials, "/v1/usage").await;
    assert_eq!(usage["keyspaces"].as_array().unwrap().len(), 2, "{usage}");
}

#[tokio::test]
async fn a_client_without_credentials_gets_the_steps_to_another_keyspace() {
    let (dev, _) = tenants().await;
    let admin = dev.shell();
    admin.run("security set --clients Open", 0);
    let anonymous = Shell { credentials: Credentials { token_file: None, ..dev.credentials() }, ..dev.shell() };
    let message = anonymous.run("get owner --keyspace shop", 1).1;
    follow_remedy(&admin, &message);
    admin.run(
        message
            .lines()
            .find_map(|line| line.trim().strip_prefix("annulus access token").map(|rest| format!("access token{rest}")))
            .unwrap()
            .as_str(),
        0,
    );
    assert_eq!(anonymous.run("get owner --keyspace shop --token-file reader.token", 0).0, "alice");
    anonymous.check("get owner --keyspace shop", 1, "only the keyspace `default`");
}

#[tokio::test]
async fn a_key_that_is_only_in_the_keyspace_gets_a_hint() {
    let store = open_store(1).await;
    let (shell, spec) = (shell(&store, 0), store.spec(0));
    assert_eq!(shell.run("get config", 1).1, "annulus: not found: there is no key `config`\n");
    assert_eq!(shell.run("scan", 0), (String::new(), String::new()));
    // `annulus keyspaces` lists `default` also before its creation.
    let created = async || {
        let usage = Http::default().get(&spec.client_address, "/v1/usage").await.unwrap().json();
        usage["keyspaces"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(created().await, 0);
    put(&etcd(&store, 0), "config/$a", "").await;
    assert_eq!(created().await, 1);
    for (command, code, hint) in [
        ("get config/$a", 1, "annulus get 'config/$a' --keyspace default"),
        ("scan config/", 0, "annulus scan config/ --keyspace default"),
    ] {
        // A slow member gets no time for the hint.
        until(hint, WAIT_LIMIT, async || {
            Some(shell.run(command, code)).filter(|it| it.0.is_empty() && it.1.contains(hint))
        })
        .await;
    }
    assert!(!shell.run("get config", 1).1.contains("--keyspace"));
    for (address, is_admin) in [(&spec.client_address, false), (&spec.admin_address, true)] {
        assert_eq!(Http::default().get(address, "/v1/caller").await.unwrap().json()["admin"], is_admin);
    }
}

#[tokio::test]
async fn the_value_at_a_time_is_not_one_of_the_later_values() {
    let store = open_store(1).await;
    let (etcd, shell, address) = (etcd(&store, 0), shell(&store, 0), &store.spec(0).client_address);
    let until_recorded = async |revision: u64| {
        until("the revision is recorded", WAIT_LIMIT, async || {
            // Each response also has the current revision, with the time of the request.
            let asked_ms = now_ms();
            let response = Http::default().get(address, "/v1/keyspaces/default/revisions").await.ok()?;
            let revisions: Revisions = serde_json::from_value(response.json()).ok()?;
            revisions.seen.iter().any(|seen| seen.revision == revision && seen.first_ms < asked_ms).then_some(())
        })
        .await;
    };
    put(&etcd, "mode", "earlier").await;
    let wanted = put(&etcd, "mode", "wanted").await;
    until_recorded(wanted).await;
    let noted_ms = now_ms();
    until_recorded(put(&etcd, "new", "").await).await;
    put(&etcd, "mode", "brief").await;
    let between_ms = now_ms() + 1;
    until("the clock has advanced", WAIT_LIMIT, async || (now_ms() > between_ms).then_some(())).await;
    delete(&etcd, "mode").await;
    let last = put(&etcd, "mode", "current").await;
    until_recorded(last).await;

    let [noted, between] =
        [noted_ms, between_ms].map(|time_ms| format!("--keyspace default --time {}", time_text(time_ms)));
    let found = json_of(&shell, &format!("get mode {noted}"));
    assert_eq!((&found["value"], &found["exact"]), (&json!("wanted"), &json!(true)));
    assert_eq!(shell.run(&format!("scan --values {noted}"), 0).0, "mode\twanted\n");
    shell.check(&format!("get new {noted}"), 1, &format!("at revision {wanted}"));
    // Members rarely see a revision that lasts so briefly. Any other value must come with a warning.
    let (value, errors) = shell.run(&format!("get mode {between}"), 0);
    assert!(value == "brief" || errors.contains("is not certain: a change of `mode`"), "{value} {errors}");
    shell.check("get mode --keyspace default --time 2020-01-01T00:00:00Z", 1, "before the first time");

    let history = objects(&shell.run("get mode --keyspace default --history -o json", 0).0);
    let values = Vec::from_iter(history.iter().map(|line| line["value"].as_str().or(line["event"].as_str()).unwrap()));
    assert_eq!(values, ["earlier", "wanted", "brief", "delete", "current"]);
    let [after_ms, before_ms] =
        ["written_after_ms", "written_before_ms"].map(|name| history[3][name].as_u64().unwrap());
    assert!(noted_ms <= after_ms && between_ms <= before_ms, "{history:?}");
    shell.check("get other --keyspace default --history", 1, "not found");

    etcd.call("kv/compaction", json!({"revision": wanted + 2})).await.unwrap();
    let (lines, errors) = shell.run("get mode --keyspace default --history", 0);
    let changes = Vec::from_iter(lines.lines().map(|line| line.splitn(3, '\t').nth(2).unwrap()));
    assert_eq!(changes, ["put\tbrief", "delete", "put\tcurrent"]);
    assert!(errors.contains("are compacted"), "{errors}");
    for past in [noted, format!("--keyspace default --revision {wanted}")] {
        shell.check(&format!("get mode {past}"), 1, "annulus backup get URL KEY --keyspace default --time");
    }
}
