//! Fails if an operation needs over 10 % more work than `costs.txt` records. `ANNULUS_REWRITE=1` records the current counts.
//!
//! tests/README.md describes the counts. This is a separate program, because its allocator would slow down the
//! other tests.

use std::alloc::System;
use std::collections::BTreeMap;
use std::fs;

use alloc_tracker::{Allocator, Operation, Session};
use annulus_simulator::growth::count;
use annulus_simulator::load::Load;
use annulus_simulator::work::{Meter, PerOperation};

#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator::system();

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/costs/costs.txt");
/// Allowed relative increase of a count.
const TOLERANCE: f64 = 0.1;

thread_local! {
    static SESSION: Session = Session::new().no_stdout().no_file();
    /// The allocations of the members on this thread.
    static MEMBERS: Operation = SESSION.with(|session| session.operation("members"));
}

fn count_allocations(work: &mut dyn FnMut()) {
    let _span = MEMBERS.with(|members| members.measure_thread().iterations(1));
    work();
}

/// The average of one count for each operation.
struct Cost {
    name: String,
    value: f64,
    /// Number of recorded decimal places.
    decimals: u8,
}

impl Cost {
    /// Whether the cost exceeds the tolerance. An increase below the last recorded place never does, so that 0 can be recorded.
    fn exceeds(&self, recorded: f64) -> bool {
        self.value - recorded > (recorded * TOLERANCE).max(0.1_f64.powi(self.decimals.into()))
    }

    fn line(&self) -> String {
        format!("{} {:.*}\n", self.name, self.decimals.into(), self.value)
    }
}

/// Measures a load. Needs a new thread, whose count of allocations starts at 0.
fn costs_of(operation: &str, load: Load) -> [Cost; 6] {
    let growth = count(load, Meter(count_allocations)).expect("no member stops");
    assert_eq!(growth.turned_away, 0, "no {operation} is rejected while leaders are stable");
    let report = SESSION.with(Session::to_report);
    let allocations: u64 = report.operations().map(|(_, members)| members.total_allocations_count()).sum();
    assert!(growth.operations >= 500 && allocations > 0, "{operation}: too little was counted: {growth:?}");
    let PerOperation { rounds, frames, frame_bytes, syncs, disk_bytes, .. } = growth.work.per(growth.operations);
    let costs = [
        ("rounds", rounds, 3),
        ("frames", frames, 3),
        ("frame-bytes", frame_bytes, 0),
        ("syncs", syncs, 3),
        ("disk-bytes", disk_bytes, 0),
        ("allocations", allocations as f64 / growth.operations as f64, 2),
    ];
    costs.map(|(count, value, decimals)| Cost { name: format!("{operation} {count}"), value, decimals })
}

#[test]
fn no_operation_costs_more_than_recorded() {
    let threads = Load::ALL.map(|(operation, load)| std::thread::spawn(move || costs_of(operation, load)));
    let costs: Vec<Cost> = threads.into_iter().flat_map(|thread| thread.join().expect("the load runs")).collect();
    let current: String = costs.iter().map(Cost::line).collect();
    print!("{current}");
    if std::env::var_os("ANNULUS_REWRITE").is_some() {
        return fs::write(TABLE, current).expect("the table can be written");
    }
    let text = fs::read_to_string(TABLE).expect("the table can be read");
    let row = |line| str::rsplit_once(line, ' ').and_then(|(name, value)| Some((name, value.parse().ok()?)));
    let recorded: BTreeMap<&str, f64> = text.lines().filter_map(row).collect();
    let problem = |cost: &Cost| match recorded.get(cost.name.as_str()) {
        Some(recorded) => cost.exceeds(*recorded).then(|| format!("recorded {recorded}, now {}", cost.line())),
        None => Some(format!("not recorded: {}", cost.line())),
    };
    let problems: String = costs.iter().filter_map(problem).collect();
    assert!(problems.is_empty(), "costs have grown; if that is intended, set ANNULUS_REWRITE=1:\n{problems}");
}

#[test]
fn only_an_increase_of_over_a_tenth_fails() {
    let exceeds = |value, recorded| Cost { name: String::new(), value, decimals: 3 }.exceeds(recorded);
    assert!(exceeds(2.21, 2.0) && exceeds(0.002, 0.0));
    assert!(!exceeds(2.19, 2.0) && !exceeds(1.0, 2.0) && !exceeds(0.0004, 0.0));
}
