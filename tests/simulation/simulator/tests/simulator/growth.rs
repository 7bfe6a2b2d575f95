//! Checks that the cost per operation does not depend on the number of members.
//!
//! `ANNULUS_OPERATIONS=100000` sets the number of operations of each kind (default: 4,000). Run with `--release` and
//! `--nocapture` to also see the CPU time per operation.

use std::time::Duration;

use annulus_simulator::growth::measure;
use annulus_simulator::load::Load;
use annulus_simulator::work::PerOperation;
use rustix::time::{ClockId, clock_gettime};

/// Store sizes. The first is the baseline.
const MEMBERS: [usize; 4] = [3, 5, 9, 1];
/// Allowed relative deviation from the baseline.
const TOLERANCE: f64 = 0.2;

/// Returns the CPU time of this thread.
fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(u64::try_from(time.tv_sec).expect("not negative"), u32::try_from(time.tv_nsec).expect("below 10⁹"))
}

/// Measurements for one store size.
struct Figures {
    members: usize,
    work: PerOperation,
    /// Operations per simulated second and member.
    per_member: f64,
}

fn grow(load: Load) -> [Figures; 4] {
    let operations = std::env::var("ANNULUS_OPERATIONS").map_or(4000, |text| text.parse().expect("a number"));
    MEMBERS.map(|members| {
        let growth = measure(members, load, operations, &thread_time).expect("no member stops");
        assert_eq!(growth.turned_away, 0, "no request is rejected while leaders are stable");
        let each = |time: Duration| time.as_secs_f64() / growth.operations as f64;
        let per_member = 1.0 / each(growth.took) / members as f64;
        let work = growth.work.per(growth.operations);
        println!(
            "{load:?}, members {members}: {work}; {:.2} µs of CPU time; {per_member:.0}/s per member",
            each(growth.busy) * 1e6,
        );
        Figures { members, work, per_member }
    })
}

/// Asserts that a measurement is close to the baseline for every store size.
fn assert_flat(what: &str, figures: &[Figures], read: impl Fn(&Figures) -> f64) {
    let first = read(&figures[0]);
    for other in figures {
        let ratio = read(other) / first;
        assert!(
            (1.0 - TOLERANCE..=1.0 + TOLERANCE).contains(&ratio),
            "members {}: {what} are {ratio:.2} times as many",
            other.members
        );
    }
}

#[test]
fn the_cost_of_a_get_is_independent_of_store_size() {
    let figures = grow(Load::Get);
    assert_flat("rounds", &figures, |figures| figures.work.rounds);
    assert_flat("operations per second and member", &figures, |figures| figures.per_member);
    for figures in &figures {
        let PerOperation { messages, frames, syncs, .. } = figures.work;
        assert!(messages.max(frames).max(syncs) < 0.05, "a leader serves reads locally: {}", figures.work);
    }
}

#[test]
fn the_cost_of_a_put_is_independent_of_store_size() {
    let figures = grow(Load::Put);
    // A single member does not replicate, so its puts are not comparable.
    let replicated = &figures[..3];
    assert_flat("rounds", replicated, |figures| figures.work.rounds);
    assert_flat("messages", replicated, |figures| figures.work.messages);
    assert_flat("bytes of frames", replicated, |figures| figures.work.frame_bytes);
    assert_flat("syncs", replicated, |figures| figures.work.syncs);
    assert_flat("bytes to disks", replicated, |figures| figures.work.disk_bytes);
    assert_flat("operations per second and member", replicated, |figures| figures.per_member);
    // With more peers, fewer messages share a frame, so the number of frames is bounded but not constant.
    for figures in replicated {
        assert!(figures.work.frames < figures.work.messages / 2.0, "messages share frames: {}", figures.work);
    }
}
