//! The random parameters of a run: store size, workload and fault rates.
//!
//! Each run omits some kinds of faults, because a frequent fault can mask the effects of others.

use std::ops::RangeInclusive;
use std::time::Duration;

use annulus_core::flow::{Budgets, Limits};
use annulus_core::lane::LogBudget;

use crate::locks::Plan;
use crate::profile::Profile;
use crate::rng::Rng;
use crate::{keyspaces, slow, txns, watches};

/// A kind of fault that is drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Crash,
    /// A member crashes after a random number of disk operations.
    CrashInDiskOperation,
    CrashOfAll,
    /// The member with the fewest leaderships and replicas crashes, so the requests that it has forwarded continue.
    CrashForwarder,
    Pause,
    /// A member's machine is suspended.
    Suspend,
    /// Some members are cut off from the others.
    Cut,
    /// Two members are cut off from each other.
    CutPair,
    /// One member is not reached by some of the others.
    CutOneWay,
    /// Two members are cut off from each other, and later all others restart.
    Bounce,
    /// Messages are lost, late, doubled or out of order.
    MessageFaults,
    SlowDisk,
    /// A member is slow for some seconds, in one of the ways of [`slow::fault::Slowness`].
    SlowMember,
    /// See [`slow::episode`].
    Episode,
    DiskFull,
    /// A disk fails to persist writes that it has accepted.
    FailedSync,
    /// A clock changes its rate.
    ClockRate,
    CrashMapLeader,
    /// The member that leads a group whose configuration is changing dies or is cut off.
    HitMovingLeader,
    LoseVolume,
    /// A disk damages a redb file.
    DamageState,
    /// A member stops cleanly, and its disk damages the end of a WAL.
    DamageWal,
    /// One replica gets a record that no entry has written.
    ChangeRecord,
}

/// Relative weights of client operations.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mix {
    /// Linearizable reads.
    pub read: u32,
    pub quorum: u32,
    pub stale: u32,
    /// Scans of one partition.
    pub scan: u32,
    /// Unconditional puts.
    pub put: u32,
    /// Puts that expire.
    pub put_ttl: u32,
    /// Puts that require the last seen version.
    pub put_version: u32,
    /// Puts that require the key to be absent.
    pub put_absent: u32,
    /// Puts that require the key to exist.
    pub put_exists: u32,
    pub delete: u32,
    /// Deletes that require the last seen version.
    pub delete_version: u32,
}

/// Relative weights of operator commands.
#[derive(Debug, Clone, Copy)]
pub struct Commands {
    pub join: u32,
    pub leave: u32,
    /// Add one member and remove another.
    pub exchange: u32,
    pub drain: u32,
    pub undrain: u32,
    /// Remove a member that may or may not be empty.
    pub remove: u32,
    /// Change a weight, zone or address.
    pub alter: u32,
    /// Restore the previous member list, which cancels moves in progress.
    pub back: u32,
    /// Change the replication factor.
    pub resize: u32,
}

