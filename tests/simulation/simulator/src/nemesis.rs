//! Fault injection: starts random faults during the faulty phase of a run, and ends them.
//!
//! Most faults ignore the state of the store. Leaders are targeted more often, and an election can trigger a crash of
//! all members, because uniformly random faults rarely hit those cases.

use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::replica::Replica;

use crate::error::RunError;
use crate::events::Event;
use crate::faults::{Fault, FaultEvent};
use crate::names::members_index;
use crate::network::MessageFaults;
use crate::node::Member;
use crate::scenario::Kind;
use crate::slow::episode::{self, Episode};
use crate::slow::fault::Slowness;
use crate::world::{Phase, World};

/// Maximum time until other members can reach a resumed machine.
const LINKS_BACK_WITHIN_US: u64 = 200_000;

impl World {
    /// Sometimes crashes all members right after an election.
    pub(super) fn crash_after_election(&mut self) {
        if self.env.rng.chance(self.scenario.crash_after_election) {
            self.env.counters.add(Fault::CrashOfAll, 1);
            let delay = self.env.rng.within(0..=30_000);
            self.crash_all_after(delay);
        }
    }

    fn crash_all_after(&mut self, delay: u64) {
        for member in 0..self.members.len() {
            let life = self.members[member].life;
            self.env.events.after(delay, Event::Fault(FaultEvent::Crash { member, life }));
        }
    }

    /// Starts or ends a scheduled fault.
    pub(super) fn fault_event(&mut self, fault: FaultEvent) -> Result<(), RunError> {
        let now = self.env.events.now();
        self.env.trace.record(now, format_args!("{fault:?}"));
        match fault {
            FaultEvent::Draw => {
                if self.phase == Phase::Faulty {
                    if let Some(kind) = self.env.rng.weighted(&self.scenario.faults) {
                        self.begin(kind);
                    }
                    let gap = self.env.rng.within(self.scenario.fault_gap_us.clone());
                    self.env.events.after(gap, Event::Fault(FaultEvent::Draw));
                }
            }
            FaultEvent::Isolate { member } => {
                let others = (0..self.members.len()).filter(|other| *other != member);
                let pairs = others.flat_map(|other| [(member, other), (other, member)]).collect();
                self.cut(pairs, if self.env.episode.is_some() { episode::ENDS_US } else { 600_000 });
            }
            FaultEvent::EndCut { number } => self.env.network.end_cut(number),
            FaultEvent::Start { member } => return self.start(member),
            FaultEvent::Crash { member, life } => {
                if self.members[member].life == life && self.members[member].process.is_some() {
                    self.env.counters.add(Fault::Crash, 1);
                    self.crash(member);
                }
            }
            FaultEvent::HitMove { group } => self.hit_move(group),
            FaultEvent::Silence { member, group } => self.silence(member, group),
            FaultEvent::OldVolume { member } => {
                if self.phase == Phase::Faulty {
                    self.env.counters.add(Fault::OldVolumeBack, 1);
                    self.members[member].gone = false;
                    return self.start(member);
                }
            }
            FaultEvent::RestoreNetwork => self.env.network.message_faults = MessageFaults::default(),
            FaultEvent::RestoreDisk { member } => self.restore_disk(member),
            FaultEvent::RestoreSpeed { member } => self.members[member].slowness = Slowness::None,
        }
        Ok(())
    }

    fn restore_disk(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.disk_factor = 1;
        member.disk.set_full(false);
        self.env.counters.add(Fault::DiskFull, member.disk.take_refused());
    }

