//! Replicas must store the same batches of outcomes, whenever each of them writes back or restarts.

use std::ops::ControlFlow;

use annulus_core::id::GroupId;
use annulus_core::partition::txn::{self, Action, Alone, Id, MADE_UP_KEPT_MS, Name, Part};
use annulus_core::partition::{
    Applied, Change, Command, Condition, Entry, Key, Outcome, Partition, Rules, Write, check,
};
use annulus_core::state::{MemoryState, State, TableId};
use proptest::prelude::*;

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };
const WRITE_KEPT_MS: u64 = 600_000;

#[derive(Debug, Clone)]
enum Event {
    Transactions(u8),
    /// Writes with idempotency keys, in one entry with these rules.
    Writes(u8, Rules),
    Wait(u64),
    Expire,
    /// Starts to keep tallies.
    Count,
    /// Only the lazy replica does these two.
    WriteBack,
    Restart,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        6 => (1..50_u8).prop_map(Event::Transactions),
        4 => (1..90_u8).prop_map(|count| Event::Writes(count, Rules::Fifth)),
        1 => Just(Event::Writes(1, Rules::Fourth)),
        3 => prop::sample::select(vec![1, 4999, 5000, 60_000, MADE_UP_KEPT_MS, WRITE_KEPT_MS]).prop_map(Event::Wait),
        2 => Just(Event::Expire),
        1 => Just(Event::Count),
        2 => Just(Event::WriteBack),
        1 => Just(Event::Restart),
    ];
    prop::collection::vec(event, 0..30)
}

fn transaction(number: u64) -> Command {
    let then = vec![Action::Increment { key: Key::new("a".into()).expect("a short key"), by: 1 }];
    let id = Id { name: Name::made_up(number.into()), coordinator: 1, attempt: 0 };
    Command::Txn(txn::Command::Alone(Alone { id, digest: [1; 32], part: Part { then, ..Part::default() } }))
}

fn write(number: usize, age_ms: u64) -> Write {
    let key = Key::new(number.to_string().into()).expect("a short key");
    let change = Change::Put { value: "v".into(), ttl_ms: None };
    Write { key, condition: Condition::Absent, change, idempotency_key: Some("name".into()), age_ms, fence: None }
}

fn records(state: &MemoryState) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut records = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        records.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    state.range(TABLE, &[], None, visit).expect("a state in memory can be read");
    records
}

#[test]
fn the_outcome_of_a_write_keeps_its_bytes() {
    let mut state = MemoryState::default();
    let entry = Entry { clock_ms: 7, rules: Rules::Fifth, command: Command::Write(write(1, 0)) };
    Partition::load(&state, TABLE).unwrap().apply(&mut state, 2, entry.encode()).unwrap();
    let (key, record) = records(&state).pop().expect("the batch is the last record");
    let hex = |bytes| format!("{:x}", bytes::Bytes::from(bytes));
    assert_eq!(
        [hex(key), hex(record)],
        ["130000000000093b4f00000000", "018cec6d6de86b823b08ec337cc3c4e0055c68c67a08b1ee5601020000000000000001"]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_lazy_replica_has_the_same_records_and_keeps_every_outcome_long_enough(events in events()) {
        let (mut eager_state, mut state) = (MemoryState::default(), MemoryState::default());
        let (mut eager, mut lazy) = (Partition::load(&eager_state, TABLE)?, Partition::load(&state, TABLE)?);
        let (mut index, mut clock_ms, mut finished_at_ms) = (1, 0, Vec::new());
        let mut written = Vec::new();
        for event in events {
            let (mut commands, mut rules) = (Vec::new(), Rules::Third);
            match event {
                Event::Transactions(count) => {
                    for _ in 0..count {
                        commands.push(transaction(finished_at_ms.len() as u64));
                        finished_at_ms.push(clock_ms);
                    }
                }
                Event::Writes(count, of_entry) => {
                    let numbers = written.len()..written.len() + usize::from(count);
                    written.resize(numbers.end, (clock_ms, index + 1));
                    commands.push(Command::Writes(numbers.map(|number| write(number, 0)).collect()));
                    rules = of_entry;
                }
                Event::Wait(ms) => clock_ms += ms,
                Event::Expire => commands.push(Command::Expire),
                Event::Count => commands.push(Command::Check(check::Command::Count)),
                Event::WriteBack => drop(lazy.write_back(&mut state)),
                Event::Restart => {
                    lazy.write_back(&mut state);
                    lazy = Partition::load(&state, TABLE)?;
                }
            }
            for command in commands {
                index += 1;
                let entry = Entry { clock_ms, rules, command }.encode();
                let expected = eager.apply(&mut eager_state, index, entry.clone())?;
                prop_assert_eq!(lazy.apply_lazily(&mut state, index, entry)?, expected);
            }
            lazy.check(&state)?;
        }
        for (number, at_ms) in (0..).zip(finished_at_ms) {
            let count = lazy.known_of(&state, &Name::made_up(number), clock_ms)?.len();
            prop_assert!(count == 1 || count == 0 && at_ms + MADE_UP_KEPT_MS <= clock_ms);
        }
        lazy.write_back(&mut state);
        eager.check(&eager_state)?;
        prop_assert_eq!(records(&state), records(&eager_state));

        // A retry finds its outcome under any rules, or learns that it is too late.
        for (number, (at_ms, version)) in written.into_iter().enumerate() {
            let (age_ms, rules) = (clock_ms - at_ms, [Rules::Fourth, Rules::Fifth][number % 2]);
            let entry = Entry { clock_ms, rules, command: Command::Write(write(number, age_ms)) };
            index += 1;
            match lazy.apply_lazily(&mut state, index, entry.encode())? {
                Applied::Write(Outcome::Forgotten) => prop_assert!(age_ms >= WRITE_KEPT_MS),
                applied => prop_assert_eq!(applied, Applied::Write(Outcome::Written { version, created: true, ttl_ms: None })),
            }
        }
    }
}
