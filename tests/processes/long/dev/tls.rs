//! `annulus dev --tls`, and the commands for certificates, rules, tokens and settings.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use annulus_harness::{Credentials, Dev, Load, LoadConfig, Shell, alone, annulus, until};

const WAIT_LIMIT: Duration = Duration::from_secs(30);
const ORDERS: &str = "spec:
  cluster: demo
  subjects: [{serviceAccount: orders}, {user: alice}]
  allow:
    - {keys: orders/, can: [read, write]}
    - {keys: shared/, can: [read]}
    - {locks: orders-, can: [hold]}
";

#[tokio::test]
async fn access_changes_apply_before_the_command_returns() {
    let dev = Dev::ready_with_tls().await;
    let admin = dev.shell();
    let alice = admin.add_user("alice");
    alice.check("get orders/1", 1, "annulus access apply");
    admin.write("orders.yaml", ORDERS);
    admin.check("access apply -f orders.yaml", 0, "orders created");
    alice.run("put orders/1 one", 0);
    alice.run("txn --put orders/3=three --get shared/1", 0);
    admin.check("access apply -f orders.yaml", 0, "orders unchanged");
    admin.check("access list", 0, "read,write keys \"orders/\"");
    admin.check("access check alice read shared/1", 0, "allowed by orders");
    admin.check("access check alice write shared/1", 1, "denied");
    admin.check("access check dev-admin admin", 0, "allowed");
    for forbidden in ["put shared/1 one", "access list", "members", "members recover", "lock other -- true"] {
        alice.check(forbidden, 1, "403");
    }
    alice.check("status", 0, "only with the right `admin`");
    admin.check("status", 0, "clients: Authenticated, tls.clients: Required, tls.members: Required");
    admin.run("bench --secs 1 --clients 2", 0);

    // The certificate replaces the shell's token, also for a child in another folder. Locks need only `hold`.
    admin.run("certs --dir store/tls --user alice", 0);
    let lock =
        "--ca store/tls/ca.crt --cert store/tls/user-alice.crt --cert-key store/tls/user-alice.key lock orders-a";
    let script =
        "cd / && \"$1\" put orders/2 two --fence \"$ANNULUS_FENCE\" && \"$1\" lock orders-a --wait 1s -E 9 -- true";
    admin.write("script", script);
    admin.check(&format!("{lock} -- sh script {}", annulus().get_program().display()), 9, "held by another");
    admin.run(&format!("{lock} --no-wait -- true"), 0);

    admin.check("access delete orders other", 1, "no rule `other`");
    alice.check("get orders/2", 0, "two");
    admin.check("access delete orders", 0, "orders deleted");
    alice.check("get orders/2", 1, "403");
    admin.check("access token revoke alice", 0, "revoked");
    alice.check("get orders/2", 1, "401");
    admin.check("access delete dev-admin", 0, "no longer have the right");
}

#[tokio::test]
async fn wrong_credentials_fail_with_their_cause() {
    let dev = Dev::ready_with_tls().await;
    let shell = Shell { credentials: Credentials::default(), ..dev.shell() };
    shell.run("certs --dir other", 0);
    for (options, code, expected) in [
        ("", 1, "https://"),
        ("--ca store/tls/ca.crt", 1, "--token-file"),
        ("--ca store/tls/ca.crt --cert store/tls/admin.crt --cert-key store/tls/admin.key", 1, "admin certificate"),
        ("--ca other/ca.crt", 4, "not signed by a trusted CA"),
        ("--ca store/tls/ca.crt --cert other/admin.crt --cert-key other/admin.key", 4, "TLS failed"),
        ("--ca store/tls/ca.crt --cert other/admin.crt --cert-key other/member.key", 2, "does not belong"),
        ("--ca store/tls/ca.crt --token-file missing", 2, "token file `missing`"),
        (&format!("--ca store/tls/ca.crt -e http://{}", dev.address(0)), 2, "plain HTTP"),
    ] {
        shell.check(&format!("put k v {options}"), code, expected);
        shell.check(&format!("lock l {options} -- true"), code, expected);
    }
    let Credentials { ca: Some(ca), token_file: Some(token_file) } = dev.credentials() else { panic!("dev.json") };
    assert!(!dev.output().contains(fs::read_to_string(&token_file).expect("a token").trim()));
    assert_eq!(fs::metadata(&token_file).expect("a token").permissions().mode() & 0o777, 0o600);

    let url = dev.members().remove(0).client_url.expect("a URL");
    let mut with_system_roots = annulus();
    with_system_roots.env("SSL_CERT_FILE", ca).args(["scan", "-e", &url, "--token-file"]).arg(token_file);
    assert!(with_system_roots.status().expect("the process runs").success());
}