    fn begin(&mut self, kind: Kind) {
        let now = self.env.events.now();
        let Some(index) = self.draw_member() else { return };
        self.env.trace.record(now, format_args!("{kind:?}, targeting member {index}"));
        match kind {
            Kind::Crash => {
                let life = self.members[index].life;
                self.env.events.after(0, Event::Fault(FaultEvent::Crash { member: index, life }));
            }
            Kind::CrashInDiskOperation => {
                let most = *self.env.rng.pick(&[5, 50, 300]);
                self.members[index].disk.lose_power_after(self.env.rng.below(most));
            }
            Kind::CrashOfAll => {
                self.env.counters.add(Fault::CrashOfAll, 1);
                self.crash_all_after(0);
            }
            Kind::CrashForwarder => self.crash_forwarder(),
            Kind::Pause => self.pause(index),
            Kind::Suspend => self.suspend(index),
            Kind::Cut | Kind::CutPair | Kind::CutOneWay => {
                let pairs = self.draw_cut(kind, index);
                let lasts = self.env.rng.within(self.scenario.cut_us.clone());
                self.cut(pairs, lasts);
            }
            Kind::Bounce => self.bounce(index),
            Kind::MessageFaults => self.draw_message_faults(),
            Kind::SlowDisk => {
                self.env.counters.add(Fault::SlowDisk, 1);
                self.members[index].disk_factor = self.env.rng.within(5..=100);
                self.restore_disk_later(index);
            }
            Kind::SlowMember => {
                self.members[index].slowness = Slowness::draw(&mut self.env.rng);
                let lasts = self.env.rng.within(1_000_000..=6_000_000);
                self.env.events.after(lasts, Event::Fault(FaultEvent::RestoreSpeed { member: index }));
            }
            Kind::Episode => self.begin_episode(),
            Kind::DiskFull => self.fill_disk(index),
            Kind::FailedSync => self.members[index].disk.fail_sync_after(self.env.rng.below(20)),
            Kind::CrashMapLeader => self.crash_leader_of(GroupId::MAP),
            Kind::HitMovingLeader => self.hit_moving_leader(),
            Kind::LoseVolume => self.lose_volume(),
            Kind::DamageState => self.damage_state(),
            Kind::DamageWal => self.damage_wal(),
            Kind::ChangeRecord => self.change_record(),
            Kind::ClockRate => {
                self.env.counters.add(Fault::ClockRate, 1);
                let rate = self.env.rng.within(900..=1100);
                self.members[index].set_rate(now, rate);
            }
        }
    }

    fn begin_episode(&mut self) {
        let now = self.env.events.now();
        if self.env.episode.is_some() || now < episode::BEGINS_US {
            return;
        }
        let episode = Episode::draw(now, &self.map, &mut self.env.rng);
        self.env.trace.record(now, format_args!("{episode:?}"));
        episode.slow.iter().for_each(|(index, slowness)| self.members[*index].slowness = *slowness);
        self.cut(episode.cut.clone(), episode::ENDS_US);
        if let Some((member, at)) = episode.loss {
            self.env.events.after(at - now, Event::Fault(FaultEvent::Isolate { member }));
        }
        self.env.episode = Some(episode);
    }

    /// Picks a member that can run, with a bias towards leaders.
    fn draw_member(&mut self) -> Option<usize> {
        let group =
            GroupId(1 + u32::try_from(self.env.rng.below(u64::from(self.scenario.partitions))).expect("in range"));
        match self.leader_of(group) {
            Some(leader) if self.env.rng.chance(600) => Some(leader),
            _ => {
                let present = self.present();
                (!present.is_empty()).then(|| *self.env.rng.pick(&present))
            }
        }
    }

    /// The members that can run.
    fn present(&self) -> Vec<usize> {
        self.members.iter().filter(|member| member.created && !member.gone).map(|member| member.index).collect()
    }

    fn leader_of(&self, group: GroupId) -> Option<usize> {
        let leads = |member: &&Member| member.replica(group).is_some_and(Replica::leads);
        self.members.iter().find(leads).map(|member| member.index)
    }

    fn crash_forwarder(&mut self) {
        let duties = |member: &&Member| {
            let replicas = || self.map.groups().skip(1).filter_map(|group| member.replica(group));
            (replicas().filter(|replica| replica.leads()).count(), replicas().count())
        };
        if let Some(Member { index, life, .. }) = self.members.iter().min_by_key(duties) {
            self.env.events.after(0, Event::Fault(FaultEvent::Crash { member: *index, life: *life }));
        }
    }

    fn crash_leader_of(&mut self, group: GroupId) {
        if let Some(member) = self.leader_of(group) {
            let life = self.members[member].life;
            self.env.events.after(0, Event::Fault(FaultEvent::Crash { member, life }));
        }
    }

