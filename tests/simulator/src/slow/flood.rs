//! A client that sends a lane ten times the scans that it can serve, and also renews a lock.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_core::id::{GroupId, RequestId};
use annulus_core::lane::{Client, Operation, Refusal, Reply, Request};
use annulus_core::partition::{Consistency, lock};
use annulus_core::time::Instant;

use crate::names::scan_all;

const CLIENT: Client = Client(u64::MAX);
/// The ids of all other requests are lower.
const FIRST_ID: u64 = 1 << 62;
/// CPU time of a scan. No other request takes any.
const SCAN_TIME: Duration = Duration::from_millis(4);
const SCANS_PER_TICK: usize = 125;
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RENEWAL_TIME: Duration = Duration::from_millis(100);

/// The requests of the client in one lane.
#[derive(Debug, Default)]
pub(crate) struct Flood {
    sent: u64,
    renewals: BTreeMap<RequestId, Instant>,
}

impl Flood {
    /// Returns the requests of one tick.
    pub(crate) fn requests(&mut self, now: Instant, group: GroupId) -> Vec<Request> {
        let scan = Operation::Scan { scan: scan_all(), consistency: Consistency::Stale };
        let name = lock::Name::new("flood".into()).expect("the name is valid");
        let renewal = Operation::Lock(lock::Command::Renew { name, token: 1, ttl_ms: 5000 });
        let requests = Vec::from_iter(std::iter::repeat_n(scan, SCANS_PER_TICK).chain([renewal]).map(|operation| {
            self.sent += 1;
            Request { id: RequestId(FIRST_ID + self.sent), group, client: CLIENT, deadline: now + TIMEOUT, operation }
        }));
        self.renewals.insert(RequestId(FIRST_ID + self.sent), now);
        requests
    }

    /// Returns the CPU time of a request.
    pub(crate) fn time_of(request: &Request) -> Duration {
        if request.client == CLIENT && !request.operation.is_write() { SCAN_TIME } else { Duration::ZERO }
    }

    /// Removes the replies to this client. Panics if a renewal is rejected or late, or if a scan has timed out.
    pub(crate) fn take_replies(&mut self, now: Instant, replies: &mut Vec<(RequestId, Reply)>) {
        for (id, reply) in replies.extract_if(.., |(id, _)| id.0 > FIRST_ID) {
            let wrong = if self.renewals.remove(&id).is_some() { Refusal::Busy } else { Refusal::TimedOut };
            assert_ne!(reply, Reply::Refused(wrong), "a flood gets early rejections, except for its renewals");
        }
        assert!(self.renewals.values().all(|sent| now.since(*sent) <= MAX_RENEWAL_TIME), "a renewal is starved");
    }
}
