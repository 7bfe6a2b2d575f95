//! The first questions of an incident, on the command line.

use annulus_harness::{Dev, Http, until};
use serde_json::{Value, json};

use crate::WAIT_LIMIT;

#[tokio::test]
async fn the_commands_find_a_busy_key_a_large_prefix_and_a_deletion() {
    let dev = Dev::ready().await;
    let (shell, http) = (dev.shell(), Http::default());
    let json_of =
        |arguments: &str| serde_json::from_str::<Value>(&shell.run(&format!("{arguments} -o json"), 0).0).unwrap();
    assert!(dev.output().contains(&format!("Console: http://{}/ui", dev.address(0))), "{}", dev.output());
    let page = http.get(&dev.address(1), "/ui/").await.unwrap();
    assert!(page.text().contains("<html") && page.header("content-security-policy").contains("default-src 'none'"));

    until("top shows the key", WAIT_LIMIT, async || {
        for index in 0..30 {
            http.put(&dev.address(index % 3), "hot/key", "12345").await.ok()?;
        }
        Some(json_of("top")).filter(|top| top["keys"][0]["name"] == "hot/key" && top["missing"] == json!([]))
    })
    .await;

    shell.run(&format!("put logs/a/1 {}", "x".repeat(1000)), 0);
    let usage = json_of("usage");
    assert_eq!(usage["entries"][0], json!({"name": "logs/", "keys": 1, "bytes": 1008, "accuracy": "exact"}));
    shell.check("usage logs/", 0, "1008 B  100 %     1  logs/a/");

    shell.check("audit config/a", 0, "is not audited");
    shell.run("access audit config/", 0);
    until("the deletion is audited", WAIT_LIMIT, async || {
        shell.run("put config/a secret-value", 0);
        shell.run("delete config/a", 0);
        Some(json_of("audit config/a")).filter(|log| log["events"][0]["action"] == "delete")
    })
    .await;
    let (events, _) = shell.run("audit --prefix config/", 0);
    assert!(events.contains("127.0.0.1") && !events.contains("secret-value"), "{events}");
    shell.check("audit config/", 0, "use `--prefix`");

    shell.run("access quota logs/ --bytes 1KiB", 0);
    let large = format!("put logs/b {}", "x".repeat(2000));
    until("all members know the quota", WAIT_LIMIT, async || {
        let mut counted = 0;
        for address in dev.addresses() {
            counted += usize::from(http.get(&address, "/v1/usage").await.ok()?.json()["quotas"][0]["bytes"] == 1008);
        }
        (counted == 3).then_some(())
    })
    .await;
    shell.check(&large, 1, "(2006 bytes) does not fit: the prefix `logs/` has a quota of 1 KiB, and has 1008 bytes");
    assert_eq!(
        json_of("access quota 100%25/ --keys 1")[0]["prefix"],
        "100%/",
        "it takes the names that `usage` prints"
    );
    assert!(json_of("slow")["requests"].is_array());

    shell.check("usage nothing/", 0, "add --keyspace");
    shell.run("keyspaces create shop", 0);
    shell.run("keyspaces delete shop --yes", 0);
    shell.check("timeline", 0, "the keyspace `shop` is deleted");
}