    /// Injects a fault into the leader of a random moving group.
    fn hit_moving_leader(&mut self) {
        let moving: Vec<GroupId> = self.map.moves.keys().copied().collect();
        if !moving.is_empty() {
            let group = *self.env.rng.pick(&moving);
            self.hit_move(group);
        }
    }

    /// When a leader enters a joint configuration, sometimes silences it at about the time when it leaves that
    /// configuration. The leader of the map group may then be the only other member that knows the move's progress.
    pub(super) fn silence_in_joint(&mut self, member: usize) {
        if self.scenario.silence_in_joint == 0 || self.phase != Phase::Faulty {
            return;
        }
        let is_joint = |group: &GroupId| {
            let replica = self.members[member].replica(*group);
            replica.is_some_and(|replica| replica.leads() && !replica.configuration().state.voters_outgoing.is_empty())
        };
        let groups: Vec<GroupId> = self.map.groups().collect();
        for group in groups {
            let entered = if is_joint(&group) {
                self.joint.insert((member, group))
            } else {
                self.joint.remove(&(member, group));
                false
            };
            if entered && self.env.rng.chance(self.scenario.silence_in_joint) {
                let delay = self.env.rng.within(0..=4_000);
                self.env.events.after(delay, Event::Fault(FaultEvent::Silence { member, group }));
            }
        }
    }

    /// Temporarily drops a leader's messages, except those to the leader of the map group.
    fn silence(&mut self, member: usize, group: GroupId) {
        let map_leader = self.leader_of(GroupId::MAP);
        if self.leader_of(group) != Some(member) || map_leader == Some(member) {
            return;
        }
        self.env.counters.add(Fault::CutOneWay, 1);
        let others = (0..self.members.len()).filter(|other| *other != member && Some(*other) != map_leader);
        self.cut(others.map(|other| (member, other)).collect(), 600_000);
    }

    /// Sometimes targets the leaders of groups whose moves have just started or been cancelled.
    pub(super) fn hit_after_move(&mut self, before: &Map) {
        if self.phase != Phase::Faulty {
            return;
        }
        let is_news = |group: &GroupId, epoch: u64| before.moves.get(group).is_none_or(|known| known.epoch != epoch);
        let begun = self.map.moves.iter().filter(|(group, moving)| is_news(group, moving.epoch));
        for group in begun.map(|(group, _)| *group).collect::<Vec<_>>() {
            if self.env.rng.chance(self.scenario.hit_after_move) {
                let delay = self.env.rng.within(0..=80_000);
                self.env.events.after(delay, Event::Fault(FaultEvent::HitMove { group }));
            }
        }
    }

    /// Crashes, pauses or isolates the group's leader. It may be isolated together with the member that it is adding.
    fn hit_move(&mut self, group: GroupId) {
        let Some(index) = self.leader_of(group) else { return };
        match self.env.rng.below(6) {
            0 => self.crash_leader_of(group),
            1 => self.pause(index),
            2 => {
                self.env.counters.add(Fault::Cut, 1);
                self.env.events.after(0, Event::Fault(FaultEvent::Isolate { member: index }));
            }
            _ => {
                self.env.counters.add(Fault::Cut, 1);
                let add = self.map.moves.get(&group).and_then(|moving| moving.add).map(members_index);
                let others: Vec<usize> =
                    (0..self.members.len()).filter(|other| *other != index && Some(*other) != add).collect();
                let side = [Some(index), add];
                let pairs = side.into_iter().flatten().flat_map(|one| others.iter().map(move |other| (one, *other)));
                let pairs = pairs.flat_map(|(one, other)| [(one, other), (other, one)]).collect();
                let lasts = self.env.rng.within(self.scenario.cut_us.clone());
                self.cut(pairs, lasts);
            }
        }
    }

    /// Destroys a member's volume and starts a replacement with the same name. Does nothing until the previous loss is
    /// repaired, because the store tolerates only one lost copy at a time.
    fn lose_volume(&mut self) {
        if self.members.iter().all(|member| member.created) || !self.may_lose_volume() {
            return;
        }
        let ids: Vec<usize> = self.map.members.iter().map(|member| members_index(member.id)).collect();
        let lost = *self.env.rng.pick(&ids);
        self.env.counters.add(Fault::VolumeLost, 1);
        self.replace_volume(lost);
        if self.env.rng.chance(600) {
            let delay = self.env.rng.within(100_000..=8_000_000);
            self.env.events.after(delay, Event::Fault(FaultEvent::OldVolume { member: lost }));
        }
    }

