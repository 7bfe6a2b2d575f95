//! The choice of the members that a feed or a watch reads from. No watch gets a reset while a member may still have its
//! bookmark and its changes.

use std::sync::Arc;
use std::time::Duration;

use annulus_core::changes::{Batch, Filter, Position, Request, Response, Selector, Space};
use annulus_core::id::{MemberId, PartitionId};
use annulus_core::map::{Map, MemberState};
use annulus_core::request::{Refusal, Reply};
use annulus_core::time::Instant;
use annulus_core::watch::{
    Bookmark, EventKind, Feed, FeedLimits, Id, Next, Start, Watch, bookmark_keepers, id_at, id_near,
};
use bytes::Bytes;

use crate::maps::{self, PARTITIONS};

/// The log index of all replicas.
const APPLIED: u64 = 1 << 40;

/// The behaviour of the third member. The others have restarted, and have lost the bookmark and the changes.
#[derive(Clone, Copy)]
enum Third {
    Restarted,
    SilentForPauses(usize),
}

/// Returns the feed of the first member, at [`APPLIED`] in all partitions.
fn started_feed(map: &Map) -> Feed {
    let now = Instant(0);
    let limits = FeedLimits { recent_bytes: 1 << 20, batch_bytes: 1 << 16, id_characters: 2000 };
    let mut feed = Feed::new(map, map.members[0].id, limits, now);
    for partition in (0..PARTITIONS).map(PartitionId) {
        let call = feed.poll(map, partition);
        feed.polled(now, &call, Reply::Watch(Response::Forgotten { applied: APPLIED }));
    }
    feed
}

/// Continues a watch at the first member. Returns its first event, and the number of pauses before it.
fn first_event(has_bookmark: bool, third: Third) -> (EventKind, usize) {
    let map = maps::with_members(3);
    let mut feed = started_feed(&map);
    let positions: Vec<_> = (1..=PARTITIONS).map(|number| Position::after(APPLIED >> number)).collect();
    let bookmark = Bookmark::new(map.cluster, &positions);
    let Request::SaveBookmark { text, .. } = bookmark.save() else { unreachable!() };
    let id =
        if has_bookmark { id_near(map.cluster, Some(&bookmark), &positions) } else { id_at(map.cluster, &positions) };
    let filter = Arc::new(Filter::new(vec![Selector::prefix(Space::Keys, Bytes::new())], false));
    let mut watch = Watch::new(&mut feed, &map, filter, Start::After(Id::parse(&id).unwrap()));
    let (mut events, mut pauses, mut has_read_bookmark) = (Vec::new(), 0, false);
    while events.is_empty() {
        let next = watch.next(&mut feed, &map, false, &mut events);
        pauses += usize::from(next == Next::Pause);
        assert!(pauses < 100 && next != Next::Idle, "the watch is stuck");
        let Next::Call(call) = next else { continue };
        let reads_bookmark = matches!(call.request, Request::ReadBookmark { .. });
        has_read_bookmark |= reads_bookmark;
        let reply = match if call.to == MemberId::new(3) { third } else { Third::Restarted } {
            Third::Restarted if reads_bookmark => Reply::Watch(Response::Bookmark(None)),
            Third::Restarted => Reply::Watch(Response::Forgotten { applied: APPLIED }),
            Third::SilentForPauses(silence) if pauses < silence => Reply::Refused(Refusal::TimedOut),
            Third::SilentForPauses(_) if reads_bookmark => Reply::Watch(Response::Bookmark(Some(text.clone()))),
            Third::SilentForPauses(_) => {
                let batch = Batch { changes: Vec::new(), reached: Position::after(APPLIED) };
                Reply::Watch(Response::Changes { batch, is_current: true })
            }
        };
        watch.called(&mut feed, reply, &mut events);
    }
    assert_eq!(has_read_bookmark, has_bookmark);
    (events.remove(0).kind, pauses)
}

#[test]
fn a_watch_waits_for_a_silent_member_but_not_forever() {
    for has_bookmark in [false, true] {
        assert!(matches!(first_event(has_bookmark, Third::SilentForPauses(60)), (EventKind::Progress, _)));
        assert!(matches!(first_event(has_bookmark, Third::SilentForPauses(usize::MAX)), (EventKind::Reset(_), _)));
    }
}

#[test]
fn a_reset_starts_at_once_if_all_members_have_restarted() {
    for has_bookmark in [false, true] {
        assert!(matches!(first_event(has_bookmark, Third::Restarted), (EventKind::Reset(_), 0)));
    }
}

/// Polls a partition once per second for nine seconds. The member's own replica always has one more entry, but is never
/// current. Returns the time since the last current reply, and the last requested position.
fn poll_while_behind(reply_of_others: impl Fn(Position) -> Response) -> (Duration, Position) {
    let (map, partition) = (maps::with_members(3), PartitionId(0));
    let (mut feed, mut now, mut after) = (started_feed(&map), Instant(0), Position::default());
    for _ in 0..9 {
        now = now + Duration::from_secs(1);
        let call = feed.poll(&map, partition);
        let Request::Changes(query) = &call.request else { unreachable!() };
        after = query.after;
        let batch = Batch { changes: Vec::new(), reached: Position::after(after.index + 1) };
        let is_own = call.to == Some(map.members[0].id);
        let response = if is_own { Response::Changes { batch, is_current: false } } else { reply_of_others(after) };
        assert!(feed.polled(now, &call, Reply::Watch(response)), "the feed advances, so it needs no pause");
    }
    (feed.stalled_for(now, partition), after)
}

/// Fixed fault: the feed kept reading from its own slow replica. After 4 s, its watches ended with `no-leader`.
#[test]
fn a_feed_leaves_a_replica_that_advances_but_stays_behind() {
    let current = |reached| Response::Changes { batch: Batch { changes: Vec::new(), reached }, is_current: true };
    let (stalled_for, _) = poll_while_behind(current);
    assert!(stalled_for <= Duration::from_secs(1), "{stalled_for:?}");
}

#[test]
fn a_feed_skips_no_changes_that_a_slow_replica_still_has() {
    let (_, position) = poll_while_behind(|_| Response::Forgotten { applied: 2 * APPLIED });
    assert_eq!(position, Position::after(APPLIED + 3));
}

#[test]
fn only_members_that_stay_keep_bookmarks() {
    let mut map = maps::with_members(6);
    (map.members[3].state, map.members[4].state) = (MemberState::Leaving, MemberState::Draining);
    let keepers: Vec<_> = bookmark_keepers(&map, map.members[2].id).map(MemberId::get).collect();
    assert_eq!(keepers, [6, 1, 2]);
}
