//! The state machine that a runtime drives with its samples and with the vitals of other members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::MemberId;

use crate::health::diagnosis::Diagnosis;
use crate::health::evidence::{Evidence, SLOW_READ};
use crate::health::meter::{Meter, Sample};
use crate::health::peers::{Path, Paths, Peers, Relay};
use crate::health::ranking::{Rank, Ranking};
use crate::health::vitals::{Cause, Fault, HEALTH_LEVEL, Vitals};
use crate::map::Map;
use crate::time::Instant;

/// Time between two vitals without news.
const SEND_INTERVAL: Duration = Duration::from_millis(500);

/// One member's knowledge of the health of its store.
#[derive(Debug)]
pub struct Monitor {
    member: MemberId,
    meter: Meter,
    diagnosis: Diagnosis,
    peers: Peers,
    vitals: Vitals,
    send_at: Instant,
    ranking: Arc<Ranking>,
    paths: Paths,
}

/// The effects of a sample. The runtime also passes [`Monitor::ranking`] to its lanes, and [`Monitor::paths`] to its links.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Update {
    /// The receivers of [`Monitor::vitals`].
    pub sends: Vec<(MemberId, Path)>,
    /// The members, possibly including this one, whose open requests end as if their link was lost.
    pub lost: Vec<MemberId>,
}

impl Monitor {
    /// Creates the monitor of a healthy member.
    pub fn new(member: MemberId) -> Self {
        Self {
            member,
            meter: Meter::default(),
            diagnosis: Diagnosis::default(),
            peers: Peers::default(),
            vitals: Vitals::default(),
            send_at: Instant::default(),
            ranking: Arc::default(),
            paths: Paths::new(),
        }
    }

    /// Stores the vitals of another member. They take effect with the next sample.
    pub fn receive(&mut self, now: Instant, from: MemberId, path: Path, vitals: Vitals) {
        self.peers.receive(now, from, path, vitals);
    }

    /// Processes a sample. `is_connected` returns whether a member has direct connections in both directions.
    pub fn sample(
        &mut self,
        now: Instant,
        mut sample: Sample,
        map: &Map,
        is_connected: impl Fn(MemberId) -> bool,
    ) -> Update {
        if sample.is_pause() {
            self.peers.skip_pause(now, sample.cpu_wait);
        }
        self.peers.update(now, self.member, map, &is_connected);
        let measurements = self.meter.add(now, &mut sample);
        let others: Vec<&Vitals> = self.peers.recent(now).map(|(_, vitals)| vitals).collect();
        let evidence = Evidence { sample, own: measurements, others: &others };
        let fault = self.diagnosis.update(now, &evidence);
        let (disconnected, paths) = (self.peers.disconnected(), self.peers.paths());
        let has_news = Rank::of(fault) != Rank::of(self.vitals.fault)
            || disconnected != self.vitals.disconnected
            || paths != self.paths;
        self.vitals = Vitals { measurements, fault, disconnected, relayed: self.peers.relayed(now) };
        let mut update = Update { sends: Vec::new(), lost: self.update_ranking(now, map) };
        update.lost.extend(self.update_paths(now, paths, is_connected));
        if map.level >= HEALTH_LEVEL && map.member(self.member).is_some() && (has_news || now >= self.send_at) {
            self.send_at = now + SEND_INTERVAL;
            update.sends.extend(self.peers.receivers());
        }
        update
    }

    /// Returns the members that have just stopped serving a group because their disks hang.
    fn update_ranking(&mut self, now: Instant, map: &Map) -> Vec<MemberId> {
        let own = [(self.member, &self.vitals)];
        let ranking =
            Ranking::new(map, self.peers.last().chain(own), self.all_vitals(now), self.peers.running().chain(own));
        if *self.ranking == ranking {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.ranking, Arc::new(ranking));
        self.ranking.stopped_since(&before, map)
    }

