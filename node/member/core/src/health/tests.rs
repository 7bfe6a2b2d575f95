//! Monitors that exchange their vitals without delay. The simulator has them together with lanes and clients.

use std::time::Duration;

use super::*;
use crate::id::GroupId;
use crate::map::Map;
use crate::membership::tests::{id, map};
use crate::time::Instant;

struct Store {
    map: Map,
    now: Instant,
    monitors: Vec<Monitor>,
    /// Pairs of members without a link, each in ascending order.
    cut: Vec<[u64; 2]>,
}

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn syncs(time_ms: u64) -> Sample {
    Sample { sync: Some(ms(time_ms)), ..Sample::default() }
}

fn cpu(wait_ms: u64, used_ms: u64) -> Sample {
    Sample { cpu_wait: ms(wait_ms), cpu_used: ms(used_ms), ..Sample::default() }
}

fn unfinished(age_ms: u64) -> Sample {
    Sample { unfinished: ms(age_ms), ..Sample::default() }
}

fn reads(time_ms: u64) -> Sample {
    Sample { read: Some(ms(time_ms)), ..Sample::default() }
}

/// Only the disk of the first member hangs.
fn hung(age_ms: u64) -> [Sample; 3] {
    [unfinished(age_ms), syncs(1), syncs(1)]
}

impl Store {
    fn new() -> Self {
        let map = Map { level: HEALTH_LEVEL, ..map(1, 1, &[1, 2, 3]) };
        let monitors = [1, 2, 3].map(|member| Monitor::new(id(member))).into();
        let mut store = Self { map, now: Instant(0), monitors, cut: Vec::new() };
        store.run(6000, [Sample::default(); 3]);
        store
    }

    /// Repeats these samples, and returns the ranks that the third member knows.
    fn run(&mut self, time_ms: u64, samples: [Sample; 3]) -> [Rank; 3] {
        let passes = |one: u64, other: u64| !self.cut.contains(&[one.min(other), one.max(other)]);
        for _ in 0..time_ms / 50 {
            self.now = self.now + SAMPLE_INTERVAL;
            for (from, sample) in (1..).zip(samples) {
                let monitor = &mut self.monitors[from as usize - 1];
                let update = monitor.sample(self.now, sample, &self.map, |to| passes(from, to.get()));
                monitor.check();
                let vitals = monitor.vitals().clone();
                for (to, path) in update.sends {
                    let relay = if let Path::Through(relay) = path { relay.get() } else { from };
                    if passes(from, relay) && passes(relay, to.get()) {
                        self.monitors[to.get() as usize - 1].receive(self.now, id(from), path, vitals.clone());
                    }
                }
            }
        }
        [1, 2, 3].map(|member| self.monitors[2].ranking().of(id(member)))
    }
}

const HEALTHY: [Rank; 3] = [Rank::Healthy; 3];

#[test]
fn a_disk_is_slow_only_if_clients_feel_it_and_a_majority_is_much_faster() {
    for times in [[30, 1, 1], [400, 400, 400], [400, 400, 1], [400, 150, 150]] {
        assert_eq!(Store::new().run(20_000, times.map(syncs)), HEALTHY, "{times:?}");
    }
    assert_eq!(Store::new().run(4000, [400, 90, 1].map(syncs)), [Rank::Slow, Rank::Healthy, Rank::Healthy]);
}

#[test]
fn one_slow_sync_in_a_quiet_store_is_no_fault() {
    let mut store = Store::new();
    store.run(50, [900, 1, 1].map(syncs));
    assert_eq!(store.run(6000, [Sample::default(); 3]), HEALTHY);
}

#[test]
fn the_probation_doubles_with_each_relapse_and_is_short_again_after_a_long_time() {
    let mut store = Store::new();
    let probations = [0, 0, 0, 0, 0, 0, 0, 0, 1_800_000].map(|healthy_ms| {
        store.run(healthy_ms, [Sample::default(); 3]);
        assert_eq!(store.run(1000, hung(2000))[0], Rank::Hung);
        (1..1000).find(|_| store.run(1000, [Sample::default(); 3]) == HEALTHY).unwrap()
    });
    assert_eq!(probations, [10, 20, 40, 80, 160, 320, 600, 600, 10]);
}

