//! Runs `kube locks` and the commands of `annulus_insight` against any member.

use std::sync::OnceLock;
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_client::lock::Page;
use annulus_command::exit::Failure;
use annulus_command::locks::Locks;
use annulus_command::troubleshooting;
use annulus_insight::{Command, Source, keyspace_locks, outcome_unknown, parameter, unsupported};
use http::{Method, StatusCode};

use crate::args::ClusterOption;
use crate::cluster::Cluster;
use crate::connect::Server;
use crate::members::{ADMIN_PORT, CLIENT_PORT, Members, SHORT_TIMEOUT};
use crate::port_error::Error;
use crate::ports::Request;

const MAX_TRIED_MEMBERS: usize = 3;

struct Pods<'a> {
    cluster: &'a Cluster,
    members: Members<'a>,
    port: u16,
    /// The first member that has responded.
    responsive: OnceLock<String>,
}

impl<'a> Pods<'a> {
    fn new(server: &'a Server, cluster: &'a Cluster, port: u16) -> Self {
        Self { cluster, members: Members::of(server, cluster), port, responsive: OnceLock::new() }
    }
}

/// Runs one of the commands.
pub(crate) async fn run(server: &Server, command: &Command<ClusterOption>) -> Result<(), Failure> {
    let cluster = server.cluster(command.selection().cluster.as_deref()).await?;
    command.run(&Pods::new(server, &cluster, ADMIN_PORT)).await
}

/// Lists locks.
pub(crate) async fn locks(server: &Server, arguments: &Locks<ClusterOption>) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.store.cluster.as_deref()).await?;
    if let Some(keyspace) = &arguments.keyspace {
        return keyspace_locks(&Pods::new(server, &cluster, ADMIN_PORT), keyspace, arguments).await;
    }
    let pods = Pods::new(server, &cluster, CLIENT_PORT);
    let first = format!("{}?limit=1000&prefix={}", Route::Locks.path(), parameter(&arguments.prefix()));
    let mut next = Some(first.clone());
    let read = async || {
        let Some(path) = next.take() else { return Ok(None) };
        let page = Page::from_json(&pods.get(&path, SHORT_TIMEOUT).await?)?;
        next = page.cursor.as_ref().map(|cursor| format!("{first}&cursor={}", parameter(cursor.as_bytes())));
        Ok(Some(page))
    };
    arguments.print(read).await
}

impl Source for Pods<'_> {
    async fn get(&self, path: &str, needs: Duration) -> Result<Vec<u8>, Failure> {
        let mut candidates = Vec::from_iter(self.cluster.members());
        candidates.sort_by_key(|member| !member.ready);
        let mut last = Failure::Unavailable("the store has no members yet".to_owned());
        for name in candidates.iter().take(MAX_TRIED_MEMBERS).map(|member| member.name.as_str()) {
            let unavailable =
                |reason| Failure::Unavailable(format!("{name}: {reason}")).see(troubleshooting::FIRST_STEPS);
            last = match self.members.send(Request::get(name, self.port, path), needs + SHORT_TIMEOUT).await {
                Ok(response) if response.status.is_success() => {
                    self.responsive.get_or_init(|| name.to_owned());
                    return Ok(response.body.into());
                }
                Ok(response) => match response.problem() {
                    Some(problem) if problem.ends_with(Kind::UnknownPath.slug()) => unsupported(),
                    Some(_)
                        if response.status.is_client_error() && response.status != StatusCode::TOO_MANY_REQUESTS =>
                    {
                        return Err(Failure::Refused(response.reason()));
                    }
                    _ => unavailable(response.reason()),
                },
                Err(error @ Error::Forbidden { .. }) => return Err(Failure::Refused(error.to_string())),
                Err(Error::Failed(reason)) => unavailable(reason),
            };
        }
        Err(last)
    }

    /// Uses the member that has shown the watch or the lease, because a second one can't be tried.
    async fn delete(&self, path: &str, needs: Duration) -> Result<Vec<u8>, Failure> {
        let name = self.responsive.get().ok_or_else(|| Failure::Unavailable("no member has responded".to_owned()))?;
        let request = Request { method: Method::DELETE, ..Request::get(name, self.port, path) };
        let response = self.members.send(request, needs + SHORT_TIMEOUT).await.map_err(|error| match error {
            Error::Forbidden { .. } => Failure::Refused(error.to_string()),
            Error::Failed(reason) => outcome_unknown(&format!("{name}: {reason}")),
        })?;
        let reason = format!("{name}: {}", response.reason());
        match response.status {
            status if status.is_success() => Ok(response.body.into()),
            StatusCode::TOO_MANY_REQUESTS => Err(Failure::Unavailable(reason)),
            // The proxy of the API server also sends this status after it has forwarded a request.
            StatusCode::SERVICE_UNAVAILABLE if response.problem().is_some() => Err(Failure::Unavailable(reason)),
            status if status.is_client_error() => Err(Failure::Refused(response.reason())),
            _ => Err(outcome_unknown(&reason)),
        }
    }
}
