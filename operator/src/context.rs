//! The input that all kinds of rounds share.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::runtime::events::Recorder;

use crate::kubernetes::caches::Caches;
use crate::metrics::Metrics;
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
}

/// Operator settings that apply to all clusters.
#[derive(Clone)]
pub struct Defaults {
    /// Image of members if the StorageCluster does not set one.
    pub node_image: String,
    /// The operator's namespace, which has the keys of the CAs.
    pub operator_namespace: String,
    /// Whether every store gets a NetworkPolicy for its peer and admin ports.
    pub isolates_members: bool,
    /// Whether pods name no user, because the platform assigns one.
    pub omits_user: bool,
    /// Tests replace the clock.
    pub clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Defaults {
    pub(crate) fn now_s(&self) -> i64 {
        (self.clock)().as_second()
    }
}
