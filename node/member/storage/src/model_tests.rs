//! Compares a lane's storage with a map, through checkpoints, merges and crashes.

use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::fetch::Attempts;
use annulus_core::state::{MemoryState, State, View, Visit};
use bytes::Bytes;
use proptest::prelude::*;

use super::memory_disk::MemoryDisk;
use super::tests::{Records, all, collect, key, open_with, rest, table};
use super::*;

#[derive(Debug, Clone)]
enum Step {
    Put(u8, u8, u8),
    /// An insert if the key has no record, and otherwise a deletion.
    Toggle(u8, u8),
    Delete(u8, u8),
    Clear(u8),
    Freeze,
    Write,
    Checkpointed,
    /// Unused pages are released.
    Release,
    View(u8),
    Reopen,
    /// A checkpoint is interrupted after this number of writes and syncs. The bits select the sectors that survive.
    Crash(usize, u64),
}

fn step() -> impl Strategy<Value = Step> {
    let (tables, keys) = (0..3u8, 0..24u8);
    prop_oneof![
        20 => (tables.clone(), keys.clone(), any::<u8>()).prop_map(|(table, key, value)| Step::Put(table, key, value)),
        16 => (tables.clone(), 0..3u8).prop_map(|(table, key)| Step::Toggle(table, key)),
        8 => (tables.clone(), keys).prop_map(|(table, key)| Step::Delete(table, key)),
        1 => tables.clone().prop_map(Step::Clear),
        2 => Just(Step::Freeze),
        2 => Just(Step::Write),
        2 => Just(Step::Checkpointed),
        2 => Just(Step::Release),
        2 => tables.prop_map(Step::View),
        1 => Just(Step::Reopen),
    ]
}

/// Returns a few changes of one table, and sometimes another step.
fn round() -> impl Strategy<Value = Vec<Step>> {
    let change = prop_oneof![
        12 => (0..24u8, any::<u8>()).prop_map(|(key, value)| Step::Put(0, key, value | 1)),
        5 => (0..24u8).prop_map(|key| Step::Delete(0, key)),
        3 => step(),
    ];
    let write = prop_oneof![
        7 => Just(Step::Write),
        1 => (0..12_usize, any::<u64>()).prop_map(|(steps, sectors)| Step::Crash(steps, sectors)),
    ];
    (prop::collection::vec(change, 0..9), write)
        .prop_map(|(changes, write)| [changes, vec![Step::Freeze, write, Step::Checkpointed]].concat())
}

/// A lane and its in-memory model.
struct Pair {
    disk: Arc<MemoryDisk>,
    lane: OpenedLane,
    model: MemoryState,
    /// The model as of the last freeze, and as of the last checkpoint that is durable.
    frozen_model: MemoryState,
    durable_model: MemoryState,
    frozen: Option<(Frozen, Segment)>,
    written: Option<Checkpointed>,
    views: Vec<(Box<dyn View>, Records)>,
}

