//! The input that the main rounds, the security rounds and the backup rounds share.

use std::sync::Arc;

use annulus_crds::StorageCluster;
use kube::Client;
use kube::runtime::events::Recorder;

use crate::caches::Caches;
use crate::metrics::Metrics;
use crate::observe::Defaults;
use crate::security::state::State;
use crate::stores::Stores;

/// Clients and state that all rounds share.
pub struct Context {
    pub client: Client,
    pub caches: Caches,
    pub stores: Arc<dyn Stores>,
    pub defaults: Defaults,
    pub recorder: Recorder,
    pub metrics: Arc<Metrics>,
    /// The generation of the operator's lease.
    pub fence: u64,
    /// Certificates and keys, which the security rounds keep current.
    pub security: Arc<State>,
}

impl Context {
    /// Returns a client with the credentials for this store, for use in one round.
    pub fn stores_of(&self, resource: &StorageCluster) -> Arc<dyn Stores> {
        Arc::clone(&self.stores).with_credentials(self.security.credentials(resource))
    }
}