/// All parameters of a run.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Number of initial members.
    pub members: usize,
    /// If set, members start only on request and without a map.
    pub needs_bootstrap: bool,
    /// Number of additional members that can join.
    pub spares: usize,
    /// Maximum number of replacements for members with lost volumes.
    pub replacements: usize,
    /// Number of zones, or 0 for none.
    pub zones: usize,
    /// Time between two commands of an operator. With `None`, there are no operators.
    pub command_gap_us: Option<RangeInclusive<u64>>,
    pub commands: Commands,
    /// Copies of each partition.
    pub replication: usize,
    pub partitions: u32,
    /// Processes per 1000 that start with a release that supports only format level 0.
    pub older_releases: u32,
    /// Lanes of each member.
    pub lanes: u32,
    /// Keys that clients use.
    pub keys: usize,
    pub clients: usize,
    /// Delay between two operations of a client.
    pub think_us: RangeInclusive<u64>,
    /// If set, the requests of all clients are collected for this time, and reach one member together.
    pub batch_us: Option<u64>,
    pub mix: Mix,
    /// Probability that a request may be forwarded, per mille.
    pub forward: u32,
    /// Probability that a write has an idempotency key, per mille.
    pub idempotent: u32,
    pub value_bytes: RangeInclusive<u64>,
    /// Duration of the faulty phase.
    pub faulty_us: u64,
    /// Kinds of faults by weight.
    pub faults: Vec<(u32, Kind)>,
    /// Probability that all members crash after an election, per mille.
    pub crash_after_election: u32,
    /// Probability that a fault hits the leader when a move starts, per mille.
    pub hit_after_move: u32,
    /// Probability that a leader is silenced at the end of a joint configuration, per mille.
    pub silence_in_joint: u32,
    /// Time between two faults, in microseconds.
    pub fault_gap_us: RangeInclusive<u64>,
    /// Downtime after a crash.
    pub down_us: RangeInclusive<u64>,
    /// Duration of a pause.
    pub pause_us: RangeInclusive<u64>,
    /// Maximum skew between event sources after a pause.
    pub lag_us: u64,
    /// Duration of a network cut.
    pub cut_us: RangeInclusive<u64>,
    /// See [`annulus_core::replica::Settings`].
    pub election_timeout: Duration,
    /// Amount of log kept for lagging followers.
    pub log_budget: LogBudget,
    /// Minimum and maximum network latency.
    pub latency_us: (u64, u64),
    /// Duration of a WAL sync.
    pub sync_us: RangeInclusive<u64>,
    /// Duration of a read. With `None`, the kernel's cache has all pages.
    pub read_us: Option<RangeInclusive<u64>>,
    /// Size of the cache of a lane.
    pub cache_bytes: usize,
    /// Duration of a checkpoint.
    pub checkpoint_us: RangeInclusive<u64>,
    /// Time to persist a map.
    pub map_write_us: RangeInclusive<u64>,
    /// Rounds between consistency checks of a lane's records. 0 disables the checks.
    pub check_every: u64,
    pub limits: Limits,
    /// See [`Budgets::proposed`].
    pub proposed_bytes: usize,
    pub locks: Plan,
    pub txns: txns::Plan,
    pub watches: watches::Plan,
    pub keyspaces: keyspaces::Plan,
    pub moment_clients: usize,
    /// Time between two checks of a partition. Only runs with checks have damage.
    pub check_interval: Option<Duration>,
}

const MILLI: u64 = 1000;
const SECOND: u64 = 1_000_000;

impl Scenario {
    /// Draws a scenario for a profile.
    pub fn draw(rng: &mut Rng, profile: Profile) -> Self {
        let members = rng.weighted(&[(8, 3), (1, 1), (2, 5)]).expect("weights");
        let replication = if members == 5 && rng.chance(500) { 5 } else { members.min(3) };
        let partitions = *rng.pick(&[1, 2, 4]);
        let overlay = *rng.pick(&[4 << 10, 16 << 10, 64 << 10]);
        let mut scenario = Self {
            members,
            needs_bootstrap: false,
            spares: 0,
            replacements: 0,
            zones: 0,
            command_gap_us: None,
            commands: Commands::EVEN,
            replication,
            partitions,
            older_releases: *rng.pick(&[0, 0, 0, 300]),
            lanes: *rng.pick(&[1, 1, 2]),
            keys: *rng.pick(&[4, 8, 12]),
            clients: *rng.pick(&[3, 5, 8]),
            think_us: MILLI..=*rng.pick(&[10, 40, 150]) * MILLI,
            batch_us: None,
            mix: Mix::draw(rng),
            forward: *rng.pick(&[0, 700, 1000]),
            idempotent: *rng.pick(&[0, 100, 300]),
            value_bytes: 0..=*rng.pick(&[32, 256, 6000]),
            faulty_us: rng.within(10 * SECOND..=40 * SECOND),
            faults: Kind::draw(rng),
            crash_after_election: *rng.pick(&[0, 0, 0, 50]),
            hit_after_move: *rng.pick(&[0, 0, 100, 500]),
            silence_in_joint: 0,
            fault_gap_us: 50 * MILLI..=*rng.pick(&[500, 1500, 5000]) * MILLI,
            down_us: 20 * MILLI..=*rng.pick(&[200, 2000, 5000]) * MILLI,
            pause_us: 50 * MILLI..=*rng.pick(&[500, 2000]) * MILLI,
            lag_us: 5 * MILLI,
            cut_us: 100 * MILLI..=*rng.pick(&[1000, 4000]) * MILLI,
            election_timeout: Duration::from_millis(500),
            log_budget: LogBudget::default(),
            latency_us: *rng.pick(&[(50, 300), (200, 2000), (1000, 20_000)]),
            sync_us: *rng.pick(&[200, 1000])..=*rng.pick(&[1000, 10_000]),
            checkpoint_us: 2 * MILLI..=*rng.pick(&[20, 200, 1000]) * MILLI,
            map_write_us: 500..=*rng.pick(&[20, 20, 500]) * MILLI,
            read_us: None,
            cache_bytes: 256 << 10,
            check_every: 1,
            limits: Limits::new(overlay, Duration::from_millis(*rng.pick(&[300, 1000, 5000]))),
            proposed_bytes: 0,
            locks: Plan::NONE,
            txns: txns::Plan::NONE,
            watches: watches::Plan::NONE,
            keyspaces: keyspaces::Plan::NONE,
            moment_clients: 0,
            check_interval: None,
        };
        scenario.draw_ring(rng);
        scenario.draw_log(rng);
        scenario.apply_profile(profile, rng);
        scenario.locks = Plan::draw(rng, profile);
        scenario.txns = txns::Plan::draw(rng, profile);
        scenario.draw_watches(profile, rng);
        scenario.draw_damage(profile, rng);
        // A few small writes fill the smallest budget. With the largest, inputs wait only for checkpoints.
        scenario.proposed_bytes = scenario.proposed_bytes.max(*rng.pick(&[1 << 10, 8 << 10, 1 << 20, 1 << 20]));
        scenario.draw_reads(profile, rng);
        // As in the default settings of a member.
        scenario.limits.overlay_age_under_load = 4 * scenario.limits.overlay_age;
        scenario
    }

