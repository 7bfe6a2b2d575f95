//! Limits the applied log entries that a lane keeps in memory for lagging followers.
//!
//! # Why the log is kept for followers
//!
//! A follower that needs a compacted entry gets a snapshot, and then needs all entries after that snapshot. An even
//! share of 16 MiB is only about 130 KB for each of 128 groups. Under steady writes, a rate-limited snapshot would be
//! outdated on arrival, and so would each later one. So a leader also keeps the entries that its followers need, up to
//! 64 MiB per lane, shared with max-min fairness. What does not fit goes to the disk (see `catch_up`).
//! `annulus_lane_log_bytes` and `annulus_lane_stored_log_bytes` show both amounts.
//!
//! A larger share for all groups would mostly waste memory. The WAL cannot supply the entries, because it interleaves
//! all groups and is deleted at each checkpoint. Throttling writes would make clients pay for moves.
//!
//! The cost is that a follower that is down makes its leaders keep up to 64 MiB per lane, and a quarter more between two
//! compactions. In return, it needs no snapshot if it is back in time and finds the same leader. A new leader has
//! only its even share.

/// Memory for the entries that a lane keeps after they are applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBudget {
    /// Divided evenly among all groups, whether they need it or not.
    pub everyone_bytes: usize,
    /// Divided among the groups led here whose followers still need entries.
    pub needed_bytes: usize,
}

impl Default for LogBudget {
    fn default() -> Self {
        Self { everyone_bytes: 16 << 20, needed_bytes: 64 << 20 }
    }
}

impl LogBudget {
    /// Given the needs of all groups, returns a function from a group's need to its budget, in bytes.
    pub(crate) fn share(self, mut needs: Vec<usize>) -> impl Fn(usize) -> usize {
        let everyone = self.everyone_bytes / needs.len().max(1);
        needs.sort_unstable();
        // Max-min fairness: a group that needs less than an even share leaves the rest to the others.
        let (mut left, mut level) = (self.needed_bytes, usize::MAX);
        for (at, need) in needs.iter().enumerate() {
            let even = left / (needs.len() - at);
            if *need > even {
                level = even;
                break;
            }
            left -= need;
        }
        move |need| need.min(level).max(everyone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_is_shared_with_max_min_fairness() {
        let budget = LogBudget { everyone_bytes: 40, needed_bytes: 100 };
        let kept = |needs: &[usize]| {
            let share = budget.share(needs.to_vec());
            needs.iter().map(|need| share(*need)).collect::<Vec<_>>()
        };
        assert_eq!(kept(&[0, 0, 0, 0]), [10, 10, 10, 10]);
        assert_eq!(kept(&[0, 70, 30, 0]), [10, 70, 30, 10]);
        assert_eq!(kept(&[0, 20, 1000, 0]), [10, 20, 80, 10]);
        assert_eq!(kept(&[500, 20, 1000, 30]), [26, 20, 26, 26]);
        assert_eq!(kept(&[1000]), [100]);
        assert_eq!(kept(&[]), [0; 0]);
    }
}
