//! A replica's part in a scan of several partitions.

use annulus_types::key::Consistency;

use crate::partition::{Page, Scan};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::machine::Machine;
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Returns the page with the keys before `end`, or `None` if a scan of this partition alone would wait or fail.
    pub(crate) fn scan_at_once(
        &mut self,
        now: Instant,
        (scan, consistency): (&Scan, Consistency),
        end: Option<&[u8]>,
        state: &dyn State,
        read_bytes: &mut usize,
    ) -> Result<Option<Page>, Error> {
        let Machine::Partition(partition) = &self.machine else { return Ok(None) };
        let is_current = match consistency {
            Consistency::Stale => true,
            Consistency::Linearizable => {
                self.leads() && self.may_read(now) && partition.hides_any(&scan.prefix).is_none()
            }
            Consistency::Quorum => false,
        };
        if !is_current || self.lacks_records() || self.is_restoring() {
            return Ok(None);
        }
        let page = partition.scan_before(state, scan, end, self.clock_ms(now), read_bytes).map_err(Error::from);
        let txns = scan.txns.map(|query| self.txns.recent.report(now, self.applied().index, scan, query));
        Ok(self.unless_damaged(page, state)?.map(|page| Page { txns, ..page }))
    }
}
