//! The times at which a lane starts the regular checks of its partitions.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::fetch::{Attempts, Fetch, Need};
use annulus_core::id::{ClusterId, GroupId, RequestId};
use annulus_core::lane::{Client, Input, Lane, LogBudget, Operation, Request};
use annulus_core::map::Map;
use annulus_core::map::level::SUPPORTED;
use annulus_core::partition::{Consistency, Key};
use annulus_core::replica::Settings;
use annulus_core::state::{Error, MemoryState, State, TableId, View, Visit};
use annulus_core::time::Instant;
use bytes::Bytes;

use crate::maps;

const PARTITIONS: u32 = 4;
const INTERVAL: Duration = Duration::from_secs(320);

/// A state whose next attempt misses a page if `misses` is set.
#[derive(Debug, Default)]
struct ColdState {
    records: MemoryState,
    misses: Cell<bool>,
}

#[derive(Debug)]
struct DoneFetch;

impl Fetch for DoneFetch {
    fn start(self: Arc<Self>, _: Need) {}

    fn is_done(&self) -> bool {
        true
    }

    fn request_round(&self) -> bool {
        false
    }
}

impl Attempts for ColdState {
    fn end_attempt(&self) -> Option<Arc<dyn Fetch>> {
        self.misses.take().then(|| Arc::new(DoneFetch) as _)
    }
}

impl State for ColdState {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.misses.get() {
            return Err(Error { group: table.group, reason: "a page is not in memory".to_owned() });
        }
        self.records.get(table, key)
    }

    fn put(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.records.put(table, key, value);
    }

    fn delete(&mut self, table: TableId, key: Bytes) {
        self.records.delete(table, key);
    }

    fn range(&self, table: TableId, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), Error> {
        self.records.range(table, from, to, visit)
    }

    fn clear(&mut self, table: TableId) {
        self.records.clear(table);
    }

    fn view(&self, table: TableId) -> Result<Box<dyn View>, Error> {
        self.records.view(table)
    }
}

fn single_member(now: Instant) -> Lane<ColdState> {
    let members = maps::with_members(3).members[..1].to_vec();
    let settings = Settings {
        member: members[0].id,
        seed: 1,
        election_timeout: Duration::from_secs(10),
        max_uncommitted_bytes: 1 << 20,
        log_budget: LogBudget::default(),
    };
    let map = Map { level: SUPPORTED, ..Map::bootstrap(ClusterId([7; 16]), PARTITIONS, 1, members).unwrap() };
    let mut lane = Lane::recover(settings, ColdState::default(), [], now).unwrap();
    lane.bootstrap(&Arc::new(map), |_| true, now).unwrap();
    lane.schedule_checks(now, INTERVAL);
    lane
}

/// Returns the seconds in which checks start, while a client sends one get per second.
fn starts(gets_miss: bool) -> BTreeSet<u64> {
    let (mut lane, mut starts) = (single_member(Instant(0)), BTreeSet::new());
    for second in 1..200 {
        let now = Instant(0) + Duration::from_secs(second);
        let operation = Operation::Get { key: Key::new("key".into()).unwrap(), consistency: Consistency::Stale };
        let (id, group, deadline) = (RequestId(second), GroupId(1), now + INTERVAL);
        lane.state().misses.set(gets_miss);
        lane.step(now, Input::Request(Request { id, group, client: Client::STORE, deadline, operation })).unwrap();
        lane.step(now, Input::Tick).unwrap();
        while let Some(writes) = lane.take_output(now, &|| now).unwrap().writes {
            lane.step(now, Input::Persisted(writes.into_durable())).unwrap();
        }
        lane.resume_request(now).unwrap();
        for mut inspection in lane.take_inspections(now).unwrap() {
            starts.insert(second);
            let inspected = std::iter::repeat_with(|| inspection.advance(1 << 20).1).flatten().next();
            lane.inspected(now, inspected.unwrap()).unwrap();
        }
    }
    starts
}

#[test]
fn checks_start_together_unless_gets_wait_for_the_disk() {
    assert_eq!(starts(false), [60].into());
    // A quarter of the interval, divided between the leaders of the partitions and of the map.
    assert_eq!(starts(true), [60, 76, 92, 108].into());
}