    /// Stops a member permanently, and starts a new one with its name.
    pub(super) fn replace_volume(&mut self, lost: usize) {
        let replacement = self.members.iter().position(|member| !member.created).expect("a slot is unused");
        self.crash(lost);
        let name = self.members[lost].name.clone();
        (self.members[lost].gone, self.members[lost].replaced) = (true, true);
        (self.members[replacement].name, self.members[replacement].created) = (name, true);
        let delay = self.env.rng.within(10_000..=2_000_000);
        self.env.events.after(delay, Event::Fault(FaultEvent::Start { member: replacement }));
    }

    /// Whether there are enough copies of everything, so that one may be lost.
    pub(super) fn may_lose_volume(&self) -> bool {
        let is_away = |index: usize| self.members[index].gone || self.members[index].replaced;
        let names_one_away = |replica: &Replica| {
            let state = &replica.configuration().state;
            let mut ids = state.voters.iter().chain(&state.voters_outgoing).chain(&state.learners);
            ids.any(|id| usize::try_from(*id - 1).is_ok_and(is_away))
        };
        let replicas = self.map.groups().flat_map(|group| self.members.iter().filter_map(move |m| m.replica(group)));
        let is_degraded = replicas.into_iter().any(names_one_away)
            || self.map.members.iter().any(|member| is_away(members_index(member.id)))
            || self.members.iter().any(|member| member.created && !member.gone && member.process.is_none());
        // A group may have lost a voter already that the map still names.
        let shrinks = self.map.moves.values().any(|moving| moving.add.is_none());
        let is_safe = self.map.map_voters.len() >= 3
            && self.map.map_target.len() >= 3
            && self.map.replication_factor >= 3
            && self.map.assignments.iter().all(|assignment| assignment.replicas.len() >= 3)
            && !shrinks;
        is_safe && !is_degraded
    }

    fn restore_disk_later(&mut self, member: usize) {
        let lasts = self.env.rng.within(300_000..=3_000_000);
        self.env.events.after(lasts, Event::Fault(FaultEvent::RestoreDisk { member }));
    }

    /// Fills a disk. In one of three cases, the member also restarts while the disk is full.
    fn fill_disk(&mut self, member: usize) {
        let victim = &mut self.members[member];
        victim.disk.set_full(true);
        if victim.process.is_some() && victim.lanes().iter().any(|lane| lane.is_checkpointing()) {
            victim.disk.allow_waiting();
        }
        if self.env.rng.chance(667) {
            self.restore_disk_later(member);
            return;
        }
        let lasts = self.env.rng.within(5_000_000..=20_000_000);
        let crashes = self.env.rng.within(100_000..=4_000_000);
        let life = self.members[member].life;
        self.env.events.after(crashes, Event::Fault(FaultEvent::Crash { member, life }));
        self.env.events.after(lasts, Event::Fault(FaultEvent::RestoreDisk { member }));
    }

    fn pause(&mut self, index: usize) {
        let now = self.env.events.now();
        let lasts = self.env.rng.within(self.scenario.pause_us.clone());
        let member = &mut self.members[index];
        if member.process.is_some() && member.paused_until <= now {
            self.env.counters.add(Fault::Pause, 1);
            member.paused_until = now + lasts;
            for lag in &mut member.source_lag_us {
                *lag = self.env.rng.within(0..=self.scenario.lag_us);
            }
        }
    }

    /// Suspends a member's machine. Its clock keeps running, but its timers and disk stop. After it resumes, clients
    /// reach it before other members do.
    fn suspend(&mut self, index: usize) {
        let now = self.env.events.now();
        let lasts = self.env.rng.within(self.scenario.pause_us.clone());
        let (clients, member) = (self.scenario.slots(), &mut self.members[index]);
        if member.process.is_none() || member.paused_until > now {
            return;
        }
        self.env.counters.add(Fault::Suspension, 1);
        member.suspend(now, now + lasts);
        self.env.events.delay_process(index, lasts);
        for (source, lag) in member.source_lag_us.iter_mut().enumerate() {
            *lag = if source == clients { 0 } else { self.env.rng.within(0..=LINKS_BACK_WITHIN_US) };
        }
    }

