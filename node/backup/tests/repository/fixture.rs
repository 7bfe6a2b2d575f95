//! Repositories that earlier releases wrote. Never change their files.
//!
//! A new format version adds a folder: `ANNULUS_NEW_FIXTURE=v2` makes this test write it.

use std::path::Path;

use annulus_backup::{Location, Repository, Target};

use crate::support::{KEY, Store, assert_restores, noise, restore};

const VERSIONS: [&str; 1] = ["v1"];

fn location(version: &str, key: Option<&[u8]>) -> Location {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let folder = fixtures.join(version).join(if key.is_some() { "encrypted" } else { "plain" });
    Location::new(folder.to_str().unwrap(), [], key).unwrap()
}

/// Returns the store at the first backup, at the second backup, and at the mark. Writes them if a repository is given.
async fn history(repository: Option<&Repository>) -> [Store; 3] {
    let mut first = Store::new(2);
    first.put("a", vec![b'a'; 1000], None);
    first.put("b", noise(1, 100), Some(60_000));
    first.put(vec![0, 0xff], "", None);
    let mut second = first.clone();
    second.time_ms += 1000;
    second.put("c", "only one partition changes", None);
    let mut third = second.clone();
    third.delete("a");
    third.put("d", "new", Some(5000));
    if let Some(repository) = repository {
        first.complete(repository, &repository.begin("first", first.moment(), None).await.unwrap()).await.unwrap();
        second.back_up_in_chain(repository, "second", "chain", 0).await;
        third.clone().mark(repository, "chain", 1).await;
    }
    third.time_ms += 1000;
    [first, second, third]
}

#[tokio::test]
async fn the_repositories_of_all_versions_are_restored() {
    let [first, second, third] = history(None).await;
    for key in [None, Some(KEY)] {
        if let Ok(version) = std::env::var("ANNULUS_NEW_FIXTURE") {
            history(Some(&Repository::open_or_create(&location(&version, key)).await.unwrap())).await;
        }
        for version in VERSIONS {
            let repository = Repository::open(&location(version, key)).await.unwrap();
            assert_eq!(restore(&repository, &Target::Name("first".into())).await.unwrap(), first.expected());
            assert_eq!(restore(&repository, &Target::Name("second".into())).await.unwrap(), second.expected());
            assert_restores(&repository, &third).await;
        }
    }
}
