//! Compares the state machine of one partition with the model of a keyspace. Without Raft and disks, these runs can have long
//! histories, large values and the real limits. `ANNULUS_MODEL_SEEDS` sets the number of seeds of each test (default 2).

use annulus_core::bugs;
use annulus_core::partition::keyspace::{self, Action, KeyRange, Name, Request, Response, Txn};
use annulus_core::partition::{Command, Entry, Rules};
use annulus_simulator::keyspaces::Workload;
use annulus_simulator::keyspaces::coverage::{Case, Coverage};
use annulus_simulator::keyspaces::generate::Generator;
use annulus_simulator::keyspaces::truth::{Times, Truth};
use annulus_simulator::keyspaces::violation::Violation;
use annulus_simulator::rng::Rng;
use annulus_simulator::seeds;

/// Time after which every lease has ended, and every revision was compacted and removed.
const IDLE_MS: u64 = 100_000;

#[derive(Default)]
struct Run {
    truth: Truth,
    index: u64,
    clock_ms: u64,
}

impl Run {
    fn apply(&mut self, command: Command) -> Result<Option<Response>, Violation> {
        self.index += 1;
        let times = Times { sent_us: self.clock_ms * 1000, applied_us: self.clock_ms * 1000 };
        self.truth.apply(self.index, &Entry { clock_ms: self.clock_ms, rules: Rules::Fourth, command }, times)
    }

    /// Sends a request, and reads the rest of its result. Background work runs between the pages.
    fn request(&mut self, name: &Name, generator: &mut Generator) -> Result<(), Violation> {
        let mut next = Some(generator.request(name.clone(), self.truth.current(name)));
        while let Some(request) = next {
            let response = match request.clone() {
                Request::Write(name, command) => self.apply(Command::Keyspace(name, command))?.expect("a response"),
                _ => self.truth.read(&request),
            };
            self.truth.check_response(name, &request, &response)?;
            next = generator.continuation(&request, &response);
            if self.truth.machine().next_expiry_ms() <= self.clock_ms && generator.rng.chance(700) {
                self.apply(Command::Expire)?;
            }
        }
        Ok(())
    }

    /// Applies `Expire` entries when they are due, until no work is left.
    fn finish_work(&mut self) -> Result<(), Violation> {
        let (last_index, last_ms) = (self.index + 100_000, self.clock_ms + IDLE_MS);
        while self.truth.machine().next_expiry_ms() != u64::MAX {
            self.clock_ms = self.clock_ms.max(self.truth.machine().next_expiry_ms());
            assert!(self.index < last_index && self.clock_ms < last_ms, "background work ends");
            self.apply(Command::Expire)?;
        }
        self.truth.reload();
        self.truth.check_idle()
    }

    fn run(&mut self, mut generator: Generator, requests: u64) -> Result<(), Violation> {
        let names = [Name::DEFAULT, "other".parse().expect("a valid name")];
        for _ in 0..requests {
            self.clock_ms += generator.rng.below(400_000 / requests);
            self.request(&names[usize::from(generator.rng.chance(200))], &mut generator)?;
            match generator.rng.below(200) {
                0 => self.truth.reload(),
                1 => drop(self.apply(Command::ExtendLeases)?),
                _ => {}
            }
        }
        // A compaction keeps the changes of its own revision, so the last one is a put.
        let put = Action::Put { key: "last".into(), value: Some("".into()), lease: Some(0), with_previous: false };
        self.finish_work()?;
        for action in [Action::Delete { range: KeyRange::ALL, with_previous: false }, put] {
            for name in &names {
                self.apply(Command::Keyspace(name.clone(), keyspace::Command::Txn(Txn::of(action.clone()))))?;
            }
            self.finish_work()?;
        }
        for status in self.truth.machine().keyspaces() {
            assert_eq!((status.keys, status.history_bytes), (1, 0), "no history is left: {status:?}");
        }
        Ok(())
    }
}

fn run_seeds(workload: Workload, requests: u64) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in 1..=seeds::from_env("ANNULUS_MODEL_SEEDS").unwrap_or(2) {
        println!("seed {seed}");
        let (mut run, workload) = (Run::default(), Workload { compacts: seed % 2 == 1, ..workload });
        let result = run.run(Generator { rng: Rng::new(seed), workload }, requests);
        result.unwrap_or_else(|violation| panic!("seed {seed}, entry {}: {violation}", run.index));
        coverage.merge(&run.truth.coverage);
    }
    println!("{coverage:?}");
    coverage
}

#[test]
fn hot_keys_with_small_portions_match_the_model() {
    let coverage = bugs::with_small_limits(|| run_seeds(Workload::SMALL, 20_000));
    coverage.assert_has(&[Case::RevisionInPortions, Case::ExpiryInPortions, Case::CompactedItself, Case::CreatedAgain]);
}

#[test]
fn large_values_near_the_quota_match_the_model() {
    let workload = Workload { keys: 60, large_value_bytes: 150_000, quota_bytes: 1 << 20, ..Workload::SMALL };
    run_seeds(workload, 2000).assert_has(&[Case::QuotaExceeded, Case::CompactedItself]);
}

#[test]
fn thousands_of_keys_match_the_model() {
    run_seeds(Workload { keys: 4000, ..Workload::SMALL }, 1000).assert_has(&[Case::RevisionInPortions]);
}
