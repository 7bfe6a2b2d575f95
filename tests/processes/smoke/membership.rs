//! Members join, leave and are lost.

use annulus_harness::{Credentials, Dev, Shell, Store, until};
use http::Method;
use serde_json::Value;

use crate::WAIT_LIMIT;

fn cluster(replicas: usize) -> String {
    format!(
        "apiVersion: annulus.dev/v1alpha1\nkind: StorageCluster\nmetadata: {{name: demo}}\n\
         spec: {{replicas: {replicas}, replicationFactor: 1, partitions: 16, settings: {{maxValueBytes: 1KiB}}}}\n"
    )
}

#[tokio::test]
async fn editing_the_cluster_file_scales_the_store() {
    let mut dev = Dev::new().await;
    dev.set_file(&cluster(1));
    dev.start();
    dev.until_ready().await;
    let status: Value = serde_json::from_str(&dev.shell().run("status -o json", 0).0).unwrap();
    assert_eq!((&status["partitions"], status["members"].as_array().unwrap().len()), (&Value::from(16), 1));
    dev.shell().run("put k v", 0);
    dev.shell().run(&format!("put k {}", "v".repeat(2000)), 1);

    for replicas in [2, 1] {
        dev.set_file(&cluster(replicas));
        until("the members of the file run", WAIT_LIMIT, async || {
            let members = dev.members();
            (members.len() == replicas && members.iter().all(|member| member.pid.is_some())).then_some(())
        })
        .await;
    }
    assert_eq!(dev.shell().run("get k", 0).0, "v");
    assert_eq!(dev.interrupt(WAIT_LIMIT).await.code(), Some(0));
}

#[tokio::test]
async fn a_store_recovers_from_the_loss_of_its_majority() {
    let mut store = Store::of(2).await;
    let (endpoint, folder) = (store.addresses(&[0]).remove(0), tempfile::tempdir().unwrap());
    let shell = Shell { endpoint, folder: folder.path(), credentials: Credentials::default() };
    shell.run("put k v", 0);
    store.kill(1);
    until("the member is known to be lost", WAIT_LIMIT, async || {
        let preview = store.admin_request(0, Method::GET, "/admin/v1/recovery", None, String::new()).await.json();
        preview["members"].as_array()?.iter().any(|member| member["lost"].is_string()).then_some(())
    })
    .await;
    shell.run("members recover --give-up node-2", 0);
    assert_eq!(shell.run("get k", 0).0, "v");
    shell.run("put k w", 0);
}

#[tokio::test]
async fn status_names_an_empty_volume_and_the_command_that_repairs_it() {
    let mut store = Store::of(3).await;
    let (endpoint, folder) = (store.addresses(&[0]).remove(0), tempfile::tempdir().unwrap());
    let shell = Shell { endpoint, folder: folder.path(), credentials: Credentials::default() };
    shell.run("security set --tls-clients Off", 0);
    store.end(2).await;
    std::fs::remove_dir_all(store.data(2)).unwrap();
    store.start(2);
    store.until_known(2).await;
    // The exit code depends on elections that may still be in progress.
    let status = || String::from_utf8(shell.start("status").wait_with_output().unwrap().stdout).unwrap();
    let (shown, command) = (status(), format!("members add {}", store.spec(2).admin_address));
    assert!(shown.contains("node-3 restarted with an empty data folder"), "{shown}");
    assert!(shown.contains(&format!("`annulus {command}`")) && !shown.contains("node-3 uses version"), "{shown}");

    shell.run(&command, 0);
    store.until_ready(2).await;
    assert!(!status().contains("empty data folder"));
}