#[tokio::test]
async fn no_request_fails_while_the_token_and_the_certificates_are_renewed() {
    let _turn = alone().await;
    let dev = Dev::ready_with_tls().await;
    let admin = dev.shell();
    let load_config =
        LoadConfig { addresses: dev.addresses(), each_member: false, watches: false, pause: Duration::from_millis(10) };
    let load = Load::with_credentials(load_config, dev.credentials());
    load.until_progress(20).await;
    fs::copy(dev.data().join("tls/admin.token"), admin.folder.join("old.token")).expect("a copy");
    admin.run("access token create dev-admin --file store/tls/admin.token --overlap 5s", 0);
    admin.run("certs --dir store/tls --renew --lifetime 1d", 0);
    until("the old token expires", WAIT_LIMIT, async || {
        load.until_progress(20).await;
        let ended = admin.start("ring --token-file old.token").wait_with_output().expect("the command exits");
        (!ended.status.success()).then_some(())
    })
    .await;
    load.until_progress(20).await;
    admin.check("access token list", 0, "expired");
    admin.check("status", 0, "The certificate of node-1, or its CA, expires at");
    assert_eq!(load.calls().failed, Vec::<String>::new());
    assert!(load.end().await.violations().is_empty());
}

#[tokio::test]
async fn an_existing_store_switches_to_tls_permanently() {
    let mut dev = Dev::ready().await;
    let shell = dev.shell();
    shell.run("put greeting hello", 0);
    // With a stored policy, the initial settings of the members no longer apply.
    shell.write("orders.yaml", ORDERS);
    shell.check("access apply -f orders.yaml", 0, "not enforced");
    shell.check("security", 0, "no certificate");
    shell.check("security set --clients Authenticated", 1, "tls.members: Required");
    shell.check("security set --tls-members Accept --timeout 3s", 4, "has no certificate");
    dev.set_tls(true);
    for members in [3, 4] {
        dev.interrupt(WAIT_LIMIT).await;
        dev.set_members(members);
        dev.start();
        dev.until_ready().await;
        dev.shell().check(&format!("get greeting -e {}", dev.address(usize::from(members) - 1)), 0, "hello");
    }
    let admin = dev.shell();
    admin.check("access check alice read orders/1", 0, "allowed");
    admin.check("security set --tls-members Off", 1, "can't be reverted");
    admin.check("security set --clients Open --tls-clients Optional", 0, "clients: Open");
    Shell { credentials: Credentials::default(), ..admin }.check("get greeting", 0, "hello");
    dev.interrupt(WAIT_LIMIT).await;
    dev.set_tls(false);
    let (ended, output) = dev.start_another().await;
    assert!(ended.code() == Some(1) && output.contains("Start it with --tls"), "{output}");
}

#[tokio::test]
async fn the_rules_of_a_file_apply_only_with_tls() {
    let cluster = "apiVersion: annulus.dev/v1alpha1\nkind: StorageCluster\nmetadata: {name: demo}\n\
                   spec: {partitions: 4, security: {clients: Authenticated}}\n";
    let mut dev = Dev::new().await;
    dev.set_file(&format!("{cluster}---\nkind: StorageAccess\nmetadata: {{name: orders}}\n{ORDERS}"));
    dev.start();
    dev.until_ready().await;
    assert!(dev.output().contains("access rules apply only with --tls"), "{}", dev.output());
    dev.shell().run("put orders/1 one", 0);
    dev.interrupt(WAIT_LIMIT).await;

    dev.set_tls(true);
    dev.start();
    dev.until_ready().await;
    dev.shell().add_user("alice").check("get orders/1", 0, "one");
    dev.set_file(cluster);
    until("the rule is deleted", WAIT_LIMIT, async || dev.output().contains("rules are in effect").then_some(())).await;
    dev.shell().check("get orders/1 --token-file alice.token", 1, "403");
}
