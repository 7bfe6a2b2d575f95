//! Wrong URLs and stores in the commands, and an archive that is deleted while they run.

use std::fs;

use super::scene::{Archive, FOLDER, rejection, until_followed};
use crate::backups::scene::{client, fill, store};

#[tokio::test(flavor = "multi_thread")]
async fn other_backups_of_the_primary_do_not_count_as_its_archive() {
    let ([archive, nightly], primary, standby) =
        ([FOLDER, FOLDER].map(Archive::new), store(1, 2).await, store(1, 2).await);
    fill(&client(&primary), 3, 10).await;
    nightly.check(&primary, "backup create", "", 0, "uploaded");
    let (archiver, follower) = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    drop(follower);

    nightly.follower(&standby, "").until_logged("not from this archive, so check the URL").await;
    // The second attempt finds a backup that is newer than the standby's point.
    for _ in 0..2 {
        nightly.check(&standby, "standby promote", "--yes", 2, "may never see a promotion here");
        nightly.check(&primary, "backup create", "", 0, "uploaded");
    }
    nightly.check(&primary, "standby hand-over", "", 2, "no archiver writes to this URL");
    assert!(!archive.check(&primary, "standby hand-over", "", 2, "Add --yes").contains("no archiver"));
    archive.check(&standby, "standby follow", "--store 0123456789abcdef", 2, "pass its id with --store");
    for options in ["", "--discard-writes 0"] {
        archive.check(&primary, "standby follow", options, 2, "is the primary of this archive");
    }

    archive.check(&standby, "standby promote", "--yes", 0, "is the primary");
    archiver.until_logged("was promoted without the writes").await;
    assert_eq!(rejection(&primary).await, "not-primary");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_was_deleted_is_complete_again() {
    let (archive, primary, standby) = (Archive::new("./archive --key-file key"), store(1, 2).await, store(1, 2).await);
    let (keys, folder) = (client(&primary), archive.storage.folder.path());
    let (archiver, follower) = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    // The running commands have read these entries, whose numbers the promotion uses again.
    for options in ["--yes", "--cancel"] {
        archive.check(&primary, "standby hand-over", options, 0, "");
    }
    keys.put("before", "").await.unwrap();
    until_followed(&primary, &standby).await;

    drop(follower);
    fs::rename(folder.join("archive"), folder.join("lost")).unwrap();
    archiver.until_logged("starting again with a full backup").await;
    let _follower = archive.follower(&standby, "");
    keys.put("after", "").await.unwrap();
    until_followed(&primary, &standby).await;
    archive.check(&standby, "standby promote", "--yes", 0, "is the primary");
    archiver.until_logged("was promoted without the writes").await;
}