    fn draw_reads(&mut self, profile: Profile, rng: &mut Rng) {
        if rng.chance(if profile == Profile::General { 500 } else { 250 }) {
            self.read_us = Some(50..=*rng.pick(&[200, 2000, 10_000]));
            self.cache_bytes = *rng.pick(&[0, 4 << 10, 16 << 10]);
        }
    }

    /// Draws a scenario for a store that the real operator manages, with up to `slots` members. Faults are rare enough
    /// for the operator to make progress.
    pub fn operated(rng: &mut Rng, partitions: u32, slots: usize) -> Self {
        let mut scenario = Self::draw(rng, Profile::General);
        scenario.faults.retain(|(_, kind)| !matches!(kind, Kind::DamageState | Kind::DamageWal | Kind::ChangeRecord));
        scenario.faults.extend([(2, Kind::CrashMapLeader), (3, Kind::HitMovingLeader)]);
        Self {
            check_interval: None,
            needs_bootstrap: true,
            members: 3,
            spares: 0,
            replacements: slots - 3,
            zones: 0,
            older_releases: 0,
            command_gap_us: None,
            replication: 3,
            partitions,
            faulty_us: u64::MAX,
            fault_gap_us: 500 * MILLI..=*rng.pick(&[3, 10]) * SECOND,
            map_write_us: 500..=20 * MILLI,
            latency_us: (50, *rng.pick(&[500, 5000])),
            think_us: 10 * MILLI..=*rng.pick(&[50, 300]) * MILLI,
            crash_after_election: 0,
            check_every: 8,
            locks: Plan::NONE,
            txns: txns::Plan::NONE,
            watches: watches::Plan::NONE,
            ..scenario
        }
    }

    /// Returns a scenario with realistic settings and no faults.
    pub fn quiet(members: usize) -> Self {
        Self {
            members,
            needs_bootstrap: false,
            spares: 0,
            replacements: 0,
            zones: 0,
            command_gap_us: None,
            commands: Commands::NONE,
            replication: members.min(3),
            partitions: 128,
            older_releases: 0,
            lanes: 1,
            keys: 0,
            clients: 0,
            think_us: 0..=0,
            batch_us: None,
            mix: Mix::default(),
            forward: 0,
            idempotent: 0,
            value_bytes: 0..=0,
            faulty_us: 0,
            faults: Vec::new(),
            crash_after_election: 0,
            hit_after_move: 0,
            silence_in_joint: 0,
            fault_gap_us: 0..=0,
            down_us: 0..=0,
            pause_us: 0..=0,
            lag_us: 0,
            cut_us: 0..=0,
            read_us: None,
            cache_bytes: 256 << 10,
            election_timeout: Duration::from_millis(1000),
            log_budget: LogBudget::default(),
            latency_us: (30, 60),
            sync_us: 150..=250,
            checkpoint_us: 50 * MILLI..=100 * MILLI,
            map_write_us: 500..=MILLI,
            check_every: 0,
            limits: Limits::new(64 << 20, Duration::from_secs(60)),
            proposed_bytes: 32 << 20,
            locks: Plan::NONE,
            txns: txns::Plan::NONE,
            watches: watches::Plan::NONE,
            keyspaces: keyspaces::Plan::NONE,
            moment_clients: 0,
            check_interval: None,
        }
    }

