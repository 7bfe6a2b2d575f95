//! `kube top`, `usage`, `slow`, `audit` and `locks`: reads a report from any member.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_client::lock::Page;
use annulus_command::exit::Failure;
use annulus_command::locks::Locks;
use annulus_command::troubleshooting;
use annulus_insight::{Command, Source, parameter, unsupported};
use http::StatusCode;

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
}

/// Runs one of the commands.
pub(crate) async fn run(server: &Server, command: &Command<ClusterOption>) -> Result<(), Failure> {
    let cluster = server.cluster(command.selection().cluster.as_deref()).await?;
    command.run(&Pods { cluster: &cluster, members: Members::of(server, &cluster), port: ADMIN_PORT }).await
}

/// Lists locks.
pub(crate) async fn locks(server: &Server, arguments: &Locks<ClusterOption>) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.store.cluster.as_deref()).await?;
    let pods = Pods { cluster: &cluster, members: Members::of(server, &cluster), port: CLIENT_PORT };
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
                Ok(response) if response.status.is_success() => return Ok(response.body.into()),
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
}
