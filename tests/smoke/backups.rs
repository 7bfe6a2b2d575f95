//! A backup in a folder.

use annulus_harness::Dev;

#[tokio::test]
async fn a_new_store_gets_the_keys_of_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    let url = folder.path().join("backups").display().to_string();
    let old = Dev::ready().await;
    old.shell().run("txn --put a=1 --put b=2", 0);
    old.shell().check(&format!("backup create {url}"), 0, "2 keys");
    old.shell().run("put c 3", 0);
    old.shell().check(&format!("backup verify {url}"), 0, "no damage");
    drop(old);

    let new = Dev::ready().await;
    new.shell().check(&format!("backup restore {url}"), 0, "restored");
    assert_eq!(["a", "b"].map(|key| new.shell().run(&format!("get {key}"), 0).0), ["1", "2"]);
    assert_eq!(new.shell().run("scan", 0).0.lines().count(), 2);
}