    /// In many runs logs keep little or nothing, so that followers that lag need snapshots.
    fn draw_log(&mut self, rng: &mut Rng) {
        let default = LogBudget::default();
        let everyone_bytes = *rng.pick(&[default.everyone_bytes, 16 << 10, 0]);
        let needed_bytes = *rng.pick(&[default.needed_bytes, 4 << 10, 0]);
        self.log_budget = LogBudget { everyone_bytes, needed_bytes };
    }

    /// Half of the runs never change the ring, so their failures cannot be caused by moves.
    fn draw_ring(&mut self, rng: &mut Rng) {
        if rng.chance(500) {
            return;
        }
        self.spares = *rng.pick(&[1, 2, 3]);
        self.replacements = if self.replication >= 3 { 3 } else { 0 };
        self.zones = *rng.pick(&[0, 0, 2, 3]);
        self.command_gap_us = Some(50 * MILLI..=*rng.pick(&[500, 2000, 5000]) * MILLI);
        self.faults.extend([(2, Kind::CrashMapLeader), (3, Kind::HitMovingLeader), (1, Kind::LoseVolume)]);
    }

    /// A third of the general runs have watches, because watches change the timing of followers.
    fn draw_watches(&mut self, profile: Profile, rng: &mut Rng) {
        if matches!(profile, Profile::Watches | Profile::Batches)
            || profile == Profile::SlowMembers && rng.chance(300)
            || profile == Profile::General && self.faulty_us.is_multiple_of(3)
        {
            self.watches = watches::Plan::draw(rng);
        }
    }

    /// Half of the general runs with replacements have damage. They keep three copies, and lose no other volume.
    fn draw_damage(&mut self, profile: Profile, rng: &mut Rng) {
        if matches!(profile, Profile::Damage | Profile::DamagedKeyspaces) {
            (self.spares, self.replacements, self.older_releases) = (1, 5, 0);
            self.command_gap_us = Some(200 * MILLI..=1500 * MILLI);
            self.fault_gap_us = 50 * MILLI..=1000 * MILLI;
            self.limits.overlay_age = Duration::from_millis(300);
        } else if profile != Profile::General || self.replacements == 0 || self.faulty_us % 4 < 2 {
            return;
        }
        self.check_interval = Some(Duration::from_millis(*rng.pick(&[300, 1000, 3000])));
        self.commands.resize = 0;
        self.faults.retain(|(_, kind)| *kind != Kind::LoseVolume);
        self.faults.extend([(24, Kind::DamageState), (1, Kind::DamageWal), (6, Kind::ChangeRecord)]);
    }

    /// Returns the memory budgets of each lane.
    pub fn budgets(&self) -> Budgets {
        let budgets = Budgets::new(self.proposed_bytes, 4 * self.proposed_bytes, self.log_budget);
        // A value counts until it is dropped, and the checks keep the values that clients have read.
        Budgets { read_values: 1 << 30, ..budgets }
    }

    /// Returns the maximum number of members in the run.
    pub fn slots(&self) -> usize {
        self.members + self.spares + self.replacements
    }

    /// Sets what the targeted profiles start from: three members on a fast network, without operators.
    fn use_plain_store(&mut self) {
        self.members = 3;
        self.replication = 3;
        self.older_releases = 0;
        self.latency_us = (50, 500);
        self.map_write_us = 500..=20 * MILLI;
        self.forward = 0;
        self.check_every = 8;
        self.crash_after_election = 0;
        self.faulty_us = 20 * SECOND;
        (self.spares, self.replacements, self.zones, self.command_gap_us) = (0, 0, 0, None);
    }

