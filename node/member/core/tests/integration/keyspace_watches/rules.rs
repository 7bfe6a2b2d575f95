//! One test for each rule of etcd's watches, and for the costs of a feed.

use std::time::Duration;

use annulus_core::keyspace_watch::{Create, Ending, Limits, Next, Pass, Rejection, Request, Response, Stream};
use annulus_core::partition::keyspace::{Command, KeyRange, Settings};
use annulus_core::request::{Refusal, Reply};

use super::fixture::{Fixture, ROOMY, range};

fn all(start_revision: i64) -> Create {
    Create::of(KeyRange::ALL, start_revision)
}

fn key(key: &'static str) -> Create {
    Create::of(KeyRange::single(key.into()), 0)
}

impl Fixture {
    fn watch(&mut self, create: Create) -> Stream {
        let mut stream = Stream::new(&mut self.feed);
        stream.request(Request::Create(create));
        assert_eq!(self.response(&mut stream), Some(Response::Created { watch: 0, revision: self.header().revision }));
        stream
    }

    fn responses(&mut self, stream: &mut Stream) -> Vec<Response> {
        std::iter::from_fn(|| self.response(stream)).collect()
    }

    fn ask(&mut self, stream: &mut Stream, request: Request) -> Vec<Response> {
        stream.request(request);
        self.responses(stream)
    }

    /// Returns the revision of each event in the next response, and whether it has a previous item.
    fn events(&mut self, stream: &mut Stream) -> Vec<(u64, bool)> {
        let Some(Response::Events { events, .. }) = self.response(stream) else { panic!("no events: {stream:?}") };
        events.iter().map(|event| (event.item.head.position.revision, event.previous.is_some())).collect()
    }
}

#[test]
fn ids_are_unique_and_invalid_watches_are_rejected() {
    let mut fixture = Fixture::new(ROOMY);
    let mut stream = fixture.watch(all(0));
    let created = |watch| vec![Response::Created { watch, revision: 1 }];
    let rejected = |reason| vec![Response::Rejected { reason, revision: 1 }];
    for (request, expected) in [
        (Request::Create(Create { id: 1, ..all(0) }), created(1)),
        (Request::Create(Create { id: 1, ..all(0) }), rejected(Rejection::DuplicateId)),
        (Request::Create(all(-1)), rejected(Rejection::NegativeRevision)),
        (Request::Create(Create::of(range("b", "b"), 0)), rejected(Rejection::EmptyRange)),
        (Request::Reject(Rejection::TooManyWatches), rejected(Rejection::TooManyWatches)),
        (Request::Create(all(i64::MAX)), created(2)),
        (Request::Cancel(1), vec![Response::Cancelled { watch: 1, revision: 1 }]),
        (Request::Cancel(1), vec![]),
        (Request::Create(Create { id: 1, ..all(0) }), created(1)),
    ] {
        assert_eq!(fixture.ask(&mut stream, request), expected);
    }
    assert_eq!(stream.places(), 3);
}

#[test]
fn an_event_wakes_only_its_watches_and_is_dropped_after_them() {
    let mut fixture = Fixture::new(ROOMY);
    let mut streams = [key("ab"), Create::of(range("a", "b"), 0), key("a"), Create::of(range("ac", "z"), 0)]
        .map(|create| fixture.watch(create));
    fixture.put(&["ab"]);
    fixture.poll();
    assert_eq!(fixture.feed.take_woken(), [streams[0].id(), streams[1].id()].into());
    for stream in &mut streams[..2] {
        assert!(fixture.feed.recent_bytes() > 0);
        assert_eq!(fixture.events(stream), [(2, false)]);
    }
    assert_eq!((fixture.feed.recent_bytes(), fixture.history_reads), (0, 0));
}

