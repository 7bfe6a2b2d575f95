//! `kube sidecars`: lists pods with a sidecar and their lock counts, and pods whose sidecar is missing.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use annulus_api::route::Route;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format};
use annulus_crds::inject;
use annulus_crds::security::split_reference;
use futures_util::stream::{self, StreamExt};
use http::StatusCode;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::connect::Server;
use crate::members::Members;
use crate::port_error::Error;
use crate::ports::Request;
use crate::{args, missing_sidecars, operator};

/// Pods per list request.
const PAGE: u32 = 500;
const MAX_PODS: usize = 10_000;
/// Maximum number of concurrent requests to sidecars.
const CONCURRENCY: usize = 16;
/// Timeout for one sidecar.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for all sidecars. The remaining ones are skipped.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(20);

/// A pod with a sidecar.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct Row {
    pod: String,
    node: String,
    /// Version reported by the sidecar, or else the version of the operator that injected it.
    version: String,
    /// `NAME`, or `NAME.NAMESPACE` for a store of another namespace.
    cluster: String,
    /// Whether it uses TLS and sends a token.
    credentials: bool,
    /// Whether it has no credentials, although new sidecars of its store get them.
    #[serde(skip)]
    needs_restart: bool,
    /// Whether the sidecar does not show its locks to this user.
    #[serde(skip)]
    hides_locks: bool,
    /// Whether it runs and reaches the store. A sidecar has no readiness probe, so its container is ready in any case.
    ready: bool,
    /// Whether the sidecar has responded to the probe of its connection to the store.
    #[serde(skip)]
    is_probed: bool,
    /// Reason why it does not reach the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    /// The pod's phase, such as `Running`.
    phase: String,
    /// Number of held locks, if known.
    locks: Option<usize>,
    /// Reason why `locks` is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    silent: Option<String>,
    #[serde(skip)]
    port: u16,
}

/// The fields of `/sidecar/locks` that this command uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LocksResponse {
    version: String,
    locks: Vec<serde::de::IgnoredAny>,
}

/// Runs `kube sidecars`.
pub(crate) async fn run(server: &Server, arguments: &args::Sidecars) -> Result<(), Failure> {
    let (mut rows, is_cut) = listed(server, arguments.cluster.as_deref()).await?;
    fetch_locks(server, &mut rows).await;
    add_store_details(server, &mut rows).await;
    let (missing, unchecked) = missing_sidecars::find(server, arguments.cluster.as_deref()).await?;
    let mut out = io::stdout().lock();
    match arguments.output {
        Format::Json => {
            let found = serde_json::json!({"namespace": server.namespace, "sidecars": rows, "missing": missing});
            serde_json::to_writer(&mut out, &found).map_err(io::Error::from)?;
            writeln!(out)?;
        }
        Format::Text => {
            let mut lines = screen(&rows, &server.namespace, arguments.cluster.as_deref());
            if !missing.is_empty() {
                lines.push(String::new());
                lines.extend(missing_sidecars::screen(&missing));
            }
            for line in lines {
                writeln!(out, "{line}")?;
            }
        }
    }
    if !missing.is_empty() {
        // Without an operator, new pods get no sidecar either.
        operator::warn(server, None).await;
    }
    if let Some(check) = unchecked {
        eprintln!("annulus: not checked: {check}");
    }
    if is_cut {
        eprintln!("annulus: there are more than {MAX_PODS} pods; specify a cluster to shorten the list");
    }
    Ok(out.flush()?)
}

/// The pods of the namespace that have a sidecar, and whether there are more.
async fn listed(server: &Server, cluster: Option<&str>) -> Result<(Vec<Row>, bool), Failure> {
    let api = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
    let store = cluster.map(|cluster| split_reference(cluster, &server.namespace));
    let is_wanted = |row: &Row| store.is_none_or(|store| store == split_reference(&row.cluster, &server.namespace));
    let selector = store.map_or(inject::SIDECAR.to_owned(), |(name, _)| format!("{}={name}", inject::SIDECAR));
    let mut parameters = ListParams::default().labels(&selector).limit(PAGE);
    let mut rows = Vec::new();
    loop {
        let page = server.read("list pods", api.list(&parameters)).await?;
        rows.extend(page.items.iter().map(row).filter(is_wanted));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(_) if rows.len() >= MAX_PODS => return Ok((rows, true)),
            Some(token) => parameters = parameters.continue_token(&token),
            None => return Ok((rows, false)),
        }
    }
}

fn row(pod: &Pod) -> Row {
    let status = pod.status.clone().unwrap_or_default();
    let sidecar = |status: &&ContainerStatus| status.name == inject::CONTAINER;
    let ready = status.init_container_statuses.iter().flatten().find(sidecar).is_some_and(|status| status.ready);
    let port = pod.annotations().get(inject::STATUS_PORT).and_then(|port| port.parse().ok());
    let phase = if pod.metadata.deletion_timestamp.is_some() { Some("Terminating".to_owned()) } else { status.phase };
    let store = [inject::SIDECAR, inject::CLUSTER_NAMESPACE].map(|label| pod.labels().get(label).cloned());
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    Row {
        pod: pod.name_any(),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        version: pod.annotations().get(inject::VERSION).cloned().unwrap_or_default(),
        cluster: store.into_iter().flatten().collect::<Vec<_>>().join("."),
        credentials: volumes.any(|volume| volume.name == inject::CREDENTIALS),
        needs_restart: false,
        hides_locks: false,
        ready,
        is_probed: false,
        problem: None,
        phase: phase.unwrap_or_default(),
        locks: None,
        silent: None,
        port: port.unwrap_or(inject::DEFAULT_STATUS_PORT),
    }
}

