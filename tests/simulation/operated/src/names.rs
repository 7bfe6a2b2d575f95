//! The identity of the simulated StorageCluster.

pub(crate) const NAMESPACE: &str = "default";
pub(crate) const NAME: &str = "demo";
