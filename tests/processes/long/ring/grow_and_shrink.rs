//! Members join and leave under load without disrupting users of `annulus-client`.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_client::MemberState;
use annulus_core::id::GroupId;
use annulus_core::state::{State, TableId};
use annulus_harness::{Load, Store, alone, print_note, until};
use annulus_storage::{Directory, Disk, Identity, IdentityFile, Options, open_lane};

/// The groups of a store: the map group, and one for each partition.
const GROUPS: u32 = 129;
/// Upper bound for the number of times that a replica is restored in this test.
const GENERATIONS: u32 = 8;
/// Time limit for everything except moves.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_store_grows_to_five_and_shrinks_to_three_under_load() {
    let _turn = alone().await;
    let mut store = Store::with(&["", "", ""], &[("ANNULUS_OVERLAY_MAX_AGE", "500ms")]).await;
    let load = Load::watched(store.addresses(&[0, 1, 2]));
    load.until_progress(200).await;

    store.add_node("node-4", "").await;
    store.add_node("node-5", "").await;
    let began = Instant::now();
    let epoch = store.put(&[0, 1, 2, 3, 4]).await;
    let plan = store.until_settled(epoch).await;
    let grown = began.elapsed();
    assert!(plan.members.len() == 5 && plan.members.iter().all(|member| member.state == MemberState::Active));
    store.until_balanced(&[0, 1, 2, 3, 4]).await;
    load.until_progress(200).await;

    let began = Instant::now();
    let epoch = store.put(&[1, 2, 4]).await;
    let plan = store.until_settled(epoch).await;
    let shrunk = began.elapsed();
    let names: Vec<&str> = plan.members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!((names.len(), plan.members.iter().all(|member| member.replicas == 129)), (3, true), "{names:?}");
    store.until_balanced(&[1, 2, 4]).await;
    load.until_progress(200).await;
    let calls = load.take_calls();
    let (failed, gap) = (calls.failed.len(), calls.longest_gap());
    print_note(format!(
        "three grew to five in {grown:.1?} and shrank to three in {shrunk:.1?}; of {} calls {failed} failed at first; the \
         longest gap of a key was {gap:.0?}",
        calls.made
    ));
    assert_eq!(calls.failed_again, Vec::<String>::new());
    assert_eq!(load.end_at(&store.addresses(&[1, 2, 4])).await.violations(), []);
    for index in [0, 3] {
        holds_nothing(&mut store, index).await;
    }
    assert!(store.end(1).await.success());
    assert!(records_on(store.data(1)) > 0, "a remaining member must have records");
}

/// Checks that a removed member has no replicas and no records, and reports why it is not ready.
async fn holds_nothing(store: &mut Store, index: usize) {
    until("the removed member has deleted its replicas", WAIT_LIMIT, async || {
        let replicas = store.replicas(index).await?;
        (replicas == 0 && store.metric(index, "annulus_lane_overlay_bytes").await? == 0.0).then_some(())
    })
    .await;
    let ready = store.ready_text(index).await;
    assert!(ready.contains("this member was removed from its store"), "{ready}");
    assert!(store.end(index).await.success());
    assert_eq!(records_on(store.data(index)), 0, "records on the volume of node-{}", index + 1);
    // A restart must not restore any replicas.
    store.start(index);
    store.until_known(index).await;
    assert_eq!(store.replicas(index).await, Some(0));
}

/// Counts the key records on a volume. The votes that removed replicas leave behind are not counted.
fn records_on(data: &Path) -> usize {
    let disk: Arc<dyn Disk> = Arc::new(Directory::open(data).expect("open the volume"));
    let identity = IdentityFile::open(Arc::clone(&disk)).expect("an identity can be read").expect("the file exists");
    let Identity { lanes, marks, .. } = identity.get();
    let mut records = 0;
    for lane in 0..lanes {
        let opened = open_lane(&disk, lane, marks[lane as usize], &Options::default()).expect("a lane can be opened");
        let mut count = |_: &[u8], _: &[u8]| {
            records += 1;
            ControlFlow::Continue(())
        };
        for group in (0..GROUPS).map(GroupId) {
            for generation in 0..GENERATIONS {
                let table = TableId { group, generation };
                opened.state.range(table, &[], None, &mut count).expect("records can be read");
            }
        }
    }
    records
}
