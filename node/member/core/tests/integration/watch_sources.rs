//! A watch that continues from an id gets no reset while a member may still have its bookmark and its changes.

use std::sync::Arc;

use annulus_core::changes::{Batch, Filter, Position, Request, Response, Selector, Space};
use annulus_core::id::{MemberId, PartitionId};
use annulus_core::map::MemberState;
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

/// Continues a watch at the first member. Returns its first event, and the number of pauses before it.
fn first_event(has_bookmark: bool, third: Third) -> (EventKind, usize) {
    let (map, now) = (maps::with_members(3), Instant(0));
    let limits = FeedLimits { recent_bytes: 1 << 20, batch_bytes: 1 << 16, id_characters: 2000 };
    let mut feed = Feed::new(&map, map.members[0].id, limits, now);
    for partition in (0..PARTITIONS).map(PartitionId) {
        let call = feed.poll(&map, partition);
        feed.polled(now, &call, Reply::Watch(Response::Forgotten { applied: APPLIED }));
    }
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

#[test]
fn only_members_that_stay_keep_bookmarks() {
    let mut map = maps::with_members(6);
    (map.members[3].state, map.members[4].state) = (MemberState::Leaving, MemberState::Draining);
    let keepers: Vec<_> = bookmark_keepers(&map, map.members[2].id).map(MemberId::get).collect();
    assert_eq!(keepers, [6, 1, 2]);
}