    fn apply_profile(&mut self, profile: Profile, rng: &mut Rng) {
        if profile != Profile::General {
            self.use_plain_store();
        }
        match profile {
            Profile::General => {}
            Profile::Crashes => {
                self.faults = vec![(3, Kind::Crash), (1, Kind::CrashOfAll), (2, Kind::CutPair), (1, Kind::Cut)];
                self.fault_gap_us = 20 * MILLI..=400 * MILLI;
                self.down_us = MILLI..=300 * MILLI;
                self.sync_us = 2 * MILLI..=20 * MILLI;
                self.think_us = MILLI..=20 * MILLI;
            }
            Profile::Leases => {
                self.faults = vec![(6, Kind::Pause), (2, Kind::CutOneWay), (1, Kind::MessageFaults), (1, Kind::Cut)];
                self.faults.push((3, Kind::Suspend));
                self.fault_gap_us = 200 * MILLI..=1500 * MILLI;
                self.faulty_us = 60 * SECOND;
                // Long enough for a new leader to be elected and acknowledge a write.
                self.pause_us = 900 * MILLI..=1800 * MILLI;
                self.lag_us = 50 * MILLI;
                // With this latency, many pauses start while a heartbeat is in flight.
                self.latency_us = (MILLI, 20 * MILLI);
                self.think_us = MILLI..=20 * MILLI;
                self.clients = 8;
                self.keys = 4;
            }
            Profile::Bounces => {
                self.faults = vec![(1, Kind::Bounce)];
                self.faulty_us = 60 * SECOND;
                self.fault_gap_us = 1600 * MILLI..=2200 * MILLI;
                self.down_us = MILLI..=20 * MILLI;
                self.think_us = MILLI..=10 * MILLI;
                self.partitions = 4;
                self.clients = 8;
                self.keys = 12;
                // Few writes, because an isolated replica that falls behind cannot be elected.
                self.mix = Mix { read: 300, put: 2, ..Mix::default() };
            }
            Profile::Answers => {
                // Members without a replica forward all requests as soon as they start.
                self.members = 5;
                self.forward = 1000;
                self.faults =
                    vec![(40, Kind::CrashForwarder), (2, Kind::Crash), (1, Kind::SlowDisk), (1, Kind::CutPair)];
                self.fault_gap_us = 50 * MILLI..=250 * MILLI;
                self.down_us = MILLI..=20 * MILLI;
                self.sync_us = 50 * MILLI..=150 * MILLI;
                self.think_us = 0..=MILLI;
                self.clients = 8;
                self.idempotent = 0;
            }
            Profile::Elections | Profile::SlowDisks | Profile::Checkpoints => self.tune_disks(profile),
            Profile::Locks => self.tune_locks(rng),
            Profile::Watches => self.tune_watches(rng),
            Profile::Batches => self.tune_batches(rng),
            Profile::Moments | Profile::Damage => self.tune_moments(rng),
            Profile::Keyspaces | Profile::DamagedKeyspaces | Profile::Restores => self.tune_keyspaces(profile, rng),
            Profile::Recoveries => self.tune_recoveries(rng),
            Profile::Transactions => self.tune_transactions(rng),
            Profile::Listings => self.tune_listings(rng),
            Profile::SlowMembers => self.tune_slow_members(rng),
            _ => self.tune_rings(profile),
        }
    }

    /// Enables all faults, with gaps long enough for leases and waits of several seconds.
    fn tune_locks(&mut self, rng: &mut Rng) {
        self.faulty_us = 40 * SECOND;
        self.clients = 2;
        self.keys = 4;
        self.partitions = 2;
        self.forward = *rng.pick(&[0, 1000]);
        self.idempotent = 0;
        self.faults = Kind::draw(rng);
        self.faults.extend([(4, Kind::Crash), (1, Kind::CrashOfAll), (2, Kind::Pause)]);
        self.fault_gap_us = 200 * MILLI..=2500 * MILLI;
        self.down_us = MILLI..=800 * MILLI;
        self.pause_us = 50 * MILLI..=1800 * MILLI;
        if rng.chance(500) {
            self.spares = 1;
            self.command_gap_us = Some(500 * MILLI..=3000 * MILLI);
            self.faults.extend([(1, Kind::CrashMapLeader), (2, Kind::HitMovingLeader)]);
        }
    }

