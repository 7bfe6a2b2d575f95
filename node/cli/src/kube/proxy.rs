//! What members and sidecars answer themselves, by way of the API server: it reaches pods that this machine does not.

use annulus_client::admin::Plan;
use annulus_crds::storage_cluster::MemberStatus;
use bytes::Bytes;
use http::{Method, StatusCode};
use kube::Error;

use super::connect::{Asked, Server, within};

/// The port for the operator.
const ADMIN_PORT: u16 = 7071;
/// Members that are asked before the question is given up.
const TRIED: usize = 3;

/// What a member answers at this path of its port for the operator.
pub(super) async fn get(server: &Server, pod: &str, path: &str) -> Result<String, Asked> {
    get_at(server, pod, ADMIN_PORT, path).await
}

/// What a pod answers at this path of one of its ports.
pub(super) async fn get_at(server: &Server, pod: &str, port: u16, path: &str) -> Result<String, Asked> {
    let path = through_api_server(server, pod, port, path);
    let request = http::Request::get(path).body(Vec::new()).map_err(|error| Asked::Refused(Error::HttpError(error)))?;
    within(server.client.request_text(request)).await
}

/// Sends a request to the admin port of a member. Returns status and body, also of an error. The caller limits the time.
pub(super) async fn send(
    server: &Server,
    pod: &str,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> Result<(StatusCode, Bytes), Error> {
    let request = http::Request::builder().method(method).uri(through_api_server(server, pod, ADMIN_PORT, path));
    let response = server.client.send(request.body(body.into()).map_err(Error::HttpError)?).await?;
    Ok((response.status(), response.into_body().collect_bytes().await?))
}

fn through_api_server(server: &Server, pod: &str, port: u16, path: &str) -> String {
    format!("/api/v1/namespaces/{}/pods/{pod}:{port}/proxy/{path}", server.namespace)
}

/// The store's own plan, from the first of its members that tells it; else why the last one did not.
pub(super) async fn plan(server: &Server, members: &[MemberStatus]) -> Result<Plan, String> {
    let mut why = "no member is ready".to_owned();
    for member in members.iter().filter(|member| member.ready).take(TRIED) {
        why = match get(server, &member.name, "admin/v1/plan").await {
            Ok(text) => match serde_json::from_str(&text) {
                Ok(plan) => return Ok(plan),
                Err(error) => format!("{} told what can't be read: {error}", member.name),
            },
            Err(error) => format!("{}: {error}", member.name),
        };
    }
    Err(why)
}
