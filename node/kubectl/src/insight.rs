//! `kube top`, `usage`, `slow` and `audit`: reads the reports through the admin port of a member.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_command::exit::Failure;
use annulus_command::troubleshooting;
use annulus_insight::{Command, Source, unsupported};
use http::StatusCode;

use crate::args::ClusterOption;
use crate::cluster::Cluster;
use crate::connect::Server;
use crate::members::{ADMIN_PORT, Members, SHORT_TIMEOUT};
use crate::port_error::Error;
use crate::ports::Request;

const MAX_TRIED_MEMBERS: usize = 3;

struct Pods<'a> {
    cluster: &'a Cluster,
    members: Members<'a>,
}

/// Runs one of the commands.
pub(crate) async fn run(server: &Server, command: &Command<ClusterOption>) -> Result<(), Failure> {
    let cluster = server.cluster(command.selection().cluster.as_deref()).await?;
    command.run(&Pods { cluster: &cluster, members: Members::of(server, &cluster) }).await
}

impl Source for Pods<'_> {
    async fn get(&self, path: &str, needs: Duration) -> Result<Vec<u8>, Failure> {
        let mut candidates = Vec::from_iter(self.cluster.members());
        candidates.sort_by_key(|member| !member.ready);
        let mut last = Failure::Unavailable("the store has no members yet".to_owned());
        for name in candidates.iter().take(MAX_TRIED_MEMBERS).map(|member| member.name.as_str()) {
            let unavailable =
                |reason| Failure::Unavailable(format!("{name}: {reason}")).see(troubleshooting::FIRST_STEPS);
            last = match self.members.send(Request::get(name, ADMIN_PORT, path), needs + SHORT_TIMEOUT).await {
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