    /// Enables all faults, often enough to interrupt coordinators.
    fn tune_transactions(&mut self, rng: &mut Rng) {
        self.faulty_us = 25 * SECOND;
        self.members = *rng.pick(&[3, 5]);
        self.clients = 2;
        self.keys = 4;
        self.partitions = 4;
        self.limits.overlay_bytes = self.limits.overlay_bytes.max(16 << 10);
        self.forward = *rng.pick(&[0, 1000]);
        self.idempotent = 100;
        self.latency_us = *rng.pick(&[(50, 500), (1000, 10_000)]);
        self.faults = Kind::draw(rng);
        self.faults.extend([(6, Kind::Crash), (1, Kind::CrashOfAll), (2, Kind::Pause), (2, Kind::CutPair)]);
        self.fault_gap_us = 100 * MILLI..=1500 * MILLI;
        self.down_us = MILLI..=800 * MILLI;
        self.pause_us = 50 * MILLI..=1800 * MILLI;
        if rng.chance(500) {
            self.spares = 1;
            self.command_gap_us = Some(500 * MILLI..=3000 * MILLI);
            self.faults.extend([(1, Kind::CrashMapLeader), (2, Kind::HitMovingLeader)]);
        }
    }

    /// Enables all faults. With five members, some read partitions from others.
    fn tune_watches(&mut self, rng: &mut Rng) {
        self.tune_transactions(rng);
        self.faulty_us = 15 * SECOND;
        self.clients = 4;
        self.keys = 12;
        self.partitions = *rng.pick(&[1, 2, 4]);
        self.think_us = MILLI..=30 * MILLI;
        self.mix.delete += 15;
        self.faults.push((3, Kind::SlowDisk));
    }

    fn tune_batches(&mut self, rng: &mut Rng) {
        self.tune_watches(rng);
        (self.clients, self.idempotent, self.older_releases) = (8, 500, 0);
        self.batch_us = Some(40 * MILLI);
    }

    /// Enables all faults, with gaps in which all partitions have a leader.
    fn tune_moments(&mut self, rng: &mut Rng) {
        self.tune_transactions(rng);
        self.moment_clients = *rng.pick(&[1, 2]);
        self.faulty_us = 15 * SECOND;
        self.fault_gap_us = 300 * MILLI..=3000 * MILLI;
        self.clients = 4;
        self.keys = 8;
        self.partitions = *rng.pick(&[2, 4, 4]);
        self.think_us = MILLI..=30 * MILLI;
        self.older_releases = *rng.pick(&[0, 0, 0, 200]);
        // Each moment multiplies the size of a write. With a small overlay, the lanes would reject most writes.
        self.value_bytes = 0..=64;
        self.limits.overlay_bytes = 64 << 10;
    }

    /// Enables all faults. Pauses are long enough for an election.
    fn tune_keyspaces(&mut self, profile: Profile, rng: &mut Rng) {
        self.tune_moments(rng);
        self.keyspaces = keyspaces::Plan::draw(rng, profile);
        // With the smaller overlay, large deletes often wait for a checkpoint.
        self.limits.overlay_bytes = *rng.pick(&[24 << 10, 64 << 10]);
        self.moment_clients = usize::from(profile == Profile::DamagedKeyspaces);
        (self.clients, self.keys, self.think_us) = (1, 4, MILLI..=200 * MILLI);
        self.partitions = *rng.pick(&[1, 2]);
        self.forward = *rng.pick(&[500, 1000]);
        self.check_every = 32;
        self.fault_gap_us = 100 * MILLI..=*rng.pick(&[1000, 2500]) * MILLI;
        (self.pause_us, self.lag_us) = (500 * MILLI..=1800 * MILLI, 50 * MILLI);
        self.faults.extend([(4, Kind::Pause), (2, Kind::Suspend), (2, Kind::ClockRate), (2, Kind::SlowDisk)]);
        if self.spares > 0 {
            self.replacements = 2;
            self.faults.push((1, Kind::LoseVolume));
        }
    }

    /// Enables all faults, with gaps in which all partitions have a leader. Listings compare the times of different clocks.
    fn tune_listings(&mut self, rng: &mut Rng) {
        self.tune_moments(rng);
        (self.moment_clients, self.clients, self.older_releases) = (0, 1, 0);
        // Listings cause many rounds that change no record.
        (self.check_every, self.faulty_us) = (256, 10 * SECOND);
        self.faults.push((6, Kind::ClockRate));
    }

