//! The state with which a stream continues at another member. These state machines do no I/O.

use std::collections::VecDeque;

use annulus_etcd::messages::{Empty, LeaderRequest, LeaderResponse, Lease};
use annulus_etcd::{Format, Message, Status};
use bytes::Bytes;

use crate::responses::PREFIX_BYTES;

/// Start of each response in a JSON stream.
pub(super) const JSON_START: &[u8] = br#"{"result":"#;

/// The handling of a member's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Forward,
    /// The application does not expect it.
    Skip,
    /// The application gets this response instead.
    Replace(Bytes),
    /// The stream must continue at another member.
    Reconnect,
}

/// One stream of the application.
pub(super) trait Session: Send {
    /// Records a request without its frame, and returns it as the member must get it.
    fn request(&mut self, message: Bytes) -> Result<Bytes, Status>;

    /// Records a response. It can be only the first part of a large one.
    fn response(&mut self, start: &Bytes) -> Result<Action, Status>;

    /// Returns the requests that bring a new stream to the same state.
    fn resume(&mut self) -> Result<Vec<Bytes>, Status>;

    /// Returns the memory of the state.
    fn bytes(&self) -> usize;

    /// Whether a late response is harmful.
    fn is_urgent(&self) -> bool {
        false
    }

    /// Whether the stream ends if no request follows.
    fn is_finished(&self) -> bool {
        false
    }
}

/// A stream that renews leases. Each request has one response, in the same order.
pub(super) struct KeepAlives {
    format: Format,
    unanswered: VecDeque<Lease>,
}

impl KeepAlives {
    pub(super) fn new(format: Format) -> Self {
        Self { format, unanswered: VecDeque::new() }
    }
}

impl Session for KeepAlives {
    fn request(&mut self, message: Bytes) -> Result<Bytes, Status> {
        let lease = Lease::read(self.format, message)?;
        self.unanswered.push_back(lease.clone());
        Ok(self.format.single(&lease))
    }

    fn response(&mut self, _: &Bytes) -> Result<Action, Status> {
        self.unanswered.pop_front().map(|_| Action::Forward).ok_or(Status::UNEXPECTED_OUTPUT)
    }

    fn resume(&mut self) -> Result<Vec<Bytes>, Status> {
        Ok(self.unanswered.iter().map(|lease| self.format.single(lease)).collect())
    }

    fn bytes(&self) -> usize {
        self.unanswered.len() * 64
    }

    fn is_urgent(&self) -> bool {
        !self.unanswered.is_empty()
    }

    fn is_finished(&self) -> bool {
        self.unanswered.is_empty()
    }
}

/// A stream with the leaders of an election. A new stream starts with the current leader.
pub(super) struct Observer {
    format: Format,
    request: Option<Bytes>,
    /// The mod revision of the last leader's key.
    revision: Option<i64>,
}

impl Observer {
    pub(super) fn new(format: Format) -> Self {
        Self { format, request: None, revision: None }
    }
}

impl Session for Observer {
    fn request(&mut self, message: Bytes) -> Result<Bytes, Status> {
        if self.request.is_some() {
            return Err(Status::invalid("this call has only one request"));
        }
        Ok(self.request.insert(self.format.single(&LeaderRequest::read(self.format, message)?)).clone())
    }

    fn response(&mut self, start: &Bytes) -> Result<Action, Status> {
        let message = match self.format {
            Format::Grpc => start.get(PREFIX_BYTES..),
            Format::Json => start.strip_prefix(JSON_START).and_then(|rest| rest.strip_suffix(b"}\n")),
        };
        let leader = message.and_then(|message| LeaderResponse::read(self.format, start.slice_ref(message)).ok()?.kv);
        let revision = leader.map(|leader| leader.mod_revision);
        let is_repeated = std::mem::replace(&mut self.revision, revision) == revision && revision.is_some();
        Ok(if is_repeated { Action::Skip } else { Action::Forward })
    }

    fn resume(&mut self) -> Result<Vec<Bytes>, Status> {
        Ok(Vec::from_iter(self.request.clone()))
    }

    fn bytes(&self) -> usize {
        self.request.as_ref().map_or(0, Bytes::len)
    }
}

/// A stream of gRPC's health service. A new stream starts with the current status.
#[derive(Default)]
pub(super) struct HealthWatch {
    has_request: bool,
    last: Vec<u8>,
}

impl Session for HealthWatch {
    fn request(&mut self, _: Bytes) -> Result<Bytes, Status> {
        self.has_request = true;
        Ok(Format::Grpc.single(&Empty {}))
    }

    fn response(&mut self, start: &Bytes) -> Result<Action, Status> {
        let is_repeated = std::mem::replace(&mut self.last, start.to_vec()) == *start;
        Ok(if is_repeated { Action::Skip } else { Action::Forward })
    }

    fn resume(&mut self) -> Result<Vec<Bytes>, Status> {
        Ok(Vec::from_iter(self.has_request.then(|| Format::Grpc.single(&Empty {}))))
    }

    fn bytes(&self) -> usize {
        0
    }
}

#[cfg(test)]
mod tests {
    use annulus_etcd::messages::KeyValue;

    use super::*;

    #[test]
    fn only_unanswered_renewals_are_sent_again() {
        let mut session = KeepAlives::new(Format::Json);
        let sent = [r#"{"ID": 1}"#, r#"{"ID": 2}"#].map(|text| session.request(text.into()).unwrap());
        assert_eq!(session.response(&Bytes::new()), Ok(Action::Forward));
        assert_eq!((session.resume().unwrap(), session.is_finished()), (sent[1..].to_vec(), false));
        assert_eq!((session.response(&Bytes::new()), session.is_finished()), (Ok(Action::Forward), true));
    }

    #[test]
    fn an_observer_gets_each_leader_once() {
        for format in [Format::Grpc, Format::Json] {
            let mut session = Observer::new(format);
            let leader = |mod_revision| LeaderResponse {
                header: None,
                kv: Some(KeyValue { mod_revision, ..KeyValue::default() }),
            };
            let actions = [4, 4, 5].map(|revision| session.response(&format.streamed(&leader(revision))).unwrap());
            assert_eq!(actions, [Action::Forward, Action::Skip, Action::Forward]);
        }
    }
}
