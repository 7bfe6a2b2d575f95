//! The commands of a standby as a user runs them, with the faults between their requests and the checks of each point.

use std::collections::BTreeMap;

use annulus_core::id::PartitionId;
use annulus_core::partition::keyspace::{Name, Planned};
use annulus_core::partition::restore::VERSION_GAP;
use annulus_core::partition::standby::{Action, Command, Point, Reason, Role, Section};
use annulus_core::partition::{self, Applied};
use annulus_core::standby::{self, Failure, Goal, Step};
use annulus_types::keyspace_record::{Entry, Row};
use annulus_types::record::Record;

use super::clients::Clients;
use super::store::{Keys, Keyspace, Store};
use crate::rng::Rng;

/// Maximum number of commands that the network delays.
const MAX_DELAYED: usize = 24;

/// The crashes of coordinators in a run.
#[derive(Debug, Clone, Copy)]
pub enum Crashes {
    /// Before each command, with a probability that the seed chooses.
    Random,
    /// Only before the command with this number.
    At(u64),
}

/// The events of a run, so that a test can show that each kind has happened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub commands: u64,
    pub crashes: u64,
    pub undos: u64,
    pub comparisons: u64,
    pub cancellations: u64,
    pub switchovers: u64,
    pub disasters: u64,
    pub carried_locks: u64,
}

/// A coordinator has stopped, or another one has taken over.
pub(super) struct Crash;

/// A state of the primary.
#[derive(Clone)]
struct Archived {
    /// Its number is its place in the archive, and its elapsed time is that of the whole run.
    point: Point,
    keys: Keys,
    keyspaces: BTreeMap<Name, Keyspace>,
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) counts: Counts,
    crashes: Crashes,
    crashes_per_mille: u32,
    /// The primary, and then the standby.
    stores: [Store; 2],
    /// Whether clients can reach the primary.
    has_primary: bool,
    /// Whether the standby is still empty. Clients would prevent its first copy.
    is_standby_new: bool,
    clients: Clients,
    now_ms: u64,
    archive: Vec<Archived>,
    /// Commands that can still arrive, with their store and their partition.
    delayed: Vec<(usize, usize, Command)>,
    /// Number of the commands after which the follower stops.
    stops_after: Option<u64>,
}

const PRIMARY: usize = 0;
const STANDBY: usize = 1;

impl World {
    pub(super) fn new(seed: u64, crashes: Crashes) -> Self {
        let mut rng = Rng::new(seed);
        let stores = [1, 2].map(|id| Store::new(id, *rng.pick(&[1, 2, 4])));
        let (crashes_per_mille, counts, clients) = (*rng.pick(&[10, 40, 70]), Counts::default(), Clients::default());
        let (archive, delayed, stops_after) = (Vec::new(), Vec::new(), None);
        let (has_primary, is_standby_new, now_ms) = (true, true, 0);
        Self {
            rng,
            counts,
            crashes,
            crashes_per_mille,
            stores,
            has_primary,
            is_standby_new,
            clients,
            now_ms,
            archive,
            delayed,
            stops_after,
        }
    }

    /// Archives the state of the primary after some more requests. Some points start a new chain.
    pub(super) fn archive_point(&mut self) {
        (0..self.rng.within(1..=12)).for_each(|_| self.background());
        let (primary, number) = (&self.stores[PRIMARY], self.archive.len() as u64);
        let chain = self.archive.last().filter(|last| last.point.store == primary.id && self.rng.chance(750));
        let point = Point {
            id: annulus_core::id::MomentId(0),
            store: primary.id,
            chain: chain.map_or(number.to_string(), |last| last.point.chain.clone()),
            number,
            time_ms: self.now_ms,
            version: primary.statuses().iter().map(|status| status.version).max().expect("a partition") + 1,
            elapsed_ms: self.now_ms,
        };
        self.archive.push(Archived { point, keys: primary.keys(None), keyspaces: primary.keyspaces() });
    }

