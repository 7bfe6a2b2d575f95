//! Writes the changes of audited keys to the audit log.
//!
//! # Invariants
//!
//! While the member runs, a change that may have happened gets an event. The outcome is `unknown` unless the handler reports another
//! one, so also if the client disconnects and the handler is dropped.

use annulus_api::activity::{AuditAction, AuditEvent, AuditOutcome};
use annulus_api::text::encode_owned;
use annulus_core::lane::Reply;
use annulus_core::partition::Outcome;
use serde::Serialize;

use super::visit::Visit;
use crate::activity::now_as_text;

/// The audited changes that one request is about to send.
pub(crate) struct Audited<'a> {
    visit: &'a Visit<'a>,
    /// Each with the number that the handler gave it.
    events: Vec<(usize, AuditEvent)>,
    outcome: AuditOutcome,
}

#[derive(Serialize)]
struct Line<'a> {
    audit: &'static str,
    #[serde(flatten)]
    event: &'a AuditEvent,
}

impl<'a> Audited<'a> {
    pub(crate) fn new(visit: &'a Visit<'a>) -> Self {
        Self { visit, events: Vec::new(), outcome: AuditOutcome::Unknown }
    }

    /// Starts the audit of a request that changes one key.
    pub(crate) fn of_key(visit: &'a Visit<'a>, action: AuditAction, key: &[u8]) -> Self {
        let mut audited = Self::new(visit);
        audited.add_key(0, action, key);
        audited
    }

    /// Adds a change, if its key is audited.
    pub(crate) fn add_key(&mut self, number: usize, action: AuditAction, key: &[u8]) {
        if self.visit.policy().audit.covers(self.visit.keyspace(), key) {
            self.events.push((number, event(action, key)));
        }
    }

    /// Adds the deletion of a range, if a part of it is audited.
    pub(crate) fn add_range(&mut self, number: usize, start: &[u8], end: Option<&[u8]>) {
        if self.visit.policy().audit.overlaps(self.visit.keyspace(), start, end) {
            let (end, end_base64) = end.map(encode_owned).unwrap_or_default();
            self.events.push((number, AuditEvent { end, end_base64, ..event(AuditAction::DeleteRange, start) }));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Reports which of the changes were applied. The others have not happened.
    pub(crate) fn applied(mut self, is_applied: impl Fn(usize) -> bool) {
        self.events.retain(|(number, _)| is_applied(*number));
        self.outcome = AuditOutcome::Applied;
    }

    /// Reports the reply to the write of one key, or that the write was not sent.
    pub(crate) fn replied(self, reply: Option<&Reply>) {
        if !matches!(reply, Some(Reply::OutcomeUnknown(_))) {
            self.applied(|_| matches!(reply, Some(Reply::Write(Outcome::Written { .. } | Outcome::Deleted))));
        }
    }
}

impl Drop for Audited<'_> {
    fn drop(&mut self) {
        if self.events.is_empty() {
            return;
        }
        let (visit, time, client) = (self.visit, now_as_text(), self.visit.client());
        for (_, event) in self.events.drain(..) {
            let event = AuditEvent {
                time: time.clone(),
                member: visit.resources.activity.member.clone(),
                keyspace: visit.keyspace().map(str::to_owned),
                client: client.clone(),
                outcome: self.outcome.name().to_owned(),
                ..event
            };
            let line =
                serde_json::to_string(&Line { audit: "change", event: &event }).expect("texts always serialise") + "\n";
            visit.resources.security.audit.change(&line);
            visit.resources.activity.changes.add(line);
        }
    }
}

fn event(action: AuditAction, key: &[u8]) -> AuditEvent {
    let (key, key_base64) = encode_owned(key);
    AuditEvent { action: action.name().to_owned(), key, key_base64, ..AuditEvent::default() }
}
