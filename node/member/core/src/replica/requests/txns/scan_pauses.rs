//! Short pauses for transactions, so that a listing can finish where transactions change its keys all the time.
//!
//! ```text
//!  page was not consistent ─▶ scan with a pause ─▶ prepares that write its keys are rejected, and their coordinators try again soon
//!                             │ waits for transactions that are prepared or proposed already
//!                             └▶ page ─▶ query for later transactions ─▶ end of the pause
//! ```
//!
//! No listing relies on a pause: it checks its page in any case. So a pause needs no log entry, and a new leader may not know it.

use std::time::Duration;

use bytes::Bytes;

use crate::partition::Scan;
use crate::partition::txn::{Action, Prepare};
use crate::time::Instant;

/// Maximum length of a pause. After each pause, transactions run for the same length of time before the next one.
const LONGEST: Duration = Duration::from_millis(500);
/// Maximum number of paused prefixes.
const MAX_PREFIXES: usize = 16;

/// Pauses of a partition, known to its leader.
#[derive(Debug, Default)]
pub struct ScanPauses(Vec<Pause>);

#[derive(Debug)]
struct Pause {
    prefix: Bytes,
    since: Instant,
    until: Instant,
}

impl ScanPauses {
    /// Starts or ends a pause if the scan requests it.
    pub fn follow(&mut self, now: Instant, scan: &Scan) {
        let Some(query) = scan.txns else { return };
        if query.pause_us > 0 {
            self.begin(now, &scan.prefix, Duration::from_micros(query.pause_us));
        } else if query.after_index.is_some()
            && let Some(pause) = self.0.iter_mut().find(|pause| pause.prefix == scan.prefix)
        {
            pause.until = pause.until.min(now);
        }
    }

    fn begin(&mut self, now: Instant, prefix: &Bytes, length: Duration) {
        self.0.retain(|pause| now < pause.until + pause.until.since(pause.since));
        let until = now + length.min(LONGEST);
        if let Some(pause) = self.0.iter_mut().find(|pause| pause.prefix == *prefix) {
            if now < pause.until {
                pause.until = pause.until.max(until).min(pause.since + LONGEST);
            }
        } else if self.0.len() < MAX_PREFIXES {
            self.0.push(Pause { prefix: prefix.clone(), since: now, until });
        }
    }

    /// Whether the transaction writes keys that are paused.
    pub fn reject(&self, now: Instant, prepare: &Prepare) -> bool {
        let writes =
            || prepare.part.then.iter().chain(&prepare.part.otherwise).filter(|action| Action::is_write(action));
        let mut pauses = self.0.iter().filter(|pause| now < pause.until);
        pauses.any(|pause| writes().any(|action| action.key().bytes().starts_with(&pause.prefix)))
    }
}

#[cfg(test)]
mod tests {
    use annulus_types::id::PartitionId;
    use annulus_types::key::Key;
    use annulus_types::txn::Name;

    use super::*;
    use crate::partition::TxnQuery;
    use crate::partition::txn::{Id, Part};

    fn scan(prefix: &'static str, pause_ms: u64) -> Scan {
        let txns = Some(TxnQuery { pause_us: pause_ms * 1000, ..TxnQuery::default() });
        Scan { prefix: prefix.into(), after: None, limit: 1, values: false, sizes: false, txns }
    }

    fn prepare(action: Action) -> Prepare {
        Prepare {
            id: Id { name: Name::made_up(1), coordinator: 1, attempt: 0 },
            priority: 0,
            digest: [0; 32],
            anchor: PartitionId(0),
            participants: Vec::new(),
            without_else: true,
            is_patient: false,
            part: Part { then: vec![action], ..Part::default() },
        }
    }

    #[test]
    fn pause_rejects_writes_under_the_prefix_then_cools_down() {
        let key = |key: &'static str| Key::new(key.into()).expect("a short key");
        let (write, read) = (prepare(Action::Delete { key: key("a/1") }), prepare(Action::Get { key: key("a/1") }));
        let other = prepare(Action::Delete { key: key("b") });
        let at = |ms: u64| Instant(ms * 1000);
        let mut pauses = ScanPauses::default();
        pauses.follow(at(0), &scan("a/", 0));
        assert!(!pauses.reject(at(0), &write));
        pauses.follow(at(0), &scan("a/", 20));
        assert!(pauses.reject(at(19), &write) && !pauses.reject(at(20), &write));
        assert!(!pauses.reject(at(19), &read) && !pauses.reject(at(19), &other));
        pauses.follow(at(30), &scan("a/", 20));
        assert!(!pauses.reject(at(30), &write), "no pause during the cooldown");
        pauses.follow(at(40), &scan("a/", 300));
        pauses.follow(at(300), &scan("a/", 900));
        assert!(pauses.reject(at(539), &write) && !pauses.reject(at(540), &write), "the length of a pause is limited");
    }

    #[test]
    fn final_query_of_a_listing_ends_its_pause() {
        let write = prepare(Action::Delete { key: Key::new("a/1".into()).expect("a short key") });
        let at = |ms: u64| Instant(ms * 1000);
        let mut pauses = ScanPauses::default();
        pauses.follow(at(0), &scan("a/", 300));
        let query = TxnQuery { after_index: Some(1), ..TxnQuery::default() };
        pauses.follow(at(10), &Scan { txns: Some(query), ..scan("b/", 0) });
        assert!(pauses.reject(at(10), &write));
        pauses.follow(at(10), &Scan { txns: Some(query), ..scan("a/", 0) });
        assert!(!pauses.reject(at(10), &write));
        pauses.follow(at(20), &scan("a/", 300));
        assert!(pauses.reject(at(20), &write));
    }
}
