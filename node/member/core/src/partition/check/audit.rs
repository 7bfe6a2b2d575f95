//! Hashes a copy of a partition, and compares it with the tallies that it contains.

use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::partition::check::codec::decode_progress;
use crate::partition::check::command::Finding;
use crate::partition::record::{CHECK_KEY, META, Meta, measure};
use crate::partition::tallies::{Tallies, is_counted};

/// Sums up the records of a table, which must arrive in key order. The first ones have the tallies.
#[derive(Debug, Default)]
pub struct Audit {
    expected: Option<Tallies>,
    /// The `uncounted` of the progress record, once that has arrived.
    uncounted: Option<Option<Bytes>>,
    counted: Tallies,
    /// The records that the tallies do not include.
    rest: Tallies,
}

impl Audit {
    /// Adds the next record.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if key == [META] {
            self.expected = Meta::decode(Bytes::copy_from_slice(value)).ok().and_then(|(meta, _)| meta.tallies);
        } else if key == CHECK_KEY {
            self.uncounted = decode_progress(Bytes::copy_from_slice(value)).ok().map(|progress| progress.uncounted);
        }
        let is_counted = self.uncounted.as_ref().is_some_and(|uncounted| is_counted(key, uncounted.as_deref()));
        if is_counted { &mut self.counted } else { &mut self.rest }.add(measure(key, value));
    }

    /// Returns the result after the last record. A table from before the first count is consistent.
    pub fn finding(&self) -> Finding {
        let mut records = Tally::default();
        for Tallies { values, others } in [self.counted, self.rest] {
            records += values;
            records += others;
        }
        Finding { records, is_consistent: self.counted == self.expected.unwrap_or_default() }
    }
}
