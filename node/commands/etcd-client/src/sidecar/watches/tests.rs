//! Each test runs in both formats.

use annulus_etcd::messages::{Event, ResponseHeader};

use super::*;

const FORMATS: [Format; 2] = [Format::Grpc, Format::Json];

fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader { cluster_id: 1, revision, ..ResponseHeader::default() });
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}

fn created(watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse { created: true, ..response(watch_id, revision) }
}

fn events(watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse { events: vec![Event { kind: 1, ..Event::default() }], ..response(watch_id, revision) }
}

impl Watches {
    /// Sends a request that is written as JSON, and describes what the member gets.
    fn send(&mut self, text: &'static str) -> String {
        let mut message = Vec::new();
        WatchRequest::read(Format::Json, text.into()).unwrap().write(self.format, &mut message);
        let sent = self.request(message.into()).unwrap();
        self.describe(&sent)
    }

    fn receive(&mut self, response: &WatchResponse) -> Action {
        self.response(&self.format.streamed(response)).unwrap()
    }

    fn resumed(&mut self) -> Vec<String> {
        self.resume().unwrap().iter().map(|request| self.describe(request)).collect()
    }

    fn describe(&self, request: &Bytes) -> String {
        let message = request.slice(if self.format == Format::Grpc { PREFIX_BYTES.. } else { 0.. });
        match WatchRequest::read(self.format, message).unwrap() {
            WatchRequest { create_request: Some(it), .. } => format!("{} from {}", it.watch_id, it.start_revision),
            WatchRequest { cancel_request: Some(it), .. } => format!("cancel {}", it.watch_id),
            _ => "progress".to_owned(),
        }
    }

    /// Returns a stream with the watches 0 and 1, which were created at revision 10.
    fn with_two(format: Format) -> Self {
        let mut watches = Self::new(format);
        for id in [0, 1] {
            assert_eq!(watches.send(r#"{"create_request": {"key": "YQ=="}}"#), format!("{id} from 0"));
            assert_eq!(watches.receive(&created(id, 10)), Action::Forward);
        }
        watches
    }
}

#[test]
fn a_watch_that_catches_up_continues_after_its_batch_and_not_after_the_header() {
    for format in FORMATS {
        let mut watches = Watches::with_two(format);
        let announcement = |revision| WatchResponse { fragment: true, ..response(1, revision) };
        assert_eq!(watches.receive(&announcement(12)), Action::Skip);
        watches.receive(&WatchResponse { fragment: true, ..events(1, 90) });
        assert_eq!(watches.receive(&events(1, 90)), Action::Forward);
        watches.receive(&events(0, 91));
        watches.receive(&announcement(14));
        assert_eq!(watches.resumed(), ["0 from 92", "1 from 13"]);
    }
}

#[test]
fn each_watch_continues_after_its_last_revision() {
    for format in FORMATS {
        let mut watches = Watches::with_two(format);
        watches.send(r#"{"create_request": {"start_revision": 3, "watch_id": 7}}"#);
        watches.receive(&created(7, 10));
        assert_eq!(watches.receive(&events(1, 12)), Action::Forward);
        for _ in 0..2 {
            assert_eq!(watches.resumed(), ["0 from 11", "1 from 13", "7 from 3"]);
            assert_eq!(watches.receive(&created(0, 20)), Action::Skip, "the next member fails too");
        }
    }
}

#[test]
fn progress_moves_a_quiet_watch_without_reaching_the_application() {
    for format in FORMATS {
        let mut watches = Watches::with_two(format);
        assert_eq!(watches.receive(&response(0, 30)), Action::Skip);
        watches.send(r#"{"progress_request": {}}"#);
        assert_eq!(watches.resumed(), ["0 from 31", "1 from 11", "progress"]);
        assert_eq!([0, 1].map(|id| watches.receive(&created(id, 40))), [Action::Skip, Action::Skip]);
        assert_eq!(watches.receive(&response(ALL, 40)), Action::Forward);
        assert_eq!(watches.resumed(), ["0 from 41", "1 from 41"]);
    }
}

#[test]
fn unanswered_requests_are_repeated_and_no_id_is_used_twice() {
    for format in FORMATS {
        let mut watches = Watches::with_two(format);
        watches.send(r#"{"cancel_request": {"watch_id": 0}}"#);
        watches.receive(&WatchResponse { canceled: true, ..response(0, 10) });
        for request in [r#"{"cancel_request": {"watch_id": 1}}"#, r#"{"create_request": {}}"#] {
            watches.send(request);
        }
        assert_eq!(watches.resumed(), ["1 from 11", "cancel 1", "2 from 0"]);
        let responses = [created(1, 15), WatchResponse { canceled: true, ..response(1, 15) }, created(2, 15)];
        assert_eq!(responses.map(|it| watches.receive(&it)), [Action::Skip, Action::Forward, Action::Forward]);
        assert_eq!((watches.resumed(), watches.bytes()), (vec!["2 from 16".to_owned()], WATCH_BYTES));
    }
}

#[test]
fn a_keyspace_that_was_created_again_ends_the_watches_as_compacted() {
    for format in FORMATS {
        let mut watches = Watches::with_two(format);
        watches.resumed();
        let header = Some(ResponseHeader { cluster_id: 2, revision: 1, ..ResponseHeader::default() });
        let ended = WatchResponse { header: header.clone(), canceled: true, compact_revision: 12, ..response(0, 0) };
        assert_eq!(
            watches.receive(&WatchResponse { header, ..created(0, 0) }),
            Action::Replace(format.streamed(&ended))
        );
        assert_eq!(watches.receive(&events(0, 11)), Action::Skip);
        assert_eq!(watches.resumed(), ["1 from 11"]);
    }
}

#[test]
fn a_rejection_reaches_the_application_only_for_a_new_watch() {
    for format in FORMATS {
        let (mut watches, rejected) = (Watches::with_two(format), WatchResponse { canceled: true, ..created(ALL, 10) });
        watches.send(r#"{"create_request": {"watch_id": 1}}"#);
        assert_eq!(watches.receive(&rejected), Action::Forward);
        assert_eq!(watches.resumed(), ["0 from 11", "1 from 11"]);
        assert_eq!(watches.receive(&rejected), Action::Reconnect);
    }
}

#[test]
fn a_stream_does_not_continue_within_a_revision() {
    for format in FORMATS {
        let mut watches = Watches::with_two(format);
        watches.receive(&WatchResponse { fragment: true, ..events(0, 11) });
        assert_eq!(watches.resume().unwrap_err().code, Code::Unavailable);
        watches.receive(&events(0, 11));
        assert_eq!(watches.resumed(), ["0 from 12", "1 from 11"]);
    }
}
