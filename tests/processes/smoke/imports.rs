//! `annulus import` with the data of other systems.

use std::io::Write;

use annulus_harness::{Dev, Shell};

const CONSUL: &str = r#"[{"key":"app/a","flags":7,"value":"MQ=="},{"key":"app/b","flags":0,"value":"Mg=="},
{"key":"app/c","flags":0,"value":"Mw=="}]"#;

#[tokio::test]
async fn a_dry_run_predicts_the_import() {
    let (dev, folder) = (Dev::ready().await, tempfile::tempdir().unwrap());
    let shell = Shell { folder: folder.path(), ..dev.shell() };
    shell.write("consul", CONSUL);
    shell.run("txn --put new/b=2 --put new/c=9", 0);
    let (import, keys) =
        ("import consul --strip-prefix app/ --prefix new/ --drop-flags", || shell.run("scan --values", 0).0);
    shell.check("import consul", 2, "add --drop-flags");

    let (plan, summary) = shell.run(&format!("{import} --dry-run"), 0);
    assert_eq!(plan, "create\tnew/a\nsame\tnew/b\noverwrite\tnew/c\n");
    assert!(summary.contains("Would create 1 key, and overwrite 2"), "{summary}");
    assert_eq!(shell.run(&format!("{import} --dry-run --if-absent --from 3"), 0).0, "skip\tnew/c\n");
    assert_eq!(keys(), "new/b\t2\nnew/c\t9\n");

    shell.check(&format!("{import} --if-absent"), 0, "Imported 1 key, and skipped 2");
    assert_eq!(keys(), "new/a\t1\nnew/b\t2\nnew/c\t9\n");
    shell.check(&format!("{import} --from 3"), 0, "Imported 1 key");
    assert_eq!(keys(), "new/a\t1\nnew/b\t2\nnew/c\t3\n");
}

#[tokio::test]
async fn an_invalid_file_or_folder_changes_nothing() {
    let (dev, folder) = (Dev::ready().await, tempfile::tempdir().unwrap());
    let shell = Shell { folder: folder.path(), ..dev.shell() };
    let cut = r#"{"header":{},"kvs":[{"key":"YQ==","value":"MQ=="}],"more":true,"count":2}"#;
    shell.write("cut", cut);
    shell.check("import cut", 2, "without --limit, or add --allow-partial. Nothing was imported.");
    std::fs::create_dir_all(folder.path().join("files/db")).unwrap();
    shell.write("files/db/url", "here");
    shell.write("files/large", &"x".repeat((1 << 20) + 1));
    for options in ["", "--dry-run"] {
        shell.check(&format!("import files {options}"), 2, "file 2 (`large`): the value has 1048577 bytes");
    }
    assert_eq!(shell.run("scan", 0).0, "");

    shell.write("files/large", "small");
    shell.check("import files --prefix config --dry-run", 0, "--prefix does not end with `/`");
    shell.check("import files --prefix config/", 0, "Imported 2 keys");
    let keys_only = r#"{"header":{},"kvs":[{"key":"YQ=="},{"key":"Yg=="}],"count":2}"#;
    let whole = r#"{"header":{},"kvs":[{"key":"YQ==","value":"MQ=="}],"count":1}"#;
    for (piped, code, words) in
        [(whole, 0, "Imported 1 key"), (cut, 2, "Nothing was imported"), (keys_only, 2, "Nothing was imported")]
    {
        let mut import = shell.start("import");
        import.stdin.take().unwrap().write_all(piped.as_bytes()).unwrap();
        let output = import.wait_with_output().unwrap();
        assert!(
            output.status.code() == Some(code) && String::from_utf8_lossy(&output.stderr).contains(words),
            "{output:?}"
        );
    }
    assert_eq!(shell.run("scan --values", 0).0, "a\t1\nconfig/db/url\there\nconfig/large\tsmall\n");
}