#[test]
fn a_slow_watch_reads_the_history_and_then_the_feed_again() {
    let mut fixture = Fixture::new(ROOMY);
    let mut stream = fixture.watch(all(0));
    fixture.put(&["a"]);
    for _ in 0..3 {
        fixture.now = fixture.now + Duration::from_secs(1);
        fixture.poll();
    }
    assert_eq!((fixture.feed.recent_bytes(), fixture.events(&mut stream)), (0, vec![(2, false)]));
    fixture.put(&["a"]);
    fixture.poll();
    assert_eq!((fixture.events(&mut stream), fixture.history_reads), (vec![(3, false)], 1));
}

#[test]
fn a_compaction_applies_to_new_watches_at_once() {
    let mut fixture = Fixture::new(ROOMY);
    let mut live = fixture.watch(Create { with_previous: true, ..all(0) });
    (0..3).for_each(|_| fixture.put(&["a"]));
    fixture.write(Command::Compact(3));
    fixture.poll();
    assert_eq!(fixture.events(&mut live), [(2, false), (3, true), (4, true)]);
    let mut stream = fixture.watch(Create { with_previous: true, ..all(3) });
    assert_eq!(fixture.events(&mut stream), [(3, false), (4, true)]);
    let mut stream = fixture.watch(all(2));
    assert_eq!(fixture.responses(&mut stream), [Response::Compacted { watch: 0, compacted: 3 }]);
    assert_eq!(fixture.ask(&mut stream, Request::Cancel(0)), [Response::Cancelled { watch: 0, revision: 4 }]);
}

#[test]
fn a_watch_that_has_missed_nothing_starts_before_the_compacted_revision() {
    for (level, resumes) in [(15, false), (16, true)] {
        let mut fixture = Fixture::new(ROOMY);
        fixture.map.level = level;
        fixture.put(&["quiet", "deleted", "changed"]);
        fixture.put(&["changed"]);
        fixture.delete(KeyRange::single("deleted".into()));
        fixture.put(&["other"]);
        fixture.outlive_history();
        fixture.put(&["quiet"]);
        (0..2).for_each(|_| drop(fixture.poll()));
        for name in ["quiet", "deleted", "changed"] {
            let mut stream = fixture.watch(Create { start_revision: 3, with_previous: true, ..key(name) });
            match name == "quiet" && resumes {
                true => assert_eq!(fixture.events(&mut stream), [(6, true)]),
                false => assert_eq!(fixture.responses(&mut stream), [Response::Compacted { watch: 0, compacted: 5 }]),
            }
        }
    }
}

#[test]
fn removed_history_cancels_only_the_watches_that_can_have_lost_events() {
    for feed_keeps_up in [true, false] {
        let mut fixture = Fixture::new(Limits { recent_bytes: 0, ..ROOMY });
        let [mut slow, mut quiet, mut future] = [key("a"), key("b"), all(4)].map(|create| fixture.watch(create));
        (0..2).for_each(|_| fixture.put(&["a"]));
        if feed_keeps_up {
            fixture.poll();
        }
        fixture.remove_history();
        fixture.put(&["b"]);
        fixture.poll();
        let compacted = [Response::Compacted { watch: 0, compacted: 3 }];
        assert_eq!(fixture.responses(&mut slow), compacted);
        assert_eq!(fixture.events(&mut future), [(4, false)]);
        match feed_keeps_up {
            true => assert_eq!(fixture.events(&mut quiet), [(4, false)]),
            false => assert_eq!(fixture.responses(&mut quiet), compacted),
        }
    }
}

#[test]
fn a_deleted_keyspace_cancels_its_watches_as_compacted() {
    for is_created_again in [false, true] {
        let mut fixture = Fixture::new(ROOMY);
        let mut stream = fixture.watch(all(0));
        fixture.write(Command::Delete);
        if is_created_again {
            fixture.write(Command::Create(Settings::default()));
        }
        fixture.poll();
        assert!(!fixture.feed.has_ended(), "the replica could lag");
        assert_eq!((fixture.poll().to, fixture.feed.take_woken()), (None, [stream.id()].into()));
        let compacted = if is_created_again { 3 } else { 1 };
        assert_eq!(fixture.responses(&mut stream), [Response::Compacted { watch: 0, compacted }]);
        assert_eq!(stream.next(&mut fixture.feed, &fixture.map, &mut |_| true), Next::End(Ending::Replaced));
    }
}

