//! `kube pause` and `kube resume`: set `spec.paused`.

use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::args::ClusterName;
use super::connect::Server;
use crate::exit::Failure;

/// Pauses or resumes reconciliation of a cluster.
pub(super) async fn run(server: &Server, selection: &ClusterName, paused: bool) -> Result<(), Failure> {
    let cluster = server.cluster(selection.cluster.as_deref()).await?;
    let shown = format!("{}/{}", cluster.namespace, cluster.name);
    if cluster.paused == paused {
        eprintln!("{shown} is {}", if paused { "already paused" } else { "not paused" });
        return Ok(());
    }
    let patch = Patch::Merge(json!({"spec": {"paused": paused}}));
    let parameters = PatchParams { field_manager: Some(super::MANAGER.to_owned()), ..PatchParams::default() };
    let api = server.clusters();
    server.write("change the StorageCluster", api.patch(&cluster.name, &parameters, &patch)).await?;
    eprintln!("{shown} {}", if paused { PAUSED } else { "is resumed" });
    Ok(())
}

const PAUSED: &str = "is paused. Until `kubectl annulus resume`, the operator makes no changes and does not recreate pods. Changes \
 that the store has already started continue.";
