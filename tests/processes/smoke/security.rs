//! TLS, tokens and access rules.

use annulus_harness::{Dev, Etcd, Http};

const RULE: &str = "spec: {cluster: demo, subjects: [{user: alice}], allow: [{keys: orders/, can: [read, write]}]}\n";

#[tokio::test]
async fn a_user_reaches_only_the_keys_of_its_rule() {
    let dev = Dev::ready_with_tls().await;
    let admin = dev.shell();
    let alice = admin.add_user("alice");
    alice.check("put orders/1 one", 1, "403");
    admin.write("orders.yaml", RULE);
    admin.run("access apply -f orders.yaml", 0);
    alice.run("put orders/1 one", 0);
    alice.check("put other one", 1, "403");
    assert_eq!(admin.run("get orders/1", 0).0, "one");
}

#[tokio::test]
async fn no_right_passes_through_the_name_of_a_keyspace_and_no_subject_falls_to_default() {
    let dev = Dev::ready_with_tls().await;
    let admin = dev.shell();
    let team = Etcd::with(Http::with_credentials(admin.add_user("team").credentials), &dev.address(0));
    admin.write("team.yaml", "spec: {subjects: [{user: team}], allow: [{keyspace: shop, can: [read, write]}]}");
    for command in ["keyspaces create shop", "access apply -f team.yaml", "security set --clients Open"] {
        admin.run(command, 0);
    }
    let first = team.put("key", "first").await.unwrap();
    admin.run("keyspaces delete shop --yes --keep-rules", 0);
    admin.run("keyspaces create shop", 0);
    assert!(team.put("key", "second").await.unwrap() > first);

    admin.run("keyspaces delete shop --yes", 0);
    admin.run("keyspaces create shop", 0);
    admin.check("access check team read --keyspace shop", 1, "no rule names");
    // This waits until all members have the policy.
    admin.add_user("other");
    assert!(team.put("key", "third").await.unwrap_err().contains("permission denied"));
}
