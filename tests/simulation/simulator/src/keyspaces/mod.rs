//! Keyspaces in the simulator.
//!
//! ```text
//!  generate ─▶ keyspace_client ──requests──▶ members ──committed entries──▶ truth: a state machine beside a naive model
//!                    │ responses                │ serving                     ▲
//!                    ▼                          ▼                             │ content of every revision
//!                  record ◀──revisions───── watcher ──────────────────────────┘
//! ```
//!
//! `restore_client` replaces keyspaces with their `backups`. After a recovery, `log` builds the truth again from the entries that are left.

pub(crate) mod backups;
pub mod coverage;
pub mod generate;
mod log;
pub mod model;
mod reads;
pub mod record;
pub mod sessions;
pub mod truth;
pub mod violation;
pub mod watcher;

use annulus_core::keyspace_watch::Limits;
use annulus_core::partition::keyspace::Name;

use crate::profile::Profile;
use crate::rng::Rng;

/// The keyspaces of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub keyspaces: usize,
    pub clients: usize,
    /// Longest delay between two requests of a client.
    pub think_us: u64,
    pub workload: Workload,
    pub watchers: usize,
    pub limits: Limits,
    pub restore_clients: usize,
    /// Number of times that a keyspace loses the majority of its replicas.
    pub recoveries: usize,
}

/// The content of random requests.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    pub keys: u64,
    /// Size of one value in eight.
    pub large_value_bytes: usize,
    pub quota_bytes: u64,
    /// Whether clients compact. Otherwise the keyspace must compact itself.
    pub compacts: bool,
}

impl Workload {
    /// Enough keys for several portions and pages with small limits.
    pub const SMALL: Self = Self { keys: 24, large_value_bytes: 200, quota_bytes: 1 << 30, compacts: true };
}

impl Plan {
    /// No keyspaces at all.
    pub const NONE: Self = Self {
        keyspaces: 0,
        clients: 0,
        think_us: 0,
        workload: Workload::SMALL,
        watchers: 0,
        restore_clients: 0,
        recoveries: 0,
        limits: Limits { recent_bytes: 0, poll_bytes: 0, batch_bytes: 0 },
    };

    /// Draws a workload. Small limits split revisions, and make watches read from replicas.
    pub fn draw(rng: &mut Rng, profile: Profile) -> Self {
        Self {
            keyspaces: *rng.pick(&[1, 1, 2]),
            clients: *rng.pick(&[4, 8]),
            think_us: *rng.pick(&[20_000, 60_000]),
            workload: Workload { compacts: rng.chance(800), ..Workload::SMALL },
            watchers: 3,
            restore_clients: usize::from(profile == Profile::Restores),
            recoveries: 0,
            limits: Limits {
                recent_bytes: *rng.pick(&[500, 4000, 1 << 20]),
                poll_bytes: *rng.pick(&[1000, 64 << 10]),
                batch_bytes: *rng.pick(&[500, 2000, 64 << 10]),
            },
        }
    }

    /// Returns the keyspace of the client with this number.
    pub(crate) fn name(&self, client: usize) -> Name {
        format!("keyspace-{}", client % self.keyspaces).parse().expect("a valid name")
    }
}
