//! Repositories that earlier releases wrote. Never change their files.
//!
//! A new format version adds a folder: `ANNULUS_NEW_FIXTURE=v3` makes this test write it.

use std::path::Path;

use annulus_backup::{Location, Repository, Target};

use crate::support::{KEY, Store, assert_restores, noise, origin, restore, restore_keyspaces};

const VERSIONS: [&str; 2] = ["v1", "v2"];

fn location(version: &str, key: Option<&[u8]>) -> Location {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let folder = fixtures.join(version).join(if key.is_some() { "encrypted" } else { "plain" });
    Location::new(folder.to_str().unwrap(), [], key).unwrap()
}

/// Returns the store at the first backup, at the second backup, and at the mark. Writes them if a repository is given.
async fn history(version: &str, repository: Option<&Repository>) -> [Store; 3] {
    let mut first = Store::new(2);
    first.put("a", vec![b'a'; 1000], None);
    first.put("b", noise(1, 100), Some(60_000));
    first.put(vec![0, 0xff], "", None);
    let (has_keyspaces, kept, replaced) = (version != "v1", origin("default", 2), origin("other", 3));
    if has_keyspaces {
        first.put_in(&kept, "short", "value");
        first.put_in(&kept, vec![b'k'; 5000], "long key");
        first.put_in(&replaced, "old", "");
    }
    let mut second = first.clone();
    second.time_ms += 1000;
    second.put("c", "only one partition changes", None);
    let mut third = second.clone();
    third.delete("a");
    third.put("d", "new", Some(5000));
    if has_keyspaces {
        third.archived = second.keyspaces.clone();
        third.keyspaces.get_mut(&kept).unwrap().pop_first();
        third.keyspaces.remove(&replaced);
        third.put_in(&origin("other", 9), "new", "created again");
    }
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
    for key in [None, Some(KEY)] {
        if let Ok(version) = std::env::var("ANNULUS_NEW_FIXTURE") {
            history(&version, Some(&Repository::open_or_create(&location(&version, key)).await.unwrap())).await;
        }
        for version in VERSIONS {
            let [first, second, third] = history(version, None).await;
            let repository = Repository::open(&location(version, key)).await.unwrap();
            assert_eq!(restore(&repository, &Target::Name("first".into())).await.unwrap(), first.expected());
            assert_eq!(restore_keyspaces(&repository, &Target::Name("first".into()), None).await, first.keyspaces);
            assert_eq!(restore(&repository, &Target::Name("second".into())).await.unwrap(), second.expected());
            assert_restores(&repository, &third).await;
        }
    }
}
