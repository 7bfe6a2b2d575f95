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

#[tokio::test]
async fn a_backup_is_read_like_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let url = folder.path().join("backups").display().to_string();
    let dev = Dev::ready().await;
    let shell = dev.shell();
    std::fs::write(folder.path().join("value"), b"\xff\0\n").unwrap();
    shell.run(&format!("put a/%FF%00 --file {}", folder.path().join("value").display()), 0);
    shell.run("txn --put a/1=one --put a/2=50% --put b=2 --put %2Dc=3", 0);
    shell.run(&format!("backup create {url} --name first"), 0);
    let printed = |arguments: &str| {
        let output = shell.start(arguments).wait_with_output().unwrap();
        (output.status.code(), output.stdout)
    };
    let reads = [
        ("get", "a/%FF%00"),
        ("get", "a/%FF%00 -o json"),
        ("get", "%2Dc"),
        ("get", "absent"),
        ("get", &"k".repeat(4097)),
        ("scan", ""),
        ("scan", "a/ --values"),
        ("scan", "--values -o json"),
        ("scan", "--start a/2 --limit 2 -o json"),
        ("scan", "absent"),
    ];
    let expected = reads.map(|(command, rest)| printed(&format!("{command} {rest}")));
    shell.run("delete a/ --prefix --yes", 0);
    shell.run(&format!("backup create {url} --name second"), 0);
    for ((command, rest), expected) in reads.into_iter().zip(expected) {
        assert_eq!(printed(&format!("backup {command} {url} {rest} --name first")), expected, "{command} {rest}");
    }
    shell.check(&format!("backup get {url} a/1"), 1, "reading `second`, as of 2");
    shell.check(&format!("backup get {url} a/1 --time 2001-01-01T00:00:00Z"), 2, "choose a time from");
    for command in [format!("get {url} a/1"), format!("scan {url}"), format!("restore {url} --dry-run")] {
        let errors = shell.run(&format!("backup {command} --time 2001-01-02T12:00"), 2).1;
        assert!(errors.contains(" is 2001-01-0") && errors.contains("choose a time from"), "{errors}");
    }

    std::fs::remove_dir_all(folder.path().join("backups/data")).unwrap();
    shell.check(&format!("backup get {url} a/1"), 6, "is damaged");
    assert_eq!(shell.run(&format!("backup scan {url}"), 6).0, "");
}