    /// Moves the standby to the newest point.
    pub(super) fn follow(&mut self) -> Result<(), Crash> {
        let (run, new) = (self.claim(STANDBY)?, self.archive.last().expect("a point").clone());
        let old =
            standby::point(&self.stores[STANDBY].statuses()).map(|point| self.archive[point.number as usize].clone());
        if old.as_ref().is_some_and(|old| old.point == new.point) {
            return Ok(());
        }
        self.reach(STANDBY, run, &Goal::Enter { discards: !self.is_standby_new })?;
        self.is_standby_new = false;
        let old = old.filter(|old| old.point.chain == new.point.chain);
        let (store, mut keyspaces) = (&self.stores[STANDBY], Vec::new());
        for name in ["kube", "vault"].map(|name| name.parse::<Name>().expect("a name")) {
            let id_in = |archived: &Archived| archived.keyspaces.get(&name).map(|keyspace| keyspace.id);
            // After a gap, the follower copies a keyspace again if it differs from its summary.
            let is_new = old.as_ref().map_or(self.rng.chance(300), |old| id_in(old) != id_in(&new));
            let summary = new.keyspaces.get(&name).map(|keyspace| keyspace.summary);
            keyspaces.push((PartitionId(store.partition_of(name.bytes()) as u32), Planned { name, summary, is_new }));
        }
        self.reach(STANDBY, run, &Goal::Begin { point: new.point.clone(), keyspaces: keyspaces.clone() })?;
        self.counts.comparisons += u64::from(old.is_none());
        let mut actions = self.key_changes(old.as_ref(), &new);
        actions.extend(keyspaces.iter().flat_map(|(_, planned)| self.row_changes(planned, old.as_ref(), &new)));
        while !actions.is_empty() {
            let (partition, action) = actions.swap_remove(self.rng.index(actions.len()));
            self.send(STANDBY, partition, Command { run, action })?;
        }
        match self.try_to_reach(STANDBY, run, &Goal::Commit)? {
            Err(Failure::Mismatch) if old.is_none() => Err(Crash),
            result => result.map_err(|failure| panic!("a commit has failed: {failure}")),
        }
    }

    pub(super) fn follow_partly(&mut self) {
        self.stops_after = Some(self.rng.below(30));
        let _ = self.follow();
        self.stops_after = None;
    }

    pub(super) fn lose_primary(&mut self) {
        self.has_primary = false;
    }

    pub(super) fn held_locks(&self) -> Vec<Record> {
        self.stores[PRIMARY].partitions.iter().flat_map(|replica| replica.records(&Section::Locks)).collect()
    }

    pub(super) fn change_primary(&mut self, goal: &Goal) -> Result<(), Crash> {
        let run = self.claim(PRIMARY)?;
        self.reach(PRIMARY, run, goal)
    }

    pub(super) fn promote(&mut self, locks: &[Record]) -> Result<(), Crash> {
        let run = self.claim(STANDBY)?;
        let Some(point) = standby::point(&self.stores[STANDBY].statuses()).cloned() else { return Ok(()) };
        for lock in locks {
            let partition = self.stores[STANDBY].partition_of(lock.key.bytes());
            self.send(STANDBY, partition, Command { run, action: Action::Locks(vec![lock.clone()]) })?;
        }
        self.reach(STANDBY, run, &Goal::Promote(point.version + VERSION_GAP))
    }

    pub(super) fn swap_roles(&mut self) {
        self.stores.swap(PRIMARY, STANDBY);
        self.delayed.iter_mut().for_each(|(store, ..)| *store = 1 - *store);
        self.has_primary = true;
        assert!(self.stores[PRIMARY].statuses().iter().all(|status| status.role == Role::Primary), "all are promoted");
        self.clients.check(&self.stores[PRIMARY].keys(None));
    }

    /// Returns the changes of a mark, or without `old` the differences from the standby's current keys.
    fn key_changes(&self, old: Option<&Archived>, new: &Archived) -> Vec<(usize, Action)> {
        let store = &self.stores[STANDBY];
        let mut found: Keys = match old {
            Some(old) => old.keys.clone(),
            None => {
                let records = store.partitions.iter().flat_map(|replica| replica.records(&Section::Keys));
                records.map(|record| (record.key, record.content.expect("the key exists"))).collect()
            }
        };
        let mut changes = Vec::new();
        for (key, content) in &new.keys {
            // A mark does not have a key whose remaining time has only passed.
            let is_same =
                found.remove(key).is_some_and(|it| it == *content || old.is_some() && it.version == content.version);
            changes.extend((!is_same).then(|| Record { key: key.clone(), content: Some(content.clone()) }));
        }
        changes.extend(found.into_keys().map(|key| Record { key, content: None }));
        changes.into_iter().map(|record| (store.partition_of(record.key.bytes()), Action::Keys(vec![record]))).collect()
    }