#[test]
fn progress_has_the_leaders_revision_although_the_local_replica_lags() {
    let mut fixture = Fixture::new(ROOMY);
    let mut stream = fixture.watch(key("a"));
    fixture.own_lags = true;
    fixture.put(&["other"]);
    assert_eq!(fixture.ask(&mut stream, Request::Progress), []);
    let calls = [fixture.poll(), fixture.poll()];
    assert_eq!(calls.map(|call| fixture.is_local(&call)), [true, false]);
    assert_eq!(fixture.feed.take_woken(), [stream.id()].into());
    assert_eq!(fixture.responses(&mut stream), [Response::Progress { watch: None, revision: 2 }]);
    fixture.now = fixture.now + Duration::from_secs(2);
    let calls = [fixture.poll(), fixture.poll()];
    assert_eq!(calls.map(|call| fixture.is_local(&call)), [false, true]);
}

#[test]
fn a_stream_that_always_has_unread_events_still_reports_progress() {
    let mut fixture = Fixture::new(ROOMY);
    let mut stream = fixture.watch(all(0));
    (0..2).for_each(|_| drop(fixture.ask(&mut stream, Request::Create(all(0)))));
    stream.request(Request::Progress);
    assert!((0..30).any(|_| {
        fixture.put(&["a"]);
        fixture.poll();
        matches!(fixture.response(&mut stream), Some(Response::Progress { watch: None, .. }))
    }));
}

#[test]
fn only_quiet_watches_with_a_current_feed_get_periodic_progress() {
    let mut fixture = Fixture::new(ROOMY);
    let mut stream = fixture.watch(key("b"));
    for create in [key("a"), key("b"), all(9)] {
        fixture.ask(&mut stream, Request::Create(Create { with_progress: true, ..create }));
    }
    fixture.put(&["a"]);
    fixture.poll();
    fixture.events(&mut stream);
    stream.tick();
    assert_eq!(fixture.ask(&mut stream, Request::Progress), [Response::Progress { watch: Some(2), revision: 2 }]);
    fixture.feed.polled(fixture.now, Reply::Refused(Refusal::NoReplica));
    stream.tick();
    assert_eq!(fixture.responses(&mut stream), []);
    assert_eq!(fixture.feed.stalled_for(fixture.now + Duration::from_secs(3)), Duration::from_secs(3));
}

#[test]
fn a_revision_that_is_removed_between_its_parts_ends_the_stream() {
    let mut fixture = Fixture::new(Limits { recent_bytes: 0, batch_bytes: 1, ..ROOMY });
    let [mut measuring, mut sending] = [all(0), all(0)].map(|create| fixture.watch(create));
    (0..2).for_each(|_| fixture.put(&["a", "b"]));
    fixture.poll();
    fixture.response(&mut measuring);
    let third = std::iter::from_fn(|| fixture.response(&mut sending)).nth(2);
    assert!(matches!(third, Some(Response::Part { pass: Pass::Send { is_first: true, is_last: false, .. }, .. })));
    fixture.remove_history();
    assert_eq!(fixture.responses(&mut measuring), [Response::Compacted { watch: 0, compacted: 3 }]);
    let Next::Call(call) = sending.next(&mut fixture.feed, &fixture.map, &mut |_| true) else { panic!("no read") };
    let reply = fixture.serve(&call);
    sending.called(&mut fixture.feed, reply);
    assert_eq!(sending.next(&mut fixture.feed, &fixture.map, &mut |_| true), Next::End(Ending::RevisionLost));
}
