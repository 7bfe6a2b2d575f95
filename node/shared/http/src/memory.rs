//! The quota for the bodies of requests and responses.

use bytes::Bytes;

use crate::problem::{Kind, Problem};
use crate::quota::{Quota, Reservation};

/// Responses up to this size are sent without a reservation: the connections and their turns limit their memory.
const UNCOUNTED_RESPONSE_BYTES: usize = 64 * 1024;

/// Memory for the bodies of requests and responses.
#[derive(Debug, Clone)]
pub struct Memory {
    /// The quota in bytes.
    pub quota: Quota,
    /// The kind of server, for error messages: `member`.
    pub server: &'static str,
}

impl Memory {
    /// Reserves memory for a body, or returns the problem that asks the client to retry later.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation, Problem> {
        self.quota.take(bytes).ok_or_else(|| self.exhausted())
    }

    /// The body of a response. A large one keeps a reservation until it is sent.
    pub fn hold(&self, body: Bytes) -> Result<Bytes, Problem> {
        if body.len() > UNCOUNTED_RESPONSE_BYTES { Ok(self.reserve(body.len())?.hold(body)) } else { Ok(body) }
    }

    /// The problem that asks the client to retry later.
    pub fn exhausted(&self) -> Problem {
        let (server, limit) = (self.server, self.quota.limit());
        let detail = format!(
            "requests and responses already use the {limit} bytes that this {server} has for them; nothing was changed"
        );
        Problem::temporary(Kind::Overloaded, detail).with("limit", limit)
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::gauge::Gauge;

    use super::*;

    #[test]
    fn a_large_response_is_counted_until_its_last_part_is_dropped() {
        let memory = Memory { quota: Quota::new(100_000, Gauge::default()), server: "member" };
        let body = memory.hold(Bytes::from(vec![0; 80_000])).unwrap();
        let part = body.slice(..1);
        drop(body);
        assert_eq!(memory.quota.used(), 80_000);
        assert_eq!(memory.hold(Bytes::from(vec![0; 80_000])).unwrap_err().kind(), Kind::Overloaded);
        drop(part);
        assert_eq!(memory.quota.used(), 0);
    }
}
