//! Clients that send their requests to either store, and the checks of what they are promised.

use std::collections::BTreeMap;

use annulus_core::partition::keyspace::{self, Action, KeyRange, Settings, Txn};
use annulus_core::partition::lock::{self, Acquire, Mode, WaitEnd};
use annulus_core::partition::standby::Role;
use annulus_core::partition::{Applied, Change, Command, Condition, Key, Outcome, Write};
use bytes::Bytes;

use super::store::{Keys, Replica, Store};
use crate::rng::Rng;

/// The TTL of all locks and leases.
const TTL_MS: u64 = 5000;

/// The results that clients have seen.
#[derive(Default)]
pub(super) struct Clients {
    now_ms: u64,
    /// The acknowledged values of the keys that don't expire.
    values: BTreeMap<Key, Bytes>,
    /// The last version of each key, and the last token of each lock.
    numbers: BTreeMap<Bytes, u64>,
    /// The token of the only lock, and the time until which its holder relies on it.
    holder: Option<(u64, u64)>,
}

impl Clients {
    /// Sends one request.
    pub(super) fn request(&mut self, rng: &mut Rng, store: &mut Store) {
        let (name, command) = match rng.below(10) {
            0..4 => write(rng),
            4..8 => keyspace_command(rng),
            _ => self.lock_command(rng),
        };
        let partition = store.partition_of(&name);
        let replica = &mut store.partitions[partition];
        let applied = replica.apply(command.clone());
        let is_primary = *replica.machine.role() == Role::Primary;
        assert!(is_primary || matches!(applied, Applied::NotPrimary(_)), "only a primary serves: {applied:?}");
        match (command, applied) {
            (Command::Write(Write { key, change, .. }), Applied::Write(outcome)) => self.written(key, change, outcome),
            (_, Applied::Lock(lock::Applied { outcome, ended, .. })) => {
                match outcome {
                    lock::Outcome::Granted { token, .. } => self.granted(token),
                    lock::Outcome::Renewed { .. } => self.holder = self.holder.map(|it| (it.0, self.now_ms + TTL_MS)),
                    lock::Outcome::Released => self.holder = None,
                    lock::Outcome::NotHeld { .. } => assert!(!self.is_held(), "a holder keeps its lock"),
                    _ => {}
                }
                self.waits_ended(replica, &ended);
            }
            _ => {}
        }
        // A revision can need several entries.
        while replica.machine.next_keyspace_work_ms() == 0 {
            self.expire(replica);
        }
    }

    /// Advances all clocks, and expires the records that are due.
    pub(super) fn pass(&mut self, ms: u64, stores: &mut [Store]) {
        self.now_ms += ms;
        for replica in stores.iter_mut().flat_map(|store| &mut store.partitions) {
            replica.clock_ms += ms;
            while replica.machine.next_expiry_ms() <= replica.clock_ms {
                self.expire(replica);
            }
        }
    }

    /// Checks that a store has every acknowledged write.
    pub(super) fn check(&self, keys: &Keys) {
        assert_eq!(lasting(keys), self.values, "no acknowledged write is lost");
    }

    /// Forgets the writes after a point, and the holder of the lock. Versions and tokens must still rise.
    pub(super) fn forget_after(&mut self, keys: &Keys) {
        (self.values, self.holder) = (lasting(keys), None);
    }

    fn expire(&mut self, replica: &mut Replica) {
        let Applied::Expired(ended) = replica.apply(Command::Expire) else { panic!("an expiry") };
        self.waits_ended(replica, &ended);
    }

    fn waits_ended(&mut self, replica: &Replica, ended: &[WaitEnd]) {
        for end in ended {
            if let WaitEnd::Granted { token, .. } = end {
                assert_eq!(*replica.machine.role(), Role::Primary, "only a primary grants a lock");
                self.granted(*token);
            }
        }
    }

    fn is_held(&self) -> bool {
        self.holder.is_some_and(|(_, until_ms)| self.now_ms < until_ms)
    }

    fn granted(&mut self, token: u64) {
        assert!(!self.is_held(), "a lock has one holder in both stores together");
        self.raise(Bytes::from_static(b"lock"), token);
        self.holder = Some((token, self.now_ms + TTL_MS));
    }

    fn written(&mut self, key: Key, change: Change, outcome: Outcome) {
        if let Outcome::Written { version, .. } = outcome {
            self.raise(key.bytes().clone(), version);
        }
        match change {
            Change::Put { value, ttl_ms: None } => drop(self.values.insert(key, value)),
            _ => drop(self.values.remove(&key)),
        }
    }

    fn raise(&mut self, name: Bytes, number: u64) {
        let earlier = self.numbers.insert(name, number).unwrap_or_default();
        assert!(number > earlier, "versions and tokens only rise, but {number} follows {earlier}");
    }

    fn lock_command(&self, rng: &mut Rng) -> (Bytes, Command) {
        let bytes = Bytes::from_static(b"lock");
        let name = lock::Name::new(bytes.clone()).expect("a name");
        let command = match (self.holder, rng.below(6)) {
            (Some((token, _)), 0) => lock::Command::Release { name, token },
            (Some((token, _)), 1..3) => lock::Command::Renew { name, token, ttl_ms: TTL_MS },
            _ => {
                let (owner, request) = (Bytes::from_static(b"client"), Bytes::from(rng.number().to_string()));
                let (description, mode, wait_ms) = (Bytes::new(), Mode::Exclusive, *rng.pick(&[0, 4 * TTL_MS]));
                lock::Command::Acquire(Acquire { name, owner, request, description, mode, ttl_ms: TTL_MS, wait_ms })
            }
        };
        (bytes, Command::Lock(command))
    }
}

fn lasting(keys: &Keys) -> BTreeMap<Key, Bytes> {
    keys.iter().filter(|(_, it)| it.deadline_ms.is_none()).map(|(key, it)| (key.clone(), it.value.clone())).collect()
}

fn write(rng: &mut Rng) -> (Bytes, Command) {
    let (name, value) = (Bytes::from(format!("key-{}", rng.below(12))), Bytes::from(rng.number().to_string()));
    let change = match rng.below(4) {
        0 => Change::Delete,
        1 => Change::Put { value, ttl_ms: Some(rng.within(1..=4 * TTL_MS)) },
        _ => Change::Put { value, ttl_ms: None },
    };
    let (key, condition) = (Key::new(name.clone()).expect("a key"), Condition::Always);
    (name, Command::Write(Write { key, condition, change, idempotency_key: None, age_ms: 0, fence: None }))
}

fn keyspace_command(rng: &mut Rng) -> (Bytes, Command) {
    let name: keyspace::Name = rng.pick(&["kube", "vault"]).parse().expect("a name");
    let (key, lease) = (Bytes::from(format!("row-{}", rng.below(6))), rng.below(3).cast_signed());
    let command = match rng.below(40) {
        0 => keyspace::Command::Delete,
        1..7 => keyspace::Command::Create(Settings::default()),
        7..12 => keyspace::Command::Grant { lease, ttl_ms: TTL_MS },
        12 => keyspace::Command::Revoke(lease),
        13..20 => {
            keyspace::Command::Txn(Txn::of(Action::Delete { range: KeyRange::single(key), with_previous: false }))
        }
        _ => {
            let (value, lease) = (Some(rng.number().to_string().into()), Some(if rng.chance(300) { lease } else { 0 }));
            keyspace::Command::Txn(Txn::of(Action::Put { key, value, lease, with_previous: false }))
        }
    };
    (Bytes::copy_from_slice(name.bytes()), Command::Keyspace(name, command))
}
