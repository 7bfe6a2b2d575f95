//! `annulus kube`: the commands of the kubectl plugin, or their replacement in a build without the feature `kube`.

#[cfg(feature = "kube")]
pub(crate) use annulus_kubectl::{Kube, Plugin, run};

#[cfg(not(feature = "kube"))]
pub(crate) use crate::kube_disabled::{
    args::{Kube, Plugin},
    run,
};