    /// Only recoveries change the members. Five members are enough for two of them.
    fn tune_recoveries(&mut self, rng: &mut Rng) {
        self.tune_keyspaces(Profile::Recoveries, rng);
        self.keyspaces.recoveries = self.members / 2;
        (self.clients, self.older_releases) = (0, 0);
        (self.spares, self.replacements, self.command_gap_us) = (0, 0, None);
        self.fault_gap_us = 100 * MILLI..=3000 * MILLI;
    }

    /// Only the faults of the episode delay requests. No checkpoint is due before its end.
    fn tune_slow_members(&mut self, rng: &mut Rng) {
        (self.members, self.replication, self.zones) =
            *rng.pick(&[(3, 3, 0), (3, 3, 3), (5, 3, 0), (5, 3, 3), (5, 5, 0)]);
        (self.faults, self.faulty_us) = (vec![(1, Kind::Episode)], slow::episode::ENDS_US);
        self.fault_gap_us = 100 * MILLI..=500 * MILLI;
        (self.partitions, self.keys, self.clients, self.forward) = (4, 12, 8, 1000);
        (self.think_us, self.value_bytes) = (MILLI..=*rng.pick(&[60, 300]) * MILLI, 0..=32);
        self.sync_us = 200..=3 * MILLI;
        self.limits = Limits::new(4 << 20, Duration::from_secs(35));
        (self.proposed_bytes, self.log_budget, self.check_every) = (1 << 20, LogBudget::default(), 256);
    }

    fn tune_rings(&mut self, profile: Profile) {
        self.faulty_us = 30 * SECOND;
        self.fault_gap_us = 50 * MILLI..=1000 * MILLI;
        self.down_us = MILLI..=1000 * MILLI;
        self.think_us = MILLI..=20 * MILLI;
        self.sync_us = 200..=2 * MILLI;
        self.limits = Limits::new(16 << 10, Duration::from_millis(300));
        self.command_gap_us = Some(50 * MILLI..=800 * MILLI);
        let usual =
            [(3, Kind::Crash), (2, Kind::Cut), (2, Kind::CutOneWay), (2, Kind::Pause), (3, Kind::HitMovingLeader)];
        self.faults = usual.to_vec();
        match profile {
            Profile::Rings => {
                self.spares = 3;
                self.faults.extend([(2, Kind::MessageFaults), (1, Kind::CrashMapLeader), (1, Kind::CrashOfAll)]);
            }
            Profile::Turns => {
                self.spares = 1;
                self.partitions = 1;
                self.keys = 4;
                self.commands = Commands { exchange: 10, drain: 3, undrain: 5, back: 4, ..Commands::NONE };
                self.command_gap_us = Some(300 * MILLI..=1500 * MILLI);
                self.faults.extend([(6, Kind::CutPair), (2, Kind::MessageFaults), (4, Kind::SlowDisk)]);
            }
            Profile::LateMaps => {
                self.spares = 1;
                self.partitions = 1;
                self.keys = 4;
                self.map_write_us = MILLI..=3000 * MILLI;
                self.faulty_us = 60 * SECOND;
                // Often revert a change before all members have adopted it.
                self.commands = Commands { join: 4, exchange: 6, drain: 6, undrain: 8, back: 6, ..Commands::NONE };
                self.command_gap_us = Some(200 * MILLI..=1500 * MILLI);
                self.fault_gap_us = 50 * MILLI..=600 * MILLI;
                self.faults.push((6, Kind::HitMovingLeader));
            }
            Profile::Moves => {
                self.spares = 2;
                self.partitions = 1;
                self.keys = 4;
                self.clients = 8;
                self.think_us = MILLI..=5 * MILLI;
                self.latency_us = (MILLI, 15 * MILLI);
                self.faults = vec![(1, Kind::Crash)];
                self.fault_gap_us = 2000 * MILLI..=6000 * MILLI;
                self.cut_us = 600 * MILLI..=2000 * MILLI;
                self.command_gap_us = Some(500 * MILLI..=2000 * MILLI);
                self.hit_after_move = 600;
                self.mix.read = 60;
            }
            Profile::Releases => {
                self.spares = 2;
                self.older_releases = 500;
                self.command_gap_us = Some(500 * MILLI..=4000 * MILLI);
                self.faults.push((4, Kind::CrashMapLeader));
            }
            Profile::Operators => {
                self.spares = 2;
                self.faults.extend([(8, Kind::CrashMapLeader), (2, Kind::CrashOfAll)]);
                self.command_gap_us = Some(50 * MILLI..=400 * MILLI);
            }
            _ => {
                self.spares = 1;
                self.replacements = 5;
                self.silence_in_joint = 300;
                self.command_gap_us = Some(100 * MILLI..=1000 * MILLI);
                self.faults.extend([(6, Kind::LoseVolume), (1, Kind::CrashOfAll)]);
            }
        }
    }

