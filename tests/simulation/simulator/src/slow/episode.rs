//! Faults that last for most of a run, and the progress that the store must make during them.
//!
//! ```text
//!  faults begin ──leaderships move, relays start──▶ settled: each request succeeds in time, and no leader changes
//! ```

use std::collections::BTreeMap;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::partition::Consistency;

use crate::names::{member_id, members_index};
use crate::rng::Rng;
use crate::slow::fault::Slowness;

const SECOND: u64 = 1_000_000;
/// Start and end of an episode.
pub(crate) const BEGINS_US: u64 = 4 * SECOND;
pub(crate) const ENDS_US: u64 = 33 * SECOND;
/// Times until the store has settled: after a hung disk, a cut or a crash, and after a member has become slow.
const FAILED_SETTLES_US: u64 = 5 * SECOND;
const SLOW_SETTLES_US: u64 = 15 * SECOND;
/// Length of an overload. Requests are timed only after it.
const OVERLOAD_US: u64 = 12 * SECOND;
/// Time of a request that waits for no slow member. Each slow member needs longer.
const FAST_US: u64 = 50_000;
/// Behind a sync of this time, the waiting rounds can make a lane take inputs only with each tick. A get then needs a few ticks.
const SYNC_WITH_BACKLOG_US: u64 = 1_500_000;
const GET_WITH_BACKLOG_US: u64 = 200_000;
/// Time in which one round per tick does not reach [`annulus_core::flow::MAX_ROUNDS_IN_FLIGHT`].
const BACKLOG_FITS_US: u64 = 12 * SECOND;
/// Elections that one slow member may cause in a group. Its first freeze costs two, and its second one three.
const MAX_ELECTIONS: usize = 5;

/// A broken promise about progress.
#[derive(Debug, thiserror::Error)]
pub enum Violation {
    #[error("a request for {group} through member {member} took {took_us} µs, and got {reply:?}")]
    NoProgress { member: usize, group: GroupId, took_us: u64, reply: Box<Reply> },
    #[error("election {number} of {group} was needless")]
    NeedlessElection { group: GroupId, number: usize },
}

/// The faults of an episode, and the state of its checks.
#[derive(Debug, Default)]
pub struct Episode {
    pub(crate) slow: BTreeMap<usize, Slowness>,
    /// Blocked links (from, to).
    pub(crate) cut: Vec<(usize, usize)>,
    /// A healthy member that is cut off from all others, and the time of that.
    pub(crate) loss: Option<(usize, u64)>,
    settled_at: u64,
    checked_until: u64,
    /// Time of the syncs that a majority needs.
    sync_us: u64,
    max_elections: usize,
    elections: BTreeMap<GroupId, usize>,
    pub(crate) checked_requests: u64,
    pub(crate) violation: Option<Violation>,
}

/// A client's request that a member has completed.
pub(crate) struct Completed<'a> {
    pub(crate) member: usize,
    pub(crate) group: GroupId,
    pub(crate) operation: &'a Operation,
    pub(crate) reply: &'a Reply,
    pub(crate) started_us: u64,
    pub(crate) timeout_us: u64,
}

impl Episode {
    pub(crate) fn draw(now: u64, map: &Map, rng: &mut Rng) -> Self {
        let (_, leader) = map.group(GroupId(1)).expect("a store has a partition");
        let (first, members) = (members_index(leader), map.members.len());
        let second = (first + 1 + rng.index(members - 1)) % members;
        let mut episode = Self { settled_at: now, checked_until: ENDS_US, ..Self::default() };
        match rng.below(12) {
            0 => {
                episode.sync_us = rng.within(100_000..=3_000_000);
                let times = episode.sync_us / 3..=episode.sync_us;
                episode
                    .slow
                    .extend((0..members).map(|member| (member, Slowness::SlowSyncs(rng.within(times.clone())))));
            }
            1 => {
                episode.sync_us = rng.within(150_000..=400_000);
                episode.add(now, first, Slowness::SlowSyncs(episode.sync_us));
                episode.loss = Some((second, episode.settled_at - FAILED_SETTLES_US));
            }
            2 => episode.add_cut(now, first, second, rng),
            3 => {
                // No write can finish, but the leaders must stay.
                (episode.sync_us, episode.checked_until) = (ENDS_US, now + BACKLOG_FITS_US);
                episode.slow.extend((0..members).map(|member| (member, Slowness::HungSyncs)));
            }
            4 => {
                // Each sync seems to hang. A new leader needs up to four of them for its vote and its first entry.
                episode.sync_us = rng.within(2_200_000..=2_500_000);
                episode.add(now, first, Slowness::SlowSyncs(episode.sync_us));
                episode.loss = Some((second, now + FAILED_SETTLES_US));
                episode.settled_at += FAILED_SETTLES_US;
            }
            5 => {
                let (time, until) = (rng.within(300_000..=3_000_000), now + OVERLOAD_US);
                // Either the first member is busy, or all others.
                let (is_first_busy, slowness) = (rng.chance(500), Slowness::BusyRounds { time, until });
                episode.settled_at = until + FAILED_SETTLES_US;
                let busy = (0..members).filter(|member| (*member == first) == is_first_busy);
                episode.slow.extend(busy.map(|member| (member, slowness)));
            }
            6 => episode.slow.extend([(first, Slowness::Flooded { until: now + OVERLOAD_US })]),
            _ => episode.draw_minority(now, [first, second], map, rng),
        }
        episode
    }