    /// Like [`Self::key_changes`], for one keyspace.
    fn row_changes(&self, planned: &Planned, old: Option<&Archived>, new: &Archived) -> Vec<(usize, Action)> {
        let (name, store) = (&planned.name, &self.stores[STANDBY]);
        let rows_in = |archived: &Archived| archived.keyspaces.get(name).map(|it| [&it.keys[..], &it.leases].concat());
        let (Some(wanted), partition) = (rows_in(new), store.partition_of(name.bytes())) else { return Vec::new() };
        let decode = |record: &Record| match Entry::decode(record) {
            Ok((_, Entry::Row(row))) => row,
            other => panic!("{other:?}"),
        };
        let found = match old {
            Some(old) => rows_in(old).filter(|_| !planned.is_new).unwrap_or_default(),
            None => store.partitions[partition].records(&Section::Keyspace(name.clone())).iter().map(decode).collect(),
        };
        let deletion = |row: &Row| match row {
            Row::Key { key, .. } => Row::Key { key: key.clone(), state: None },
            Row::Lease { lease, .. } => Row::Lease { lease: *lease, ttl_ms: None },
        };
        let deleted = found.iter().map(deletion).filter(|row| wanted.iter().all(|other| deletion(other) != *row));
        let changes = wanted.iter().filter(|row| !found.contains(row)).cloned().chain(deleted);
        changes.map(|row| (partition, Action::Rows(name.clone(), vec![row]))).collect()
    }

    fn claim(&mut self, store: usize) -> Result<u64, Crash> {
        let run = self.next_run(store);
        self.reach(store, run, &Goal::Claim).map(|()| run)
    }

    /// Also counts the delayed commands, because two coordinators never choose the same run.
    fn next_run(&self, store: usize) -> u64 {
        let runs = self.stores[store].statuses().into_iter().map(|status| status.run);
        (runs.chain(self.delayed.iter().map(|(.., command)| command.run)).max().expect("a partition") | 1) + 1
    }

    fn reach(&mut self, store: usize, run: u64, goal: &Goal) -> Result<(), Crash> {
        self.try_to_reach(store, run, goal)?.map_err(|failure| panic!("{goal:?} has failed: {failure}"))
    }

    fn try_to_reach(&mut self, store: usize, run: u64, goal: &Goal) -> Result<Result<(), Failure>, Crash> {
        let mut statuses = self.stores[store].statuses();
        loop {
            let mut commands = match standby::next(run, goal, &statuses) {
                Step::Send(commands) => commands,
                Step::Done => return Ok(Ok(())),
                Step::Failed(Failure::Interrupted) => return Err(Crash),
                Step::Failed(failure) => return Ok(Err(failure)),
            };
            while !commands.is_empty() {
                let (PartitionId(partition), command) = commands.swap_remove(self.rng.index(commands.len()));
                statuses[partition as usize] = self.send(store, partition as usize, command)?;
            }
        }
    }

    /// Sends one command. A copy can arrive much later, also if the coordinator crashes.
    fn send(&mut self, store: usize, partition: usize, command: Command) -> Result<partition::standby::Status, Crash> {
        self.background();
        self.counts.commands += 1;
        if self.rng.chance(300) {
            self.delayed.push((store, partition, command.clone()));
        }
        let crashes = match self.crashes {
            Crashes::Random => self.rng.chance(self.crashes_per_mille),
            Crashes::At(number) => number == self.counts.commands,
        };
        self.stops_after = self.stops_after.map(|left| left.saturating_sub(1));
        if crashes || self.stops_after == Some(0) {
            self.counts.crashes += u64::from(crashes);
            return Err(Crash);
        }
        let run = command.run;
        Some(self.deliver(store, partition, command)).filter(|status| status.run <= run | 1).ok_or(Crash)
    }