impl Pair {
    fn new(limits: RunLimits) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let lane = open_with(&disk, None, limits).unwrap();
        let model = MemoryState::default();
        let (frozen_model, durable_model) = (model.clone(), model.clone());
        Self { disk, lane, model, frozen_model, durable_model, frozen: None, written: None, views: Vec::new() }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Put(number, place, value) => {
                // A quarter of the values have sizes around those of pieces.
                let value = Bytes::from(vec![value; usize::from(value) * if value % 4 == 0 { 53 } else { 1 }]);
                self.lane.state.put(table(number), key(place), value.clone());
                self.model.put(table(number), key(place), value);
            }
            Step::Toggle(number, name) => {
                for state in [&mut self.lane.state as &mut dyn State, &mut self.model] {
                    match state.get(table(number), &key(name)).unwrap() {
                        None => state.insert(table(number), key(name), key(name)),
                        Some(_) => state.delete(table(number), key(name)),
                    }
                }
            }
            Step::Delete(number, place) => {
                self.lane.state.delete(table(number), key(place));
                self.model.delete(table(number), key(place));
            }
            Step::Clear(number) => {
                self.lane.state.clear(table(number));
                self.model.clear(table(number));
            }
            Step::Freeze => {
                let segment = self.lane.wal.rotate(&[]).unwrap();
                let was_frozen = self.lane.state.is_frozen();
                match self.lane.state.freeze() {
                    None => assert!(was_frozen),
                    Some(frozen) => {
                        assert!(!was_frozen);
                        assert_eq!(self.lane.state.overlay_bytes(), 0);
                        self.frozen = Some((frozen, segment));
                        self.frozen_model = self.model.clone();
                    }
                }
            }
            Step::Write => {
                if let Some((frozen, segment)) = self.frozen.take() {
                    let (used, most) = (self.disk.used(), self.lane.state.checkpoint_bytes());
                    self.written = Some(self.lane.checkpointer.write(frozen, segment).unwrap());
                    let taken = self.disk.used().saturating_sub(used);
                    // Merges have a limit of their own.
                    let has_runs = self.lane.state.statistics().runs > 0;
                    assert!(taken <= most || has_runs, "a checkpoint took {taken} bytes, and {most} were planned");
                    self.durable_model = self.frozen_model.clone();
                }
            }
            Step::Checkpointed => {
                if let Some(written) = self.written.take() {
                    let segment = written.segment();
                    self.lane.state.checkpointed(written);
                    self.lane.wal.drop_before(segment).unwrap();
                }
            }
            Step::Release => {
                self.lane.checkpointer.release(store_file::Release::ALL).unwrap();
            }
            Step::View(number) => {
                let view =
                    [State::view, State::disk_view][self.views.len() % 2](&self.lane.state, table(number)).unwrap();
                self.views.push((view, all(&self.model, table(number))));
            }
            Step::Reopen => self.lose_power(0),
            Step::Crash(steps, sectors) => _ = self.crash(steps, sectors),
        }
    }

    fn lose_power(&mut self, mut sectors: u64) {
        self.views.clear();
        (self.frozen, self.written) = (None, None);
        self.disk = self.disk.after_power_loss(&mut || {
            sectors = sectors.rotate_left(1);
            sectors & 1 == 1
        });
        self.lane = open_with(&self.disk, None, self.lane.checkpointer.limits).unwrap();
        self.model = self.durable_model.clone();
    }

    /// Returns whether the checkpoint has survived.
    fn crash(&mut self, steps: usize, sectors: u64) -> bool {
        let Some((frozen, segment)) = self.frozen.take() else { return false };
        let before = self.lane.checkpointer.metadata.checkpoint;
        self.disk.settings().steps_left = Some(steps);
        let is_reported = self.lane.checkpointer.write(frozen, segment).is_ok();
        self.lose_power(sectors);
        let has_survived = self.lane.checkpointer.metadata.checkpoint > before;
        assert!(has_survived || !is_reported);
        if has_survived {
            (self.model, self.durable_model) = (self.frozen_model.clone(), self.frozen_model.clone());
        }
        has_survived
    }

    fn has_unfinished_merge(&self) -> bool {
        let runs = Vec::from_iter(self.lane.checkpointer.tables.with_runs().flat_map(|stored| &stored.runs.list));
        runs.windows(2).any(|pair| pair[1].span.is_output_of(pair[0].span))
    }

    fn check(&self) {
        for number in 0..3 {
            let table = table(number);
            let expected = all(&self.model, table);
            assert_eq!(all(&self.lane.state, table), expected);
            let part = |state: &dyn State| collect(|visit| state.range(table, &key(13), Some(&key(7)), visit));
            assert_eq!(part(&self.lane.state), part(&self.model));
            let sizes = |state: &dyn State| {
                collect(|visit| state.sizes(table, &key(13), &key(7), &mut |key, size| visit(key, &size.to_le_bytes())))
            };
            assert_eq!(sizes(&self.lane.state), sizes(&self.model));
            for place in 0..24 {
                let (found, wanted) = (self.lane.state.get(table, &key(place)), self.model.get(table, &key(place)));
                assert_eq!(found, wanted);
                // The next check then finds some keys among the recent records.
                self.lane.state.begin_attempt(None);
                self.lane.state.read_ahead(table, &key(place / 3));
                self.lane.state.end_attempt();
            }
            let mut first = None;
            let visit: Visit<'_> = &mut |key, _| {
                assert_eq!(first.replace(key.to_vec()), None, "Break ends the walk");
                ControlFlow::Break(())
            };
            self.lane.state.range(table, b"", None, visit).unwrap();
            assert_eq!(first.as_ref(), expected.first().map(|(key, _)| key));
        }
        for (view, expected) in &self.views {
            assert_eq!(&collect(|visit| view.range(b"", visit)), expected, "a view never changes");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_lane_reads_like_a_map_through_freezes_checkpoints_and_restarts(
        steps in prop::collection::vec(step(), 1..120)
    ) {
        let mut pair = Pair::new(RunLimits::DEFAULT);
        for step in steps {
            pair.step(step);
            pair.check();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(96) })]

    #[test]
    fn runs_read_like_a_map_through_merges_and_crashes(rounds in prop::collection::vec(round(), 1..50)) {
        let mut pair = Pair::new(RunLimits::TINY);
        for round in rounds {
            round.into_iter().for_each(|step| pair.step(step));
            pair.check();
        }
        rest(&mut pair.lane);
        pair.check();
        prop_assert_eq!(pair.lane.state.statistics().runs, 0);
    }
}

#[test]
fn a_crash_after_each_write_of_each_merge_loses_nothing() {
    let (mut pair, mut unfinished) = (Pair::new(RunLimits::TINY), 0);
    (0..24).for_each(|place| pair.step(Step::Put(0, place, 255)));
    [Step::Freeze, Step::Write, Step::Checkpointed].into_iter().for_each(|step| pair.step(step));
    // The last rounds have no changes, so they insert the runs.
    for round in 0..40_u8 {
        let survives = |steps: usize| {
            for at in (4 * round..4 * round + 4).filter(|_| round < 25) {
                let place = at % 24 * 7 % 24;
                pair.step(if at % 5 == 0 { Step::Delete(0, place) } else { Step::Put(0, place, at | 1) });
            }
            pair.step(Step::Freeze);
            let has_survived = pair.crash(steps, 0x9e37_79b9_7f4a_7c15_u64.rotate_left(round.into()));
            pair.check();
            has_survived
        };
        assert!((0..100).any(survives));
        unfinished += usize::from(pair.has_unfinished_merge());
    }
    assert!(unfinished >= 2 && pair.lane.state.statistics().runs == 0, "{unfinished} unfinished merges");
}