    fn tune_disks(&mut self, profile: Profile) {
        match profile {
            Profile::Elections => {
                self.faulty_us = 60 * SECOND;
                self.faults = vec![(1, Kind::CrashOfAll), (1, Kind::CutPair), (1, Kind::SlowDisk)];
                self.fault_gap_us = 1000 * MILLI..=3000 * MILLI;
                self.crash_after_election = 800;
                self.down_us = MILLI..=30 * MILLI;
                self.sync_us = MILLI..=20 * MILLI;
                self.think_us = MILLI..=5 * MILLI;
                self.clients = 8;
                self.keys = 4;
                self.mix.put = 100;
            }
            Profile::SlowDisks => {
                self.faulty_us = 60 * SECOND;
                self.faults = vec![(3, Kind::SlowDisk), (2, Kind::Crash), (2, Kind::Cut), (1, Kind::Pause)];
                self.fault_gap_us = 50 * MILLI..=800 * MILLI;
                self.down_us = 1000 * MILLI..=2000 * MILLI;
                self.sync_us = MILLI..=5 * MILLI;
                self.think_us = MILLI..=10 * MILLI;
                self.clients = 8;
                self.keys = 4;
            }
            Profile::Checkpoints => {
                self.faults = vec![(3, Kind::Crash), (1, Kind::CrashInDiskOperation), (2, Kind::CrashOfAll)];
                self.fault_gap_us = 50 * MILLI..=800 * MILLI;
                self.down_us = MILLI..=200 * MILLI;
                self.checkpoint_us = 100 * MILLI..=600 * MILLI;
                self.limits = Limits::new(64 << 10, Duration::from_millis(100));
                self.think_us = MILLI..=20 * MILLI;
            }
            _ => {}
        }
    }

    /// Lets checkpoints write at least 50 KB per second, and reads take at most 2 ms. A slower disk is a fault: with a tiny overlay or
    /// without a cache, a follower would need longer for its backlog than the limits for progress allow.
    pub(crate) fn end_slow_disks(&mut self) {
        const US_PER_BYTE: u64 = 20;
        let longest = self.limits.overlay_bytes as u64 * US_PER_BYTE;
        self.checkpoint_us = longest.min(*self.checkpoint_us.start())..=longest.min(*self.checkpoint_us.end());
        self.read_us = self.read_us.take().map(|time| *time.start()..=(2 * MILLI).min(*time.end()));
    }
}

impl Commands {
    const NONE: Self =
        Self { join: 0, leave: 0, exchange: 0, drain: 0, undrain: 0, remove: 0, alter: 0, back: 0, resize: 0 };
    const EVEN: Self =
        Self { join: 4, leave: 4, exchange: 4, drain: 3, undrain: 4, remove: 1, alter: 2, back: 4, resize: 3 };
}

impl Mix {
    fn draw(rng: &mut Rng) -> Self {
        let mut weight = |most: u64| u32::try_from(rng.within(0..=most)).expect("in range");
        Self {
            read: 20 + weight(20),
            quorum: weight(10),
            stale: weight(8),
            scan: weight(4),
            put: 10 + weight(20),
            put_ttl: weight(6),
            put_version: weight(15),
            put_absent: weight(6),
            put_exists: weight(4),
            delete: weight(8),
            delete_version: weight(4),
        }
    }
}

impl Kind {
    fn draw(rng: &mut Rng) -> Vec<(u32, Self)> {
        let all = [
            (4, Self::Crash),
            (3, Self::CrashInDiskOperation),
            (1, Self::CrashOfAll),
            (3, Self::Pause),
            (2, Self::Suspend),
            (3, Self::Cut),
            (2, Self::CutPair),
            (3, Self::CutOneWay),
            (1, Self::Bounce),
            (4, Self::MessageFaults),
            (2, Self::SlowDisk),
            (1, Self::DiskFull),
            (1, Self::FailedSync),
            (2, Self::ClockRate),
            (1, Self::SlowMember),
        ];
        all.into_iter().filter(|_| rng.chance(650)).collect()
    }
}
