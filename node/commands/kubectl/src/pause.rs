//! `kube pause` and `kube resume`: set `spec.paused`.

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::args::ClusterName;
use crate::connect::{MANAGER, Server};

/// Pauses or resumes reconciliation of a cluster.
pub(crate) async fn run(server: &Server, selection: &ClusterName, paused: bool) -> Result<(), Failure> {
    let cluster = server.cluster(selection.cluster.as_deref()).await?;
    let shown = format!("{}/{}", cluster.namespace, cluster.name);
    if cluster.paused == paused {
        eprintln!("{shown} is {}", if paused { "already paused" } else { "not paused" });
        return Ok(());
    }
    let patch = Patch::Merge(json!({"spec": {"paused": paused}}));
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let api = server.clusters();
    server.write("change the StorageCluster", api.patch(&cluster.name, &parameters, &patch)).await?;
    eprintln!("{shown} {}", if paused { PAUSED } else { "is resumed" });
    Ok(())
}

const PAUSED: &str = "is paused. Until `kubectl annulus resume`, the operator makes no changes and does not recreate pods. Changes \
 that the store has already started continue.";
