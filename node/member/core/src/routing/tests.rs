//! Tests of routing, in a store of five members.

use std::time::Duration;

use annulus_types::id::{ClusterId, GroupId, MemberId};
use annulus_types::key::{Consistency, Key};
use bytes::Bytes;

use super::*;
use crate::health::{Rank, Ranking};
use crate::map::{Map, Member, MemberState};
use crate::partition::{Outcome, lock, txn};
use crate::request::{Operation, Refusal, Reply, UnknownCause};
use crate::time::Instant;

const GROUP: GroupId = GroupId(1);
const START: Instant = Instant(0);
const DEADLINE: Instant = Instant(1_000_000);
const UNKNOWN: Reply = Reply::OutcomeUnknown(UnknownCause::LeaderLost);

struct Fixture {
    map: Map,
    member: MemberId,
    replicas: Vec<MemberId>,
    leaders: LeaderCache,
    down: Vec<MemberId>,
    ranking: Ranking,
    is_given_up: bool,
}

impl View for Fixture {
    fn member(&self) -> MemberId {
        self.member
    }

    fn leaders(&self) -> &LeaderCache {
        &self.leaders
    }

    fn is_up(&self, member: MemberId) -> bool {
        member != self.member && !self.down.contains(&member)
    }

    fn rank(&self, member: MemberId, group: GroupId) -> Rank {
        self.ranking.of_replica(member, group)
    }

    fn is_given_up(&self) -> bool {
        self.is_given_up
    }
}

impl Fixture {
    /// Returns the view of a member with or without a replica of the group.
    fn new(has_replica: bool) -> Self {
        let member = |number: u64| Member {
            id: MemberId::new(number).unwrap(),
            name: format!("member-{number}"),
            zone: String::new(),
            weight: 100,
            state: MemberState::Active,
            client_address: format!("client-{number}:1"),
            peer_address: format!("peer-{number}:1"),
            admin_address: format!("admin-{number}:1"),
        };
        let map = Map::bootstrap(ClusterId([7; 16]), 8, 3, (1..=5).map(member).collect()).unwrap();
        let replicas = map.group(GROUP).unwrap().0.to_vec();
        let member =
            map.members.iter().map(|member| member.id).find(|id| replicas.contains(id) == has_replica).unwrap();
        Self {
            map,
            member,
            replicas,
            leaders: LeaderCache::new(9),
            down: Vec::new(),
            ranking: Ranking::default(),
            is_given_up: false,
        }
    }

    fn target(&self, route: &Route) -> MemberId {
        route.target(Some(&self.map), self).unwrap()
    }

    /// Runs an attempt that gets `reply` at the time `now`.
    fn attempt(&self, route: &mut Route, reply: Reply, now: Instant) -> Next {
        let next = route.on_reply(self.target(route), reply, self, || now);
        route.check();
        next
    }
}

fn get(consistency: Consistency) -> Route {
    Route::new(GROUP, &Operation::Get { key: Key::new(Bytes::from_static(b"k")).unwrap(), consistency }, DEADLINE)
}

fn lock_name() -> lock::Name {
    lock::Name::new(Bytes::from_static(b"l")).unwrap()
}

/// A write that is repeatable.
fn renew() -> Route {
    Route::new(GROUP, &Operation::Lock(lock::Command::Renew { name: lock_name(), token: 1, ttl_ms: 1000 }), DEADLINE)
}

/// A write that is not repeatable.
fn release() -> Route {
    Route::new(GROUP, &Operation::Lock(lock::Command::Release { name: lock_name(), token: 1 }), DEADLINE)
}

fn not_leader(leader: Option<MemberId>) -> Reply {
    Reply::Refused(Refusal::NotLeader { leader })
}

