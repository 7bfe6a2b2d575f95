//! `kube recover`: asks a member to recover the store. It works without the operator.

use std::time::Duration;

use annulus_client::node::Status;
use annulus_client::recovery::Preview;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use super::cluster::Cluster;
use super::connect::{Server, chain};
use super::{args, proxy};
use crate::exit::Failure;
use crate::recover::{RECOVERY_TIMEOUT, confirm, interrupted, report};

const PATH: &str = "admin/v1/recovery";
/// Pods on lost nodes never respond.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(server: &Server, arguments: &args::Recover) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.which.cluster.as_deref()).await?;
    let pod = coordinator(server, &cluster).await?;
    let preview: Preview = call(server, &pod, PATH, None, RECOVERY_TIMEOUT).await?;
    let consequence = "The operator deletes their volumes, unless spec.volumeRetention.whenScaled is Retain.";
    let Some(confirmation) = confirm(&preview, &arguments.confirm, consequence)? else { return Ok(()) };
    let body = serde_json::to_vec(&confirmation).expect("plain fields");
    let recovered = call(server, &pod, PATH, Some(body), RECOVERY_TIMEOUT).await.map_err(|failure| match failure {
        Failure::Unavailable(reason) => interrupted(&reason),
        failure => failure,
    })?;
    let which = format!("{} --namespace {}", cluster.name, cluster.namespace);
    let next = if cluster.paused {
        format!("The operator replaces the lost members after `kubectl annulus resume {which}`.")
    } else {
        format!(
            "The operator replaces the lost members and replicas. `kubectl annulus status {which} --watch` shows the progress."
        )
    };
    report(&preview, &recovered, &next, arguments.confirm.output)
}

/// The pod of the member with the newest map.
async fn coordinator(server: &Server, cluster: &Cluster) -> Result<String, Failure> {
    let store = cluster.status.as_ref().and_then(|status| status.cluster_id.as_deref());
    let is_ours = |status: &Status| status.cluster.is_some_and(|id| store.is_none_or(|store| id.to_string() == store));
    let ask = |pod| call::<Status>(server, pod, "admin/v1/status", None, STATUS_TIMEOUT);
    let responses = join_all(cluster.members().iter().map(|member| ask(&member.name))).await;
    let with_data = responses.iter().flatten().filter(|status| is_ours(status));
    if let Some(newest) = with_data.max_by_key(|status| status.epoch) {
        return Ok(newest.name.clone());
    }
    let errors = responses.iter().filter_map(|response| Some(format!("\n  {}", response.as_ref().err()?)));
    Err(Failure::Unavailable(format!(
        "a recovery needs a member that has data of the store, and none responds. Nothing was changed.{}",
        errors.collect::<String>()
    )))
}

/// Sends a POST if there is a body, and otherwise a GET.
async fn call<T: DeserializeOwned>(
    server: &Server,
    pod: &str,
    path: &str,
    body: Option<Vec<u8>>,
    limit: Duration,
) -> Result<T, Failure> {
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let unavailable = |reason: String| Failure::Unavailable(format!("{pod}: {reason}"));
    let sent = timeout(limit, proxy::send(server, pod, method, path, body.unwrap_or_default())).await;
    let sent = sent.map_err(|_| unavailable(format!("no response within {} s", limit.as_secs())))?;
    let (status, body) = sent.map_err(|error| unavailable(chain(&error)))?;
    if status.is_success() {
        return serde_json::from_slice(&body).map_err(|error| unavailable(format!("invalid response: {error}")));
    }
    // Errors of members have `detail`, and those of the API server have `message`.
    let error: Value = serde_json::from_slice(&body).unwrap_or_default();
    let reason = match (error["detail"].as_str(), error["message"].as_str()) {
        (Some(_), _) if status == StatusCode::NOT_FOUND => {
            "its release does not support a recovery. Set a newer spec.image, and delete the pods"
        }
        (Some(reason), _) | (_, Some(reason)) => reason,
        (None, None) => status.as_str(),
    };
    Err(if status.is_client_error() {
        Failure::Refused(format!("{pod}: {reason}"))
    } else {
        unavailable(reason.to_owned())
    })
}