/// Fetches the readiness and the locks of all running sidecars concurrently.
async fn fetch_locks(server: &Server, rows: &mut [Row]) {
    let running = rows.iter_mut().filter(|row| matches!(row.phase.as_str(), "Running" | "Terminating"));
    let mut requests = stream::iter(running)
        .map(async |row| {
            let get = async |route: Route| {
                let request = Request::get(&row.pod, row.port, route.path());
                let response = timeout(REQUEST_TIMEOUT, request.send(server, None)).await;
                response.unwrap_or_else(|_| Err(Error::Failed(timeout_message())))
            };
            let (response, probe) = tokio::join!(get(Route::Kept), get(Route::Ready));
            if let Ok(probe) = probe {
                apply_probe(row, probe.status, &probe.body);
            }
            row.hides_locks = match &response {
                Ok(response) => response.status == StatusCode::FORBIDDEN,
                Err(error) => matches!(error, Error::Forbidden { .. }),
            };
            apply_response(row, response.and_then(|response| response.text()).map_err(|error| error.to_string()));
        })
        .buffer_unordered(CONCURRENCY);
    // After the timeout, the remaining lock counts stay unknown.
    let _ = timeout(TOTAL_TIMEOUT, async { while requests.next().await.is_some() {} }).await;
}

/// Adds what only the stores know: the locks that sidecars hide, and whether sidecars should have credentials.
async fn add_store_details(server: &Server, rows: &mut [Row]) {
    let mut by_store = BTreeMap::<String, Vec<&mut Row>>::new();
    for row in rows.iter_mut().filter(|row| row.hides_locks || !row.credentials) {
        by_store.entry(row.cluster.clone()).or_default().push(row);
    }
    for (reference, mut rows) in by_store {
        let (name, namespace) = split_reference(&reference, &server.namespace);
        let server = server.in_namespace(namespace);
        let cluster = server.cluster(Some(name)).await;
        for row in rows.iter_mut().filter(|row| !row.credentials && row.phase == "Running") {
            row.needs_restart = cluster.as_ref().is_ok_and(|cluster| cluster.sidecars_use_tls);
        }
        rows.retain(|row| row.hides_locks);
        if rows.is_empty() {
            continue;
        }
        let counts = match &cluster {
            Ok(cluster) => Members::of(&server, cluster).locks_by_owner().await.map_err(|error| error.to_string()),
            Err(failure) => Err(failure.to_string()),
        };
        for row in rows {
            row.locks = counts.as_ref().ok().map(|counts| counts.get(&row.pod).copied().unwrap_or_default());
            row.silent = counts.as_ref().err().map(|reason| {
                format!("you need the permission to get and create pods/portforward. Counting them in the store failed too: {reason}")
            });
        }
    }
}

fn timeout_message() -> String {
    format!("no response within {} s", REQUEST_TIMEOUT.as_secs())
}

/// Any other response comes from the proxy of the API server.
fn apply_probe(row: &mut Row, status: StatusCode, body: &[u8]) {
    let problem = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    row.problem = problem["detail"].as_str().filter(|_| status == StatusCode::SERVICE_UNAVAILABLE).map(str::to_owned);
    row.is_probed = status.is_success() || row.problem.is_some();
    row.ready &= row.problem.is_none();
}

fn apply_response(row: &mut Row, body: Result<String, String>) {
    match body.and_then(|text| serde_json::from_str::<LocksResponse>(&text).map_err(|error| error.to_string())) {
        Ok(parsed) => {
            row.locks = Some(parsed.locks.len());
            if !parsed.version.is_empty() {
                row.version = parsed.version;
            }
        }
        Err(why) => row.silent = Some(why),
    }
}

