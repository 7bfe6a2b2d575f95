//! Random faults of real processes, with checked histories. `cargo xtest campaign` runs this for an hour.
//!
//! `ANNULUS_FAULT_MINUTES` sets the duration, and adds full disks, which require the right to mount. Without the variable,
//! each other fault happens once.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annulus_harness::{Bank, Load, LoadConfig, SmallDisk, Store, alone, print_note};
use tokio::time::sleep;

use super::scene::{DATASET, client, filled_store, flip, until_checkpointed, until_whole};

const MEMBERS: [usize; 3] = [0, 1, 2];
/// Each store runs for this time, which limits the size of its history.
const STORE_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    Pause,
    FlippedBits,
    /// The member is killed right after the flips, so that it reads them when it starts.
    FlippedBitsAndKill,
    FullDisk,
}

const FAULTS: [Fault; 5] = [Fault::Kill, Fault::Pause, Fault::FlippedBits, Fault::FlippedBitsAndKill, Fault::FullDisk];

#[derive(Debug, Default)]
struct Counts {
    faults: BTreeMap<Fault, usize>,
    puts: usize,
    transfers: u64,
    repaired_replicas: usize,
    repaired_volumes: usize,
}

#[tokio::test]
async fn histories_stay_correct_under_kills_pauses_full_disks_and_damage() {
    let _alone = alone().await;
    let minutes = std::env::var("ANNULUS_FAULT_MINUTES").ok().map(|text| text.parse::<u64>().expect("a number"));
    let (end, mut counts) = (Instant::now() + Duration::from_secs(60 * minutes.unwrap_or(0)), Counts::default());
    loop {
        run_store(end.min(Instant::now() + STORE_LIFETIME), minutes.is_some(), &mut counts).await;
        print_note(format_args!("faults of processes so far: {counts:?}"));
        if Instant::now() >= end {
            break;
        }
    }
}

/// Injects each fault once, and then random ones until `end`.
async fn run_store(end: Instant, has_small_disks: bool, counts: &mut Counts) {
    let (mut store, mut disks) = (filled_store(3).await, Vec::new());
    for index in MEMBERS.into_iter().filter(|_| has_small_disks) {
        store.end(index).await;
        disks.push(SmallDisk::replace(store.data(index), 512));
        store.start(index);
        store.until_ready(index).await;
    }
    let (addresses, pause) = (store.addresses(&MEMBERS), Duration::from_millis(20));
    let bank = Bank::open(addresses.clone()).await;
    let load = Load::with_config(LoadConfig { addresses, each_member: true, watches: false, pause });
    let faults = &FAULTS[..FAULTS.len() - usize::from(!has_small_disks)];
    let random = std::iter::repeat_with(|| faults[rand::random_range(0..faults.len())]);
    for fault in faults.iter().copied().chain(random.take_while(|_| Instant::now() < end)) {
        inject(&mut store, &disks, fault).await;
        *counts.faults.entry(fault).or_default() += 1;
        until_whole(&mut store, &MEMBERS).await;
        load.until_progress(10).await;
    }
    counts.transfers += bank.close().await.0;
    let history = load.end().await;
    assert_eq!(history.violations(), []);
    assert_eq!(DATASET.lost(&client(&store, &MEMBERS)).await, [""; 0]);
    let logged = |text: &str| MEMBERS.map(|index| store.log(index).matches(text).count()).iter().sum::<usize>();
    assert_eq!(logged("its records differ") + logged("panicked"), 0, "no fault of this test makes replicas differ");
    counts.puts += history.counts().0;
    counts.repaired_replicas += logged("the damaged replica is repaired");
    counts.repaired_volumes += logged("the damaged volume is set aside");
}

async fn inject(store: &mut Store, disks: &[SmallDisk], fault: Fault) {
    let index = rand::random_range(0..MEMBERS.len());
    // The duration is a part of the fault, not a wait for a condition.
    let lasts = sleep(Duration::from_millis(rand::random_range(50..3000)));
    match fault {
        Fault::Kill | Fault::FlippedBitsAndKill => {
            if fault == Fault::FlippedBitsAndKill {
                flip(store, index, 30).await;
            }
            store.kill(index);
            lasts.await;
            store.start(index);
        }
        Fault::Pause => {
            store.set_paused(index, true);
            lasts.await;
            store.set_paused(index, false);
        }
        Fault::FlippedBits => {
            flip(store, index, 30).await;
            lasts.await;
            until_checkpointed(store, index).await;
        }
        Fault::FullDisk => {
            disks[index].set_full(true);
            lasts.await;
            disks[index].set_full(false);
        }
    }
}
