//! Limits the bytes of the inputs that wait for a lane, in its inbox or in its intake, and of the values that wait to be sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::flow::budgets::Budgets;
use crate::flow::payload::{self, LARGE_BYTES};
use crate::lane::{Operation, Refusal, Reply};
use crate::message::PeerMessage;
use crate::partition::keyspace::{self, Failure};

// The router repeats a request whose response is rejected, and it must never repeat a write.
const _: () = assert!(keyspace::WRITE_RESPONSE_BYTES < LARGE_BYTES);

/// The waiting inputs of a lane. Writes and appends have separate limits, so that neither kind can exclude the other.
#[derive(Debug)]
pub struct Queued {
    writes: Counter,
    appends: Counter,
    values: Arc<Counter>,
}

/// A value that counts until its last reference is dropped.
struct CountedValue {
    value: Bytes,
    counter: Arc<Counter>,
}

/// A number of bytes with a limit.
#[derive(Debug)]
struct Counter {
    used: AtomicUsize,
    limit: usize,
}

impl Queued {
    /// Creates counters that start at 0.
    pub fn new(budgets: &Budgets) -> Self {
        let counter = |limit| Counter { used: AtomicUsize::new(0), limit };
        let values = Arc::new(counter(budgets.read_values));
        Self { writes: counter(budgets.queued_writes), appends: counter(budgets.queued_appends), values }
    }

    /// Counts the large value of a read, or rejects the read if there is no room.
    pub(super) fn add_reply(&self, reply: &mut Reply) {
        if let Reply::Keyspace(response) = reply {
            return self.add_response(response);
        }
        let Reply::Get(Some(item)) = reply else { return };
        if item.value.len() < LARGE_BYTES {
            return;
        }
        if self.values.add(item.value.len()) {
            let value = std::mem::take(&mut item.value);
            item.value = Bytes::from_owner(CountedValue { value, counter: Arc::clone(&self.values) });
        } else {
            *reply = Reply::Refused(Refusal::Busy);
        }
    }

    /// Counts the values of a large read of a keyspace. If there is no room, the router retries it. The response to a write is never large.
    fn add_response(&self, response: &mut keyspace::Response) {
        let mut bytes = 0;
        response.visit_values(|value| bytes += value.len());
        if bytes < LARGE_BYTES {
            return;
        }
        if !self.values.add(bytes) {
            response.result = Err(Failure::Blocked);
            return;
        }
        response.visit_values(|value| {
            *value =
                Bytes::from_owner(CountedValue { value: std::mem::take(value), counter: Arc::clone(&self.values) });
        });
    }

    /// Counts a request. Returns `false` for a write that does not fit, which the caller rejects.
    pub fn add_request(&self, operation: &Operation) -> bool {
        payload::of_write(operation).is_none_or(|bytes| self.writes.add(bytes))
    }

    /// Counts a message. Returns `false` for an append that does not fit. The caller drops it, and its leader sends it again.
    pub fn add_message(&self, message: &PeerMessage) -> bool {
        payload::of_append(message).is_none_or(|bytes| self.appends.add(bytes))
    }

    /// Stops counting writes of this [size](payload::of_write).
    pub fn remove_writes(&self, bytes: usize) {
        self.writes.remove(bytes);
    }

    /// Stops counting appends of this [size](payload::of_append).
    pub fn remove_appends(&self, bytes: usize) {
        self.appends.remove(bytes);
    }

    /// Whether writes use the memory that only small ones may use.
    pub(super) fn has_many_writes(&self) -> bool {
        self.writes.used.load(Ordering::Relaxed) > self.writes.limit
    }

    /// Returns the size of all counted writes and appends.
    pub(super) fn input_bytes(&self) -> usize {
        self.writes.used.load(Ordering::Relaxed) + self.appends.used.load(Ordering::Relaxed)
    }
}

impl AsRef<[u8]> for CountedValue {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

impl Drop for CountedValue {
    fn drop(&mut self) {
        self.counter.remove(self.value.len());
    }
}

impl Counter {
    fn add(&self, bytes: usize) -> bool {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed);
        let limit = if bytes < LARGE_BYTES { self.limit + self.limit / 4 } else { self.limit };
        let fits = payload::fits(used, bytes, limit);
        if !fits {
            self.remove(bytes);
        }
        fits
    }

    fn remove(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn reads_are_rejected_until_earlier_values_are_dropped() {
        let queued = Queued::new(&Budgets::new(MIB, MIB, crate::lane::LogBudget::default()));
        let read = || {
            let item = crate::partition::Item { version: 1, value: vec![0; 5 * MIB].into(), ttl_ms: None };
            let mut reply = Reply::Get(Some(item));
            queued.add_reply(&mut reply);
            reply
        };
        let first = read();
        assert!(matches!((&first, read()), (Reply::Get(_), Reply::Refused(Refusal::Busy))));
        drop(first);
        assert!(matches!(read(), Reply::Get(_)));
    }

    #[test]
    fn large_inputs_leave_room_for_small_ones() {
        let counter = Counter { used: AtomicUsize::new(0), limit: 4 * MIB };
        assert_eq!([MIB; 5].map(|bytes| counter.add(bytes)), [true, true, true, true, false]);
        assert!(counter.add(100));
        counter.remove(4 * MIB);
        assert_eq!([8 * MIB; 2].map(|bytes| counter.add(bytes)), [true, false]);
    }
}