#[test]
fn the_first_hint_is_followed_at_once_and_later_ones_after_a_backoff() {
    let (view, mut route) = (Fixture::new(false), release());
    assert_eq!(view.target(&route), view.map.group(GROUP).unwrap().1, "the preferred leader is first");
    for delay_ms in [0, 5, 10, 20, 40, 80, 80] {
        let other = view.replicas.iter().copied().find(|id| *id != view.target(&route));
        assert_eq!(view.attempt(&mut route, not_leader(other), START), Next::Retry(Duration::from_millis(delay_ms)));
        assert_eq!(Some(view.target(&route)), other);
    }
    let late = DEADLINE - Duration::from_millis(80);
    assert_eq!(view.attempt(&mut route, not_leader(None), late), Next::Reply(not_leader(None)));
}

#[test]
fn attempts_without_a_leader_rotate_through_the_replicas() {
    let (view, mut route) = (Fixture::new(false), release());
    for attempt in 1..=3 {
        view.attempt(&mut route, NOT_SENT, START);
        assert_eq!(view.target(&route), view.replicas[attempt % 3]);
    }
}

#[test]
fn a_local_replica_gets_stale_reads_and_requests_for_an_unreachable_leader() {
    let mut view = Fixture::new(true);
    let leader = view.replicas.iter().copied().find(|id| *id != view.member).unwrap();
    view.leaders.set(GROUP, Some(leader));
    assert_eq!((view.target(&get(Consistency::Stale)), view.target(&release())), (view.member, leader));
    view.down.push(leader);
    assert_eq!(view.target(&release()), view.member);
    assert_eq!(view.attempt(&mut release(), not_leader(Some(leader)), START), Next::Retry(Duration::from_millis(5)));
    view.attempt(&mut release(), not_leader(None), START);
    assert_eq!(view.leaders.get(GROUP), Some(leader), "only the lane itself clears the leader that it has announced");
}

#[test]
fn a_served_request_names_the_leader_and_needs_no_clock() {
    let view = Fixture::new(false);
    for (consistency, leader) in [(Consistency::Stale, None), (Consistency::Linearizable, Some(view.replicas[1]))] {
        let next =
            get(consistency).on_reply(view.replicas[1], Reply::Get(None), &view, || panic!("no clock is needed"));
        assert_eq!((next, view.leaders.get(GROUP)), (Next::Reply(Reply::Get(None)), leader));
    }
}

/// A member without a replica kept a leader that had failed while no request was in flight. It ignored all hints, and searched for the new
/// leader in each request.
#[test]
fn a_hint_replaces_a_third_member_only_if_that_is_unreachable() {
    let mut view = Fixture::new(false);
    let [responder, old, new] = view.replicas[..] else { panic!("three replicas") };
    view.leaders.set(GROUP, Some(old));
    release().on_reply(responder, not_leader(Some(new)), &view, || START);
    assert_eq!(view.leaders.get(GROUP), Some(old));
    view.down.push(old);
    let mut route = release();
    assert_eq!(view.attempt(&mut route, not_leader(Some(new)), START), Next::Retry(Duration::ZERO));
    assert_eq!((view.target(&route), view.target(&release())), (new, new));
}

#[test]
fn a_write_that_is_not_repeatable_ends_at_its_unknown_outcome() {
    let view = Fixture::new(true);
    for reply in [UNKNOWN, reply_for_lost_link(true), reply_for_timeout(true)] {
        assert!(matches!(reply, Reply::OutcomeUnknown(_)));
        assert_eq!(view.attempt(&mut release(), reply.clone(), START), Next::Reply(reply));
    }
}

/// A lock request that was blocked until its deadline returned "nothing was changed", although an earlier attempt may have been applied.
#[test]
fn an_unknown_outcome_survives_every_later_rejection() {
    let mut view = Fixture::new(true);
    let after_unknown = |view: &Fixture| {
        let mut route = renew();
        assert!(matches!(view.attempt(&mut route, UNKNOWN, START), Next::Retry(_)));
        route
    };
    let refused = [Refusal::NoReplica, Refusal::Busy, Refusal::DiskFull, Refusal::TimedOut, Refusal::Restoring];
    for reply in refused.map(Reply::Refused).into_iter().chain([NOT_SENT, Reply::Lock(lock::Outcome::Pinned)]) {
        assert_eq!(view.attempt(&mut after_unknown(&view), reply, DEADLINE), Next::Reply(UNKNOWN));
    }
    assert_eq!(after_unknown(&view).target(None, &view), Err(UNKNOWN));
    let renewed = Reply::Lock(lock::Outcome::Renewed { valid_ms: 1000 });
    assert_eq!(view.attempt(&mut after_unknown(&view), renewed.clone(), START), Next::Reply(renewed));
    view.is_given_up = true;
    assert_eq!(view.attempt(&mut after_unknown(&view), NOT_SENT, START), Next::Reply(UNKNOWN));
}

