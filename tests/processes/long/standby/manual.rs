//! The commands of `docs/standby.md`, as they are written there.

use annulus_harness::{Dev, Etcd};

use super::scene::{Archive, FOLDER, Service, rejection, until_followed};
use crate::backups::scene::{client, content, store};

const PAGE: &str = include_str!("../../../../docs/standby.md");

/// Returns the blocks of commands in a section.
fn blocks(heading: &str) -> Vec<&'static str> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect("a section");
    section.split("```sh\n").skip(1).map(|rest| rest.split_once("```").expect("the block ends").0).collect()
}

/// Runs a block. Returns the commands that it has started in the background.
async fn run(archive: &Archive, block: &str, [first, second]: [&Dev; 2]) -> Vec<Service> {
    let mut services = Vec::new();
    for line in block.lines() {
        let (line, port) = line.strip_prefix("annulus ").unwrap().split_once(" --endpoint 127.0.0.1:").unwrap();
        let dev = if port.starts_with("7070") { first } else { second };
        match port.ends_with('&') {
            true => services.push(archive.service(dev, line)),
            // The reader confirms the question.
            false => archive.service(dev, &format!("{line} --yes")).until_ended(0, "").await,
        }
    }
    services
}

async fn prepare(archive: &Archive, stores: [&Dev; 2]) -> Vec<Service> {
    client(stores[0]).put("greeting", "hello").await.unwrap();
    let services = run(archive, blocks("Prepare for a disaster")[0], stores).await;
    services[1].until_logged("following the archive").await;
    services
}

#[tokio::test(flavor = "multi_thread")]
async fn the_procedure_for_a_disaster_works() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let keys = {
        let _services = prepare(&archive, [&primary, &standby]).await;
        content(&primary).await
    };
    drop(primary);
    let services = run(&archive, blocks("Prepare for a disaster")[1], [&standby, &standby]).await;
    services[0].until_logged("archiving the changes").await;
    assert_eq!(content(&standby).await, keys);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_procedure_for_a_move_changes_the_number_of_partitions() {
    let (archive, old, new) = (Archive::new(FOLDER), store(1, 2).await, store(1, 64).await);
    let _services = prepare(&archive, [&old, &new]).await;
    client(&old).put("last", "").await.unwrap();
    let (keys, blocks) = (content(&old).await, blocks("Move a store"));
    run(&archive, blocks[0], [&old, &new]).await;
    assert_eq!((content(&new).await, &*rejection(&old).await), (keys, "not-primary"));
    Etcd::at(&new.address(0)).put("row", "").await.unwrap();
    let _way_back = run(&archive, blocks[1], [&old, &new]).await;
    until_followed(&new, &old).await;
}