/// Formats the table, followed by notes on unknown lock counts and missing credentials.
fn screen(rows: &[Row], namespace: &str, cluster: Option<&str>) -> Vec<String> {
    if rows.is_empty() {
        let of = cluster.map(|cluster| format!(" of {cluster}")).unwrap_or_default();
        return vec![format!(
            "no pod of namespace {namespace} has a sidecar{of}; to add one, annotate the pod with {}: CLUSTER",
            inject::INJECT
        )];
    }
    let or_dash = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let cells = |row: &Row| {
        vec![
            row.pod.clone(),
            or_dash(&row.node),
            or_dash(&row.version),
            or_dash(&row.cluster),
            match (row.phase.as_str(), row.ready) {
                ("Running", true) if row.is_probed => "yes".to_owned(),
                ("Running", true) => "unknown".to_owned(),
                ("Running", false) => "NO".to_owned(),
                (phase, _) => or_dash(phase),
            },
            row.locks.map_or_else(|| "-".to_owned(), |locks| locks.to_string()),
        ]
    };
    let head = ["pod", "node", "version", "cluster", "ready", "locks"];
    let mut lines = output::table(&head, &[5], &rows.iter().map(cells).collect::<Vec<_>>());
    if let Some((pod, why)) = rows.iter().find_map(|row| Some((&row.pod, row.problem.as_ref()?))) {
        lines.extend([String::new(), format!("{pod} can't reach the store: {}", output::escape_line(why.as_bytes()))]);
    }
    let mut silent = rows.iter().filter_map(|row| Some((&row.pod, row.silent.as_ref()?)));
    if let Some((pod, why)) = silent.next() {
        let more = match silent.count() {
            0 => String::new(),
            1 => " (and 1 more pod)".to_owned(),
            more => format!(" (and {more} more pods)"),
        };
        lines.extend([String::new(), format!("{pod} does not report its locks: {why}{more}")]);
    }
    if rows.iter().any(|row| row.hides_locks && row.locks.is_some()) {
        let note = "For sidecars that deny access, the table counts the store's locks whose owner is the pod's name.";
        lines.extend([String::new(), note.to_owned()]);
    }
    let plain: Vec<&str> = rows.iter().filter(|row| row.needs_restart).map(|row| row.pod.as_str()).collect();
    if !plain.is_empty() {
        let note = "These sidecars have no credentials, which an Authenticated store requires. Create their pods again";
        lines.extend([String::new(), format!("{note}: {}", plain.join(", "))]);
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, change: impl FnOnce(&mut Value)) -> Row {
        let mut pod = json!({
            "metadata": {"name": name, "labels": {"annulus.dev/sidecar": "demo"},
                         "annotations": {"annulus.dev/sidecar-version": "0.4.0"}},
            "spec": {"nodeName": "worker-a", "containers": []},
            "status": {"phase": "Running", "initContainerStatuses": [
                {"name": "annulus-sidecar", "ready": true, "restartCount": 0, "image": "", "imageID": ""},
            ]},
        });
        change(&mut pod);
        row(&serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn pods_are_listed_with_their_locks_or_an_error() {
        let mut rows = [
            pod("web-1", |_| {}),
            pod("web-2", |pod| pod["status"]["initContainerStatuses"][0]["ready"] = json!(false)),
            pod("job-1", |pod| pod["status"]["phase"] = json!("Succeeded")),
            pod("web-3", |pod| pod["metadata"]["deletionTimestamp"] = json!("2026-01-02T03:04:05Z")),
            pod("web-4", |pod| (pod["spec"], pod["status"]) = (Value::Null, Value::Null)),
        ];
        apply_response(
            &mut rows[0],
            Ok(json!({"version": "0.5.0", "owner": "web-1", "locks": [{"name": "a"}, {"name": "b"}]}).to_string()),
        );
        apply_probe(&mut rows[0], StatusCode::OK, b"ready");
        apply_response(&mut rows[1], Err(timeout_message()));
        apply_response(&mut rows[3], Ok("junk".to_owned()));
        let screen = screen(&rows, "shop", None);
        let golden = "
            pod    node      version  cluster  ready        locks
            web-1  worker-a  0.5.0    demo     yes              2
            web-2  worker-a  0.4.0    demo     NO               -
            job-1  worker-a  0.4.0    demo     Succeeded        -
            web-3  worker-a  0.4.0    demo     Terminating      -
            web-4  -         0.4.0    demo     -                -

            web-2 does not report its locks: no response within 3 s (and 1 more pod)";
        assert_eq!(screen, golden.lines().skip(1).map(str::trim).collect::<Vec<_>>(), "\n{}", screen.join("\n"));
    }

    #[test]
    fn a_sidecar_is_ready_only_if_it_reaches_the_store() {
        let mut rows = [pod("cut-off", |_| {}), pod("silent", |_| {})];
        apply_probe(&mut rows[0], StatusCode::SERVICE_UNAVAILABLE, br#"{"detail": "no leader responded in time"}"#);
        apply_probe(&mut rows[1], StatusCode::SERVICE_UNAVAILABLE, br#"{"kind": "Status"}"#);
        let lines = screen(&rows, "shop", None);
        assert!(lines[1].contains(" NO ") && lines[2].contains(" unknown "), "{lines:?}");
        assert_eq!(lines[4], "cut-off can't reach the store: no leader responded in time");
    }

    #[test]
    fn the_status_port_is_the_one_that_the_pod_names() {
        assert_eq!(pod("a", |_| {}).port, 7071);
        for (text, port) in [("8071", 8071), ("x", 7071)] {
            let row = pod("a", |pod| pod["metadata"]["annotations"]["annulus.dev/sidecar-status-port"] = json!(text));
            assert_eq!(row.port, port);
        }
    }

    #[test]
    fn an_empty_list_explains_how_to_add_a_sidecar() {
        assert!(screen(&[], "shop", Some("demo"))[0].contains("annulus.dev/inject: CLUSTER"));
    }
}