#[test]
fn disks_that_hang_together_are_reported_later_and_have_no_probation() {
    let mut store = Store::new();
    for age_ms in (0..10_000).step_by(50) {
        assert_eq!(store.run(50, [unfinished(age_ms); 3]), HEALTHY);
    }
    assert_eq!(store.run(50, [unfinished(10_000); 3]), [Rank::Hung; 3]);
    store.run(50, [unfinished(10_000); 3]);
    assert!(store.monitors.iter().all(|it| it.obstacle(store.now).is_none() && it.ranking().stalled.len() == 3));
    store.run(50, [0, 0, 10_050].map(unfinished));
    assert_eq!(store.run(50, [Sample::default(); 3]), HEALTHY);
}

#[test]
fn a_disk_does_not_hang_alone_if_the_others_are_very_slow_too() {
    let mut store = Store::new();
    store.run(1000, [syncs(1); 3]);
    store.run(1000, [1900, 1900, 950].map(unfinished));
    assert_eq!(store.run(1000, [2900, 50, 50].map(unfinished)), HEALTHY, "the others have just begun their next syncs");
    store.run(6000, [3000, 2000, 1000].map(syncs));
    let ranks = [9000, 12_000, 40_000].map(|age_ms| {
        store.run(1000, [unfinished(age_ms), syncs(2000), syncs(1000)]);
        store.monitors[2].ranking().of_replica(id(1), GroupId(1))
    });
    assert_eq!(ranks, [Rank::Healthy, Rank::Slow, Rank::Hung]);
}

#[test]
fn a_hung_disk_stays_in_a_group_that_has_lost_another_replica() {
    let mut store = Store::new();
    for (cut, expected) in [(vec![], Rank::Hung), (vec![[1, 2], [2, 3]], Rank::Slow), (vec![], Rank::Hung)] {
        store.cut = cut;
        store.run(2500, hung(3000));
        assert_eq!([0, 2].map(|at| store.monitors[at].ranking().of_replica(id(1), GroupId(1))), [expected; 2]);
    }
}

#[test]
fn a_slow_disk_does_not_recover_because_another_member_is_lost() {
    let mut store = Store::new();
    store.run(1000, hung(2000));
    store.cut = vec![[1, 2], [2, 3]];
    assert_eq!(store.run(30_000, [2300, 1, 1].map(syncs))[0], Rank::Slow);
    store.cut.push([1, 3]);
    store.run(5000, [2300, 1, 1].map(syncs));
    assert_eq!(store.monitors[0].ranking().of(id(1)), Rank::Slow);
}

#[test]
fn a_candidate_waits_only_for_the_disks_of_its_voters() {
    let mut store = Store::new();
    store.run(1000, [1000, 1, 1].map(syncs));
    let time = |voter| store.monitors[2].ranking().vote_time(GroupId(1), std::iter::once(id(voter)));
    assert_eq!([1, 2].map(time), [3000, 0].map(ms));
}

#[test]
fn writes_get_more_time_only_if_a_majority_needs_a_slow_disk() {
    let lost = vec![[1, 2], [2, 3]];
    for (times, cut, expected) in
        [([1000, 1, 1], vec![], 0), ([1000, 500, 1], vec![], 1500), ([1000, 1, 1], lost, 3000)]
    {
        let mut store = Store { cut, ..Store::new() };
        store.run(1000, times.map(syncs));
        assert_eq!(store.monitors[2].ranking().write_time, ms(expected), "{times:?}");
    }
}

#[test]
fn a_disk_that_began_to_hang_in_an_idle_store_has_a_probation() {
    let mut store = Store::new();
    store.run(50, [10_000, 0, 0].map(unfinished));
    store.run(1000, hung(11_000));
    assert_eq!(store.run(1000, [syncs(1); 3])[0], Rank::Probation);
}

#[test]
fn idle_disks_are_not_faster() {
    let (mut store, idle) = (Store::new(), Sample::default());
    assert_eq!(store.run(1000, [unfinished(9000), idle, idle]), HEALTHY);
    assert!(!store.monitors[1].needs_probes(store.now));
    assert_eq!(store.run(6000, [Sample { unfinished: ms(50), ..reads(100) }, syncs(1), syncs(1)]), HEALTHY);
    assert_eq!([0, 1, 2].map(|at| store.monitors[at].needs_probes(store.now)), [false, true, true]);
    store.run(50, [idle; 3]);
    assert!(store.monitors[0].needs_probes(store.now), "an election may have ended its reads");
    assert_eq!(store.run(6000, [reads(100); 3]), HEALTHY);
    assert_eq!(store.run(7000, [100, 1, 1].map(reads))[0], Rank::Slow);
}

