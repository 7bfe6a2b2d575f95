//! The state that all components of a run share: time, randomness, the network, and observations for the checks.

use std::sync::Arc;

use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::partition::Page;
use annulus_core::partition::lock::View as LockView;

use crate::admin::AdminResponse;
use crate::events::Events;
use crate::faults::Counters;
use crate::keyspaces::record::Record;
use crate::network::Network;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::slow::episode::Episode;
use crate::trace::Trace;
use crate::watches::truth::Truth;
use crate::work::{Meter, Work};

/// State shared by all components of a run.
pub struct Environment {
    pub events: Events,
    pub rng: Rng,
    pub trace: Trace,
    pub network: Network,
    pub counters: Counters,
    /// Replica contents that have not been checked yet.
    pub probed: Vec<Probed>,
    /// Elections (group, term, member) that have not been checked yet.
    pub elected: Vec<(GroupId, u64, usize)>,
    /// Applied maps that have not been checked yet.
    pub maps: Vec<Arc<Map>>,
    /// Admin responses that the operator has not collected yet.
    pub responses: Vec<(u64, AdminResponse)>,
    pub work: Work,
    pub meter: Meter,
    /// The applied entries, in runs with watches.
    pub truth: Truth,
    /// Only runs with keyspaces have it.
    pub keyspaces: Option<Record>,
    pub episode: Option<Episode>,
}

impl Environment {
    /// Creates the initial environment, with tracing disabled.
    pub fn new(scenario: &Scenario, rng: Rng) -> Self {
        Self {
            events: Events::default(),
            network: Network::new(scenario.latency_us),
            rng,
            trace: Trace::silent(),
            counters: Counters::default(),
            probed: Vec::new(),
            elected: Vec::new(),
            maps: Vec::new(),
            responses: Vec::new(),
            work: Work::default(),
            meter: Meter::NONE,
            truth: Truth::default(),
            keyspaces: None,
            episode: None,
        }
    }

    pub(crate) fn keyspaces(&mut self) -> &mut Record {
        self.keyspaces.as_mut().expect("the run has keyspaces")
    }
}

/// The result of scanning one replica.
#[derive(Debug)]
pub struct Probed {
    pub member: usize,
    /// Identifies the member's process, and the replica within that process.
    pub life: (u64, u64),
    pub group: GroupId,
    pub contents: Contents,
}

/// All keys or all locks of a replica.
#[derive(Debug)]
pub enum Contents {
    Keys(Page),
    Locks(Vec<LockView>),
}
