//! `kube recover`: asks a member to recover the store. It works without the operator.

use annulus_api::route::Route;
use annulus_client::node::Status;
use annulus_client::recovery::Preview;
use annulus_command::exit::Failure;
use annulus_command::recovery::{RECOVERY_TIMEOUT, confirm, interrupted, report};
use annulus_command::troubleshooting;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::args;
use crate::cluster::Cluster;
use crate::connect::Server;
use crate::members::{ADMIN_PORT, Members, SHORT_TIMEOUT};
use crate::port_error::Error;
use crate::ports::Request;

const PATH: &str = Route::AdminRecovery.path();

pub(crate) async fn run(server: &Server, arguments: &args::Recover) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?;
    let members = Members::of(server, &cluster);
    let pod = coordinator(&members, &cluster).await?;
    let preview: Preview = call(&members, Request::get(&pod, ADMIN_PORT, PATH)).await?;
    let consequence = "The operator deletes their volumes, unless spec.volumeRetention.whenScaled is Retain.";
    let Some(confirmation) = confirm(&preview, &arguments.confirm, consequence)? else { return Ok(()) };
    let body = serde_json::to_vec(&confirmation).expect("plain fields");
    let request = Request { pod: &pod, port: ADMIN_PORT, method: Method::POST, path: PATH, body: body.into() };
    let recovered = call(&members, request).await.map_err(|failure| match failure {
        Failure::Unavailable(reason) => interrupted(&reason),
        failure => failure,
    })?;
    let selection = format!("{} --namespace {}", cluster.name, cluster.namespace);
    let next = if cluster.paused {
        format!("The operator replaces the lost members after `kubectl annulus resume {selection}`.")
    } else {
        format!(
            "The operator replaces the lost members and replicas. `kubectl annulus status {selection} --watch` shows the progress."
        )
    };
    report(&preview, &recovered, &next, arguments.confirm.output)
}

/// The pod of the member with the newest map.
async fn coordinator(members: &Members<'_>, cluster: &Cluster) -> Result<String, Failure> {
    let store = cluster.status.as_ref().and_then(|status| status.cluster_id.as_deref());
    let is_ours = |status: &Status| status.cluster.is_some_and(|id| store.is_none_or(|store| id.to_string() == store));
    let ask = async |pod: &str| {
        members.send(Request::get(pod, ADMIN_PORT, Route::AdminStatus.path()), SHORT_TIMEOUT).await?.json::<Status>()
    };
    let responses = join_all(cluster.members().iter().map(|member| ask(&member.name))).await;
    let with_data = responses.iter().flatten().filter(|status| is_ours(status));
    if let Some(newest) = with_data.max_by_key(|status| status.epoch) {
        return Ok(newest.name.clone());
    }
    if let Some(Err(error @ Error::Forbidden { .. })) = responses.first() {
        return Err(Failure::Refused(format!("{error}. Nothing was changed.")));
    }
    let named = cluster.members().iter().zip(&responses);
    let errors =
        named.filter_map(|(member, response)| Some(format!("\n  {}: {}", member.name, response.as_ref().err()?)));
    Err(Failure::Unavailable(format!(
        "a recovery needs a member that has data of the store, and none responds. Nothing was changed.{}",
        errors.collect::<String>()
    ))
    .see(troubleshooting::CANNOT_CONNECT))
}

async fn call<T: DeserializeOwned>(members: &Members<'_>, request: Request<'_>) -> Result<T, Failure> {
    let pod = request.pod;
    let failure = |error| match error {
        Error::Forbidden { .. } => Failure::Refused(format!("{error}. Nothing was changed.")),
        Error::Failed(reason) => Failure::Unavailable(format!("{pod}: {reason}")),
    };
    let response = members.send(request, RECOVERY_TIMEOUT).await.map_err(failure)?;
    match response.status {
        StatusCode::NOT_FOUND if response.problem().is_some() => Err(Failure::Refused(format!(
            "{pod}: its release does not support a recovery. Set a newer spec.image, and delete the pods"
        ))),
        status if status.is_client_error() => Err(Failure::Refused(format!("{pod}: {}", response.reason()))),
        _ => response.json().map_err(failure),
    }
}