    /// Draws faults that leave each group a healthy and connected majority.
    fn draw_minority(&mut self, now: u64, members: [usize; 2], map: &Map, rng: &mut Rng) {
        self.add(now, members[0], Slowness::draw(rng));
        let mut groups = map.groups().skip(1).filter_map(|group| map.group(group));
        let is_minority = groups
            .all(|(voters, _)| voters.len() >= 5 || members.iter().any(|index| !voters.contains(&member_id(*index))));
        if is_minority {
            self.add(now, members[1], Slowness::draw(rng));
        }
        if rng.chance(400) {
            let other = (members[1] + 1 + rng.index(map.members.len() - 1)) % map.members.len();
            // Among three members, the first one may have to relay.
            let can_relay = map.members.len() > 3 || !self.is_paused(members[0]);
            self.add_cut(now, members[1], if can_relay { other } else { members[0] }, rng);
        }
    }

    fn add(&mut self, now: u64, member: usize, slowness: Slowness) {
        let is_hung = matches!(slowness, Slowness::HungSyncs | Slowness::HungReads);
        self.settled_at = self.settled_at.max(now + if is_hung { FAILED_SETTLES_US } else { SLOW_SETTLES_US });
        self.max_elections += MAX_ELECTIONS;
        self.slow.insert(member, slowness);
    }

    fn add_cut(&mut self, now: u64, one: usize, other: usize, rng: &mut Rng) {
        self.cut = rng.pick(&[vec![(one, other)], vec![(other, one)], vec![(one, other), (other, one)]]).clone();
        // A slow member can compare itself only when it hears the others again.
        self.settled_at = self.settled_at.max(now + FAILED_SETTLES_US * if self.slow.is_empty() { 1 } else { 2 });
    }

    fn is_paused(&self, member: usize) -> bool {
        matches!(self.slow.get(&member), Some(Slowness::Paused { .. }))
    }

    /// Checks a get or a write. That includes those through a member with a slow or hung disk, which must forward them.
    pub(crate) fn check_request(&mut self, now: u64, request: &Completed) {
        let Completed { member, group, operation, reply, started_us, timeout_us } = *request;
        let limit_us =
            match operation {
                Operation::Get { consistency: Consistency::Linearizable, .. } => {
                    if self.sync_us < SYNC_WITH_BACKLOG_US { FAST_US } else { GET_WITH_BACKLOG_US }
                }
                // A write waits for the running sync and for its own.
                Operation::Write(_) => FAST_US + 2 * self.sync_us,
                _ => return,
            };
        let is_exempt = self.is_paused(member) || self.loss.is_some_and(|(lost, _)| lost == member);
        if is_exempt || started_us < self.settled_at || now >= self.checked_until || timeout_us < limit_us {
            return;
        }
        self.checked_requests += 1;
        let took_us = now - started_us;
        if took_us > limit_us || !matches!(reply, Reply::Get(_) | Reply::Write(_)) {
            self.violation = Some(Violation::NoProgress { member, group, took_us, reply: Box::new(reply.clone()) });
        }
    }

    /// Counts a new leader.
    pub(crate) fn check_election(&mut self, now: u64, group: GroupId) {
        let number = *self.elections.entry(group).and_modify(|number| *number += 1).or_insert(1);
        if now < self.checked_until && (now >= self.settled_at || number > self.max_elections) {
            self.violation = Some(Violation::NeedlessElection { group, number });
        }
    }
}
