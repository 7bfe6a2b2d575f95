//! Flips 1,000 bits in the pages that members use, one member after the other.

use std::time::Duration;

use annulus_harness::{Load, LoadConfig, alone, print_note, until};

use super::scene::{
    DATASET, WAIT_LIMIT, assert_complete, client, command, filled_store, finish, flip, until_checkpointed, until_whole,
};

const ROUNDS: usize = 20;
const FLIPS_PER_ROUND: usize = 50;

#[tokio::test]
async fn a_thousand_flipped_bits_cause_no_wrong_response_and_no_incomplete_copy() {
    let _alone = alone().await;
    let (mut store, folder) = (filled_store(3).await, tempfile::tempdir().unwrap());
    store.add_node("node-4", "").await;
    let (addresses, pause) = (store.addresses(&[0, 1, 2]), Duration::from_millis(20));
    let load = Load::with_config(LoadConfig { addresses, each_member: true, watches: false, pause });
    let (mut members, mut backups) = (vec![0, 1, 2], Vec::new());
    for round in 0..ROUNDS {
        let victim = members[round % members.len()];
        if round % 5 == 2 {
            // The moves start a moment later, and read the damaged pages.
            members = if members.len() == 3 { vec![0, 1, 2, 3] } else { vec![0, 1, 2] };
            // A removed member may have set its volume aside.
            store.until_known(3).await;
            store.put(&members).await;
        }
        flip(&store, victim, FLIPS_PER_ROUND).await;
        if round % 5 == 4 {
            let name = format!("round-{round}");
            let arguments = format!("backup create backups --name {name}");
            let create = || finish(command(&store, &members, folder.path(), &arguments));
            // The backup may stop with "not available" if the victim sets its volume aside. It then continues where it stopped.
            let (code, text) = until("the backup has a result", WAIT_LIMIT, async || {
                Some(create().await).filter(|(code, _)| *code != Some(4))
            })
            .await;
            assert_eq!(code, Some(0), "{text}");
            backups.push(name);
        } else if round % 2 == 0 {
            assert_eq!(DATASET.lost(&client(&store, &members)).await, [""; 0]);
        }
        if members.contains(&victim) {
            until_checkpointed(&mut store, victim).await;
        }
        until_whole(&mut store, &members).await;
    }
    load.until_progress(20).await;
    let history = load.end().await;
    assert_eq!(history.violations(), []);
    assert_eq!(DATASET.lost(&client(&store, &members)).await, [""; 0]);
    let plan = store.plan(0).await;
    assert_eq!(plan.members.iter().map(|member| member.replicas).collect::<Vec<_>>(), [129; 3]);
    let count = |text: &str| (0..4).map(|index| store.log(index).matches(text).count()).sum::<usize>();
    let (replicas, volumes) = (count("the damaged replica is repaired"), count("the damaged volume is set aside"));
    assert!(replicas >= ROUNDS, "only {replicas} replicas were repaired");
    print_note(format_args!(
        "{} flipped bits: {replicas} replicas and {volumes} volumes repaired, {} acknowledged puts",
        ROUNDS * FLIPS_PER_ROUND,
        history.counts().0
    ));
    drop(store);
    for name in backups {
        assert_complete(folder.path(), &name).await;
    }
}