#[test]
fn a_disk_with_many_reads_is_compared_only_with_disks_that_have_as_many() {
    let disk = |read_ms, device_reads, sync_ms| Sample { device_reads, read: Some(ms(read_ms)), ..syncs(sync_ms) };
    let rank = |own, others| Store::new().run(10_000, [own, others, others])[0];
    assert_eq!(rank(disk(90, 25, 180), disk(1, 1, 1)), Rank::Healthy);
    assert_eq!(rank(disk(90, 25, 1), disk(1, 25, 1)), Rank::Slow);
    assert_eq!(rank(disk(90, 1, 1), disk(1, 0, 1)), Rank::Slow);
    assert_eq!(rank(disk(1, 25, 400), disk(1, 1, 1)), Rank::Slow, "fast reads don't explain slow syncs");
}

#[test]
fn blocked_rounds_are_a_fault_unless_the_disk_explains_them() {
    let (slow, idle) = (|sample| Sample { round: ms(100), ..sample }, Sample::default());
    assert_eq!(Store::new().run(10_000, [slow(syncs(100)), syncs(100), syncs(100)]), HEALTHY);
    assert_eq!(Store::new().run(10_000, [slow(idle); 3]), HEALTHY);
    let mut store = Store::new();
    assert_eq!(store.run(6000, [slow(cpu(0, 45)), idle, idle])[0], Rank::Slow);
    assert_eq!(store.monitors[0].vitals().fault.unwrap().cause, Cause::SlowRounds);
    assert_eq!(store.run(10_000, [idle, slow(idle), idle])[1], Rank::Healthy, "it has the load of the first");
}

#[test]
fn a_pause_does_not_reset_the_age_of_a_hung_sync() {
    let mut store = Store::new();
    store.run(1000, hung(30_000));
    assert_eq!(store.run(50, [Sample { cpu_wait: ms(950), ..unfinished(31_000) }, syncs(1), syncs(1)])[0], Rank::Hung);
    assert_eq!(store.monitors[0].vitals().fault.unwrap().took, ms(30_000));
}

#[test]
fn a_relapse_during_the_probation_doubles_it_but_a_short_gap_does_not() {
    let mut store = Store::new();
    let probations = [2000, 2000, 6000, 2000].map(|gap_ms| {
        store.run(1000, hung(2000));
        store.run(gap_ms, [syncs(1); 3]);
        (store.monitors[0].vitals().fault.unwrap().probation.unwrap() + ms(gap_ms)).as_secs()
    });
    assert_eq!(probations, [10, 10, 10, 20]);
}

#[test]
fn open_requests_end_when_their_relay_loses_its_link_and_another_takes_over() {
    let (map, mut monitor) = (map(1, 1, &[1, 2, 3, 4, 5]), Monitor::new(id(1)));
    let lost = [(0, vec![]), (400_000, vec![]), (450_000, vec![]), (500_000, vec![id(2)])].map(|(at, disconnected)| {
        monitor.receive(Instant(at), id(3), Path::Direct, Vitals { disconnected, ..Vitals::default() });
        monitor.receive(Instant(at), id(4), Path::Direct, Vitals::default());
        monitor.sample(Instant(at), Sample::default(), &map, |to| to != id(2)).lost == [id(2)]
    });
    assert_eq!((lost, monitor.paths()[&id(2)].through), ([false, true, false, true], id(4)));
}

#[test]
fn a_member_that_waits_for_the_cpu_because_it_does_more_work_is_not_starved() {
    assert_eq!(Store::new().run(20_000, [cpu(50, 50), cpu(0, 15), cpu(0, 15)]), HEALTHY);
    let mut store = Store::new();
    assert_eq!(store.run(6000, [cpu(50, 1), cpu(0, 15), cpu(0, 15)])[0], Rank::Slow);
    assert_eq!(store.monitors[0].obstacle(store.now).map(|fault| fault.cause), Some(Cause::StarvedCpu));
    let ranks = store.run(6000, [cpu(0, 15), cpu(50, 30), cpu(0, 15)]);
    assert_eq!(ranks[1], Rank::Healthy, "it may be slow because it has got the leaderships of the first");
    assert_eq!(store.run(6000, [cpu(0, 15), cpu(50, 1), cpu(0, 15)])[1], Rank::Slow);
}