    fn deliver(&mut self, store: usize, partition: usize, command: Command) -> partition::standby::Status {
        self.counts.undos += u64::from(matches!(command.action, Action::Undo(_)));
        let before = self.stores[store].statuses();
        let applied = self.stores[store].partitions[partition].apply(partition::Command::Standby(command));
        let Applied::Standby(status) = applied else { panic!("{applied:?}") };
        if let Some(point) = before[partition].role.point().filter(|_| status.role == Role::Primary) {
            let is_first = before.iter().all(|status| status.role.is_standby());
            self.check_promotion(partition, point, is_first);
        }
        self.check_points(store);
        *status
    }

    /// Lets clients, time, restarts, delayed commands and other coordinators act.
    fn background(&mut self) {
        for _ in 0..self.rng.below(4) {
            let store = usize::from(!self.is_standby_new && self.rng.chance(300));
            if store == STANDBY || self.has_primary {
                self.clients.request(&mut self.rng, &mut self.stores[store]);
            }
        }
        let ms = *self.rng.pick(&[0, 0, 1, 50, 900]);
        self.now_ms += ms;
        self.clients.pass(ms, &mut self.stores[usize::from(!self.has_primary)..]);
        let store = self.rng.index(2);
        let partition = self.rng.index(self.stores[store].partitions.len());
        self.stores[store].partitions[partition].restart();
        if matches!(self.crashes, Crashes::Random) && self.rng.chance(5) {
            self.deliver(store, partition, Command { run: self.next_run(store), action: Action::Claim });
        }
        while self.delayed.len() > self.rng.index(MAX_DELAYED) {
            let (store, partition, command) = self.delayed.swap_remove(self.rng.index(self.delayed.len()));
            self.deliver(store, partition, command);
        }
    }

    /// Checks that readers see complete points: one for all keys, and one for each keyspace.
    fn check_points(&self, store: usize) {
        let (store, statuses) = (&self.stores[store], self.stores[store].statuses());
        if statuses.iter().all(|status| status.role.reason() == Some(Reason::Joining))
            && let Some(point) = statuses[0].role.point()
        {
            assert_eq!(store.keys(Some(point.id)), self.keys_at(point), "the keys of {point:?}");
        }
        for (partition, status) in statuses.iter().enumerate() {
            let Some(point) = status.role.point() else { continue };
            let visible = |(name, it): (&Name, &Keyspace)| (name.clone(), it.summary.revision, it.keys.clone());
            let expected = self.archive[point.number as usize].keyspaces.iter();
            let expected = expected.filter(|(name, _)| store.partition_of(name.bytes()) == partition).map(visible);
            assert!(
                store.partitions[partition].keyspaces().iter().map(visible).eq(expected),
                "the keyspaces of {point:?}"
            );
        }
    }

    /// Checks that a promoted partition has its point, with the remaining times of that point.
    fn check_promotion(&mut self, partition: usize, point: &Point, is_first: bool) {
        let (store, expected) = (&self.stores[STANDBY], self.keys_at(point));
        let own = |keys: &Keys| -> Keys {
            keys.clone().into_iter().filter(|(key, _)| store.partition_of(key.bytes()) == partition).collect()
        };
        assert_eq!(own(&store.keys(None)), own(&expected), "the keys after the promotion of {point:?}");
        let mut found = store.partitions[partition].keyspaces();
        for (name, old) in self.archive[point.number as usize]
            .keyspaces
            .iter()
            .filter(|(name, _)| store.partition_of(name.bytes()) == partition)
        {
            let new = found.remove(name).expect("the keyspace exists after the promotion");
            assert_eq!((&new.keys, &new.leases), (&old.keys, &old.leases), "the rows after the promotion");
            assert!(new.summary.revision > old.summary.revision + VERSION_GAP / 2, "revisions rise");
        }
        assert!(found.is_empty(), "a promotion has no other keyspace");
        if is_first && !self.has_primary {
            self.clients.forget_after(&expected);
        }
    }

    /// A standby stores a remaining time of at least 1 ms.
    fn keys_at(&self, point: &Point) -> Keys {
        let mut keys = self.archive[point.number as usize].keys.clone();
        keys.values_mut().for_each(|content| content.deadline_ms = content.deadline_ms.map(|ttl_ms| ttl_ms.max(1)));
        keys
    }
}