    /// Chooses the links (from, to) to cut.
    fn draw_cut(&mut self, kind: Kind, index: usize) -> Vec<(usize, usize)> {
        let members = self.members.len();
        let others = (0..members).filter(|other| *other != index);
        let rng = &mut self.env.rng;
        match kind {
            Kind::CutOneWay => {
                self.env.counters.add(Fault::CutOneWay, 1);
                let inwards = rng.chance(500);
                let some: Vec<usize> = others.filter(|_| rng.chance(600)).collect();
                some.into_iter().map(|other| if inwards { (other, index) } else { (index, other) }).collect()
            }
            Kind::CutPair => {
                self.env.counters.add(Fault::Cut, 1);
                let other = (index + 1) % members;
                vec![(index, other), (other, index)]
            }
            _ => {
                self.env.counters.add(Fault::Cut, 1);
                let side: Vec<usize> = (0..members).filter(|member| *member == index || rng.chance(300)).collect();
                let apart = |from: &usize, to: &usize| side.contains(from) != side.contains(to);
                let pairs = (0..members).flat_map(|from| (0..members).map(move |to| (from, to)));
                pairs.filter(|(from, to)| apart(from, to)).collect()
            }
        }
    }

    pub(super) fn cut(&mut self, pairs: Vec<(usize, usize)>, lasts: u64) {
        self.env.trace.record(self.env.events.now(), format_args!("links cut: {pairs:?}"));
        let number = self.env.network.cut(pairs);
        self.env.events.after(lasts, Event::Fault(FaultEvent::EndCut { number }));
    }

    /// Tests that lease promises survive a restart. Cuts the link between a member and its neighbour. At about the time
    /// when the neighbour starts an election, isolates the member and restarts all remaining members.
    fn bounce(&mut self, index: usize) {
        let members = self.members.len();
        let other = (index + 1) % members;
        self.env.counters.add(Fault::Cut, 1);
        self.cut(vec![(index, other), (other, index)], 1_400_000);
        let delay = self.env.rng.within(300_000..=900_000);
        self.env.events.after(delay, Event::Fault(FaultEvent::Isolate { member: index }));
        for third in (0..members).filter(|third| *third != index && *third != other) {
            let life = self.members[third].life;
            self.env.events.after(delay, Event::Fault(FaultEvent::Crash { member: third, life }));
        }
    }

    fn draw_message_faults(&mut self) {
        let rng = &mut self.env.rng;
        let mut upto = |most: u64| u32::try_from(rng.within(0..=most)).expect("in range");
        let message_faults =
            MessageFaults { lost: upto(300), doubled: upto(300), reordered: upto(1000), late: upto(300), late_us: 0 };
        let late_us = *rng.pick(&[5_000, 100_000, 1_000_000]);
        self.env.network.message_faults = MessageFaults { late_us, ..message_faults };
        self.env.trace.record(self.env.events.now(), format_args!("{:?}", self.env.network.message_faults));
        let lasts = self.env.rng.within(300_000..=3_000_000);
        self.env.events.after(lasts, Event::Fault(FaultEvent::RestoreNetwork));
    }

    /// Ends all faults, except changed clock rates.
    pub(super) fn heal(&mut self) -> Result<(), RunError> {
        self.env.network.heal();
        self.scenario.end_slow_disks();
        let now = self.env.events.now();
        for index in 0..self.members.len() {
            self.restore_disk(index);
            self.members[index].slowness = Slowness::None;
            self.members[index].disk.forget_power_loss();
            self.members[index].disk.end_damage();
            if self.members[index].paused_until > now {
                // A pause cannot end early, because the delayed events are already queued.
                self.phase_ends = self.phase_ends.max(self.members[index].paused_until);
            }
            self.start(index)?;
        }
        self.update_releases()
    }
}
