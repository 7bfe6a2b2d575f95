//! Random parameters of the transaction workload.

use std::ops::RangeInclusive;

use crate::profile::Profile;
use crate::rng::Rng;

/// The transaction workload of a run. Probabilities are per mille.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of transaction clients.
    pub txn_clients: usize,
    pub listing_clients: usize,
    pub accounts: usize,
    /// Number of keys for the baton. With 0, there is no baton.
    pub places: usize,
    /// Delay between two operations of a client.
    pub think_us: RangeInclusive<u64>,
    /// Each attempt uses one of these timeouts.
    pub timeouts_ms: [u32; 3],
    /// Probability that a transaction has a client-chosen id.
    pub named: u32,
    /// Probability that a named transaction is sent to two members at once.
    pub twice: u32,
    /// Probability that a named transaction is repeated after it has committed.
    pub repeated: u32,
    /// Probability that a transaction has an `otherwise` branch with reads.
    pub otherwise: u32,
    /// Probability that a transaction also uses the keys of the key-value clients.
    pub mixed: u32,
    /// Probability that a lock holder writes with a transaction.
    pub locked: u32,
    /// Probability that a coordinator checks its conditions first although contention is low.
    pub prechecks: u32,
}

impl Plan {
    /// No transactions at all.
    pub const NONE: Self = Self {
        txn_clients: 0,
        listing_clients: 0,
        accounts: 0,
        places: 0,
        think_us: 0..=0,
        timeouts_ms: [0; 3],
        named: 0,
        twice: 0,
        repeated: 0,
        otherwise: 0,
        mixed: 0,
        locked: 0,
        prechecks: 0,
    };

    /// Draws a workload. Profiles that target other bugs get few transactions, so that these do not hide them.
    pub fn draw(rng: &mut Rng, profile: Profile) -> Self {
        let (txn_clients, think_ms) = match profile {
            // The holds of a slow coordinator would delay the requests through healthy members.
            Profile::SlowMembers => return Self::NONE,
            Profile::Recoveries => return Self::NONE,
            Profile::Transactions | Profile::Moments | Profile::Damage | Profile::Listings => {
                (*rng.pick(&[4, 6, 9]), *rng.pick(&[20, 60, 150]))
            }
            Profile::General => (*rng.pick(&[0, 2, 4]), *rng.pick(&[50, 200])),
            // Write few entries, so that an isolated replica does not fall behind.
            Profile::Bounces => (1, 5000),
            _ => (*rng.pick(&[1, 2]), *rng.pick(&[300, 1000])),
        };
        let timeouts_ms = if profile == Profile::Transactions { [300, 1500, 5000] } else { [300, 1000, 3000] };
        Self {
            txn_clients,
            listing_clients: if profile == Profile::Listings { 3 } else { 0 },
            accounts: *rng.pick(&[2, 4, 6]),
            places: *rng.pick(&[0, 2, 3]),
            think_us: 1000..=think_ms * 1000,
            timeouts_ms,
            named: *rng.pick(&[300, 600, 900]),
            twice: *rng.pick(&[0, 200, 500]),
            repeated: *rng.pick(&[50, 200]),
            otherwise: *rng.pick(&[0, 300]),
            mixed: *rng.pick(&[0, 150, 400]),
            locked: *rng.pick(&[0, 300, 700]),
            prechecks: *rng.pick(&[0, 300, 1000]),
        }
    }
}
