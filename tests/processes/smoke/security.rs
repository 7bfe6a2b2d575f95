//! TLS, tokens and access rules.

use annulus_harness::Dev;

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