    /// Returns the members whose previous path has failed.
    fn update_paths(&mut self, now: Instant, paths: Paths, is_connected: impl Fn(MemberId) -> bool) -> Vec<MemberId> {
        let before = std::mem::replace(&mut self.paths, paths);
        let has_no_path = |to| !self.paths.contains_key(&to) && !is_connected(to);
        let failed =
            before.iter().filter(|(to, relay)| !self.peers.can_relay(now, relay.through, **to) || has_no_path(**to));
        failed.chain(self.paths.iter().filter(|(to, _)| !before.contains_key(to))).map(|(to, _)| *to).collect()
    }

    /// Returns the latest vitals of this member.
    pub fn vitals(&self) -> &Vitals {
        &self.vitals
    }

    /// Returns the ranks of all members. The pointer changes only with the content.
    pub fn ranking(&self) -> &Arc<Ranking> {
        &self.ranking
    }

    /// Returns the relays that frames must use.
    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Whether the runtime should read from its device a few times per second. Followers read little, so a leader with slow reads
    /// could not compare itself with them, and would seem to recover as a follower.
    pub fn needs_probes(&self, now: Instant) -> bool {
        let reads_slowly = |vitals: &Vitals| {
            vitals.measurements.read >= Some(SLOW_READ)
                || vitals.fault.and_then(Fault::current_cause) == Some(Cause::SlowReads)
        };
        // A busy disk has measurements, and probes could lower their median.
        let is_busy = self.vitals.measurements.read.is_some() && !self.vitals.measurements.unfinished.is_zero();
        !is_busy && self.all_vitals(now).any(|(_, vitals)| reads_slowly(vitals))
    }

    /// Returns the members with which the runtime should exchange vitals on separate connections. If links seem to be up and deliver
    /// nothing, their thread may be waiting for the disk.
    pub fn blocked_links(&self, now: Instant, map: &Map) -> Vec<MemberId> {
        let may_be_blocked = map.level >= HEALTH_LEVEL && self.vitals.measurements.unfinished >= SEND_INTERVAL;
        self.peers.silent(now).filter(|_| may_be_blocked).collect()
    }

    /// Returns the fault because of which clients should use another member. A slow disk or lane does not delay the requests that it forwards.
    pub fn obstacle(&self, now: Instant) -> Option<Fault> {
        self.vitals.fault.filter(|fault| match fault.current_cause() {
            // If all disks hang, no other member is better, and reads still work.
            Some(Cause::HungDisk) => {
                let is_alone = self.peers.recent(now).next().is_none();
                is_alone || self.peers.recent(now).any(|(_, other)| !other.is_hung())
            }
            Some(Cause::StarvedCpu | Cause::Pauses) => self.peers.recent(now).any(|(_, other)| other.fault.is_none()),
            Some(Cause::SlowDisk | Cause::SlowReads | Cause::SlowRounds) | None => false,
        })
    }

    /// Returns the faults of this member, and of those that it reaches.
    pub fn faults(&self, now: Instant) -> impl Iterator<Item = (MemberId, Fault)> {
        self.all_vitals(now).filter_map(|(id, vitals)| Some((id, vitals.fault?)))
    }

    /// Returns both ends of each link that needs a relay.
    pub fn links_down(&self, now: Instant) -> BTreeSet<(MemberId, MemberId)> {
        let ends = self.all_vitals(now).flat_map(|(id, vitals)| vitals.relayed.iter().map(move |other| (id, *other)));
        ends.map(|(one, other)| (one.min(other), one.max(other))).collect()
    }

    fn all_vitals(&self, now: Instant) -> impl Iterator<Item = (MemberId, &Vitals)> {
        std::iter::once((self.member, &self.vitals)).chain(self.peers.recent(now))
    }

    /// Panics if an invariant is broken.
    pub fn check(&self) {
        let is_direct = |relay: &Relay| relay.through != self.member && !self.paths.contains_key(&relay.through);
        assert!(self.paths.values().all(is_direct), "a frame passes at most one relay: {:?}", self.paths);
    }
}