#[test]
fn an_unknown_outcome_survives_failures_of_a_transaction_that_leave_no_record() {
    let view = Fixture::new(true);
    let id = |name| txn::Id { name, coordinator: 1, attempt: 0 };
    let (generated, named) = (id(txn::Name::made_up(1)), id(txn::Name::new("named".into()).unwrap()));
    let last_reply = |id: &txn::Id, first: Reply, outcome: &txn::Outcome| {
        let alone = txn::Alone { id: id.clone(), digest: [1; 32], part: txn::Part::default() };
        let mut route = Route::new(GROUP, &Operation::Txn(txn::Command::Alone(alone)), DEADLINE);
        assert!(matches!(view.attempt(&mut route, first, START), Next::Retry(_)));
        view.attempt(&mut route, Reply::Txn(outcome.clone()), START)
    };
    let unchanged = |outcome: &txn::Outcome| Next::Reply(Reply::Txn(outcome.clone()));
    let failed = txn::FailedConditions::NONE;
    let done = |decision| txn::Outcome::Done { decision, results: Vec::new(), failed };
    let by = txn::Pointer { id: named.clone(), anchor: GROUP.partition().unwrap() };
    let (then, otherwise) = (done(txn::Decision::Then), done(txn::Decision::Otherwise));
    let others = [txn::Outcome::ConditionFailed(failed), txn::Outcome::Blocked { by, waits: true }];
    for outcome in others.iter().chain([&otherwise, &txn::Outcome::NotANumber, &txn::Outcome::TooManyOpen]) {
        assert_eq!(last_reply(&generated, UNKNOWN, outcome), Next::Reply(UNKNOWN));
        assert_eq!(last_reply(&generated, NOT_SENT, outcome), unchanged(outcome));
    }
    assert_eq!(last_reply(&generated, UNKNOWN, &then), unchanged(&then));
    assert_eq!(last_reply(&named, UNKNOWN, &otherwise), unchanged(&otherwise));
}

#[test]
fn a_blocked_write_is_retried_until_it_times_out() {
    let (view, mut route) = (Fixture::new(true), release());
    let mut blocked = |now| view.attempt(&mut route, Reply::Write(Outcome::Blocked), now);
    assert_eq!([blocked(START), blocked(START)], [0, 5].map(|ms| Next::Retry(Duration::from_millis(ms))));
    assert_eq!(blocked(DEADLINE), Next::Reply(Reply::Refused(Refusal::TimedOut)));
}

#[test]
fn a_member_outside_its_store_does_not_retry() {
    let no_replica = Reply::Refused(Refusal::NoReplica);
    let view = Fixture { is_given_up: true, ..Fixture::new(true) };
    assert_eq!(view.attempt(&mut renew(), NOT_SENT, START), Next::Reply(no_replica.clone()));
    let view = Fixture { member: MemberId::new(9).unwrap(), ..Fixture::new(false) };
    assert_eq!(renew().target(Some(&view.map), &view), Err(no_replica));
}

#[test]
fn a_member_with_a_hung_disk_does_not_wait_for_its_own_replica() {
    let mut view = Fixture::new(true);
    view.leaders.set(GROUP, Some(view.member));
    view.ranking.ranks.insert(view.member, Rank::Hung);
    for is_stale_read in [false, true] {
        let targets = (0..3).filter_map(|attempt| view.choose_target(&view.map, GROUP, is_stale_read, attempt));
        assert_eq!(targets.filter(|target| view.is_reachable(*target, GROUP)).count(), 2);
    }
}
