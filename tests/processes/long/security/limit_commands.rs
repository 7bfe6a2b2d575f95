//! The commands that set limits and audited prefixes, and programs that don't know these parts of the policy.

use annulus_access::Token;
use annulus_harness::Dev;
use serde_json::json;

use crate::keyspaces::scene::json_of;

const RULE: &str = "
spec:
  subjects: [{user: alice}]
  allow: [{keys: orders/, can: [write]}]
  limits: {requestsPerSecond: 9, quotas: [{keys: orders/, maxKeys: 5}]}
";

async fn one_member() -> Dev {
    let mut dev = Dev::new().await;
    dev.set_members(1);
    dev.start();
    dev.until_ready().await;
    dev
}

#[tokio::test]
async fn limits_and_audited_prefixes_stay_until_they_are_removed() {
    let dev = one_member().await;
    let shell = dev.shell();
    shell.write("orders.yaml", RULE);
    for command in [
        "apply -f orders.yaml",
        "quota a/ --bytes 1KiB",
        "quota a/ --keys 2",
        "rate bob 7",
        "audit a/",
        "audit b/ --keyspace shop",
    ] {
        shell.run(&format!("access {command}"), 0);
    }

    let client = annulus_client::Client::builder([dev.address(0)]).build().unwrap();
    let admin = client.admin().await.unwrap();
    let mut policy = admin.policy().await.unwrap();
    policy.policy.tokens.push(Token::new("carol", b"0123456789abcdef"));
    admin.put_policy(&policy).await.unwrap();

    let lists = || ["quota", "rate", "audit"].map(|list| json_of(&shell, &format!("access {list}")));
    let quotas = json!([
        {"prefix": "a/", "max_bytes": 1024, "max_keys": 2, "rule": "annulus-quotas"},
        {"prefix": "orders/", "max_bytes": null, "max_keys": 5, "rule": "orders"},
    ]);
    let rates = json!([
        {"subject": "alice", "requests_per_second": 9, "rule": "orders"},
        {"subject": "bob", "requests_per_second": 7, "rule": "annulus-rate:bob"},
    ]);
    let audited = json!([{"prefix": "a/", "keyspace": null}, {"prefix": "b/", "keyspace": "shop"}]);
    assert_eq!(lists(), [quotas, rates, audited]);

    shell.check("access quota orders/ --remove", 1, "a part of rule `orders`");
    shell.check("access rate carol --remove", 1, "there is no limit");
    shell.check("access audit b/ --remove", 1, "not an audited prefix");
    for command in [
        "delete orders",
        "quota a/ --remove",
        "rate bob --remove",
        "audit a/ --remove",
        "audit b/ --keyspace shop --remove",
    ] {
        shell.run(&format!("access {command}"), 0);
    }
    assert_eq!(lists(), [json!([]), json!([]), json!([])]);
    assert_eq!(json_of(&shell, "access list"), json!({}));
}

#[tokio::test]
async fn a_misspelt_subject_or_keyspace_gets_a_warning() {
    let dev = one_member().await;
    let shell = dev.shell();
    shell.write("shop.yaml", "spec: {subjects: [{user: alice}], allow: [{keyspace: shop, can: [read]}]}");
    shell.run("access apply -f shop.yaml", 0);
    shell.add_user("bob");
    for (command, warns) in [
        ("rate alice 5", false),
        ("rate bob 5", false),
        ("rate alcie 5", true),
        ("rate alcie --remove", false),
        ("audit a/ --keyspace shop", false),
        ("audit a/ --keyspace default", false),
        ("audit a/ --keyspace shpo", true),
        ("audit a/ --keyspace shpo --remove", false),
    ] {
        let (_, stderr) = shell.run(&format!("access {command}"), 0);
        assert_eq!(stderr.contains("check the name"), warns, "{command}: {stderr}");
    }
    // `list` is no subcommand here.
    shell.check("access quota list", 0, "`annulus access quota` lists all");
    shell.check("access rate list", 0, "`annulus access rate` lists all");
    shell.check("access audit list", 0, "is now audited");
}

#[tokio::test]
async fn a_new_quota_that_is_full_gets_a_warning() {
    let dev = one_member().await;
    let shell = dev.shell();
    shell.run("put orders/1 value", 0);
    shell.write("orders.yaml", &RULE.replace("maxKeys: 5", "maxKeys: 0"));
    for (command, amount) in [
        ("quota orders/ --keys 2 --bytes 1KiB", None),
        ("quota orders/ --keys 1", Some("1 key")),
        ("quota orders/ --bytes 5B", Some("13 B")),
        ("quota orders/ --remove", None),
        ("quota other/ --keys 1", None),
        ("apply -f orders.yaml", Some("1 key")),
        ("apply -f orders.yaml", None),
    ] {
        let (_, stderr) = shell.run(&format!("access {command}"), 0);
        let reported = stderr.split_once("already has ").and_then(|(_, rest)| rest.split(',').next());
        assert_eq!(reported, amount, "{command}: {stderr}");
    }
}

#[tokio::test]
async fn a_doubtful_limit_is_applied_with_a_warning() {
    let dev = one_member().await;
    let shell = dev.shell();
    for (written, warning, max_keys) in [
        ("100.000", "`100.000` is read as 100,", json!(100)),
        ("0100", "`0100` is read as 64,", json!(64)),
        (", maxBytes: 1Gi", "an empty value is read as not set", json!(null)),
    ] {
        shell.write("orders.yaml", &RULE.replace("maxKeys: 5", &format!("maxKeys: {written}")));
        let (_, errors) = shell.run("access apply -f orders.yaml", 0);
        assert!(errors.contains("warning: orders.yaml:5:"), "{errors}");
        assert!(errors.contains(&format!("spec.limits.quotas[0].maxKeys: {warning}")), "{errors}");
        assert_eq!(json_of(&shell, "access quota")[0]["max_keys"], max_keys);
    }
}

#[tokio::test]
async fn a_prefix_with_a_line_break_is_listed_in_the_form_that_removes_it() {
    let dev = one_member().await;
    let shell = dev.shell();
    for command in ["quota a%0Ab/ --bytes 1B", "audit a%0Ab/"] {
        let (listed, _) = shell.run(&format!("access {command}"), 0);
        assert!(listed.contains("\"a%0Ab/\""), "{listed}");
    }
    shell.check("put a%0Ab/c value", 1, r"`a\nb/` has a quota of 1 byte,");
    for list in ["quota", "audit"] {
        shell.run(&format!("access {list} a%0Ab/ --remove"), 0);
        assert_eq!(json_of(&shell, &format!("access {list}")), json!([]));
    }
}
