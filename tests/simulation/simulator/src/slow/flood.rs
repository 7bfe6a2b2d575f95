//! A client that sends a lane ten times the reads that it can serve, and also renews a lock.

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::time::Duration;

use annulus_core::id::{GroupId, RequestId};
use annulus_core::lane::{Client, Operation, Refusal, Reply, Request};
use annulus_core::partition::{Consistency, lock, moment};
use annulus_core::time::Instant;

use crate::names::scan_all;

const CLIENT: Client = Client(u64::MAX);
/// The ids of all other requests are lower.
const FIRST_ID: u64 = 1 << 62;
/// CPU time of each of its reads. No other request takes any.
const READ_TIME: Duration = Duration::from_millis(4);
/// Scans are new work, and reads of moments are not. The two have different queues.
const SCANS_PER_TICK: usize = 105;
const MOMENT_READS_PER_TICK: usize = 20;
/// A renewal follows the reads.
const REQUESTS_PER_TICK: u64 = (SCANS_PER_TICK + MOMENT_READS_PER_TICK + 1) as u64;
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
        let of_moments = Operation::Moment(moment::Request::Read(moment::Read::List));
        let reads = repeat_n(scan, SCANS_PER_TICK).chain(repeat_n(of_moments, MOMENT_READS_PER_TICK));
        let requests = Vec::from_iter(reads.chain([renewal]).map(|operation| {
            self.sent += 1;
            Request { id: RequestId(FIRST_ID + self.sent), group, client: CLIENT, deadline: now + TIMEOUT, operation }
        }));
        self.renewals.insert(RequestId(FIRST_ID + self.sent), now);
        requests
    }

    /// Returns the CPU time of a request.
    pub(crate) fn time_of(request: &Request) -> Duration {
        if request.client == CLIENT && !request.operation.is_write() { READ_TIME } else { Duration::ZERO }
    }

    /// Removes the replies to this client. Panics if a renewal is rejected or late, or if a scan has timed out.
    pub(crate) fn take_replies(&mut self, now: Instant, replies: &mut Vec<(RequestId, Reply)>) {
        for (id, reply) in replies.extract_if(.., |(id, _)| id.0 > FIRST_ID) {
            let is_renewal = self.renewals.remove(&id).is_some();
            assert!(!is_renewal || reply != Reply::Refused(Refusal::Busy), "a renewal is rejected");
            let is_scan = (id.0 - FIRST_ID - 1) % REQUESTS_PER_TICK < SCANS_PER_TICK as u64;
            assert!(!is_scan || reply != Reply::Refused(Refusal::TimedOut), "a scan gets no early rejection");
        }
        assert!(self.renewals.values().all(|sent| now.since(*sent) <= MAX_RENEWAL_TIME), "a renewal is starved");
    }
}