#[test]
fn the_second_pause_is_a_fault_unless_the_whole_machine_pauses() {
    let pause = |store: &mut Store, times: [u64; 3]| {
        // A sync that was running during the pause is as old as the pause.
        store.run(50, times.map(|time| Sample { unfinished: ms(time), ..cpu(time, 0) }));
        store.run(4000, [Sample::default(); 3])
    };
    let (mut alone, mut together) = (Store::new(), Store::new());
    assert_eq!([(); 2].map(|()| pause(&mut alone, [15_000, 0, 0])[0]), [Rank::Healthy, Rank::Slow]);
    assert_eq!([(); 5].map(|()| pause(&mut together, [15_000; 3])), [HEALTHY; 5]);
}

#[test]
fn a_cut_link_has_a_relay_until_it_is_up_or_its_other_end_is_lost() {
    let mut store = Store::new();
    for later in [vec![], vec![[1, 2], [2, 3]]] {
        store.cut = vec![[1, 2]];
        store.run(500, [Sample::default(); 3]);
        assert_eq!(store.monitors[0].paths(), &Paths::from([(id(2), Relay { through: id(3), is_confirmed: true })]));
        store.run(4000, [Sample::default(); 3]);
        assert_eq!(store.monitors[2].links_down(store.now), [(id(1), id(2))].into());
        store.cut = later;
        store.run(2500, [Sample::default(); 3]);
        assert!(store.monitors.iter().all(|it| it.paths().is_empty() && it.links_down(store.now).is_empty()));
    }
}

#[test]
fn the_requests_on_a_new_connection_survive_older_vitals() {
    let mut store = Store::new();
    store.cut = vec![[1, 2], [2, 3]];
    store.run(5000, [Sample::default(); 3]);
    let (monitor, now) = (&mut store.monitors[0], store.now);
    monitor.receive(now, id(2), Path::Direct, Vitals { disconnected: vec![id(1)], ..Vitals::default() });
    monitor.receive(now, id(3), Path::Direct, Vitals::default());
    assert_eq!(monitor.sample(now, Sample::default(), &store.map, |_| true).lost, []);
}

#[test]
fn vitals_need_other_connections_only_if_the_disk_blocks_and_the_links_are_silent() {
    let mut store = Store::new();
    let blocked_links = |store: &Store, after_ms| store.monitors[0].blocked_links(store.now + ms(after_ms), &store.map);
    assert_eq!(blocked_links(&store, 1000), []);
    store.run(1000, hung(1000));
    assert_eq!([0, 1000].map(|after_ms| blocked_links(&store, after_ms)), [vec![], vec![id(2), id(3)]]);
    store.map.level -= 1;
    assert_eq!(blocked_links(&store, 1000), []);
}

#[test]
fn older_releases_get_no_vitals() {
    let map = Map { level: HEALTH_LEVEL - 1, ..map(1, 1, &[1, 2, 3]) };
    assert_eq!(Monitor::new(id(1)).sample(Instant(1), syncs(1), &map, |_| true), Update::default());
}

#[test]
fn long_rounds_give_a_member_more_time_unless_it_is_faulty_or_lost() {
    let delay = |store: &mut Store, round_ms, sync_ms| {
        store.run(10_000, [Sample { busy_round: ms(round_ms), ..syncs(sync_ms) }, syncs(1), syncs(1)]);
        store.monitors[2].ranking().delay(id(1))
    };
    let mut store = Store::new();
    assert_eq!([60_000, 50, 1000].map(|round_ms| delay(&mut store, round_ms, 1)), [10_000, 0, 3000].map(ms));
    store.cut = vec![[1, 2], [1, 3]];
    assert_eq!([delay(&mut store, 1000, 1), delay(&mut Store::new(), 1000, 400)], [Duration::ZERO; 2]);
}
