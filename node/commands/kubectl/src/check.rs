//! `kube check`: verifies all replicas now. The requests go to the members, so it also works without an operator.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use annulus_api::route::Route;
use annulus_client::check::Check;
use annulus_command::check::{self, Store};
use annulus_command::exit::Failure;
use annulus_command::integrity::Findings;
use annulus_command::troubleshooting;
use bytes::Bytes;
use http::{Method, StatusCode};

use crate::cluster::Cluster;
use crate::connect::Server;
use crate::members::{ADMIN_PORT, Members};
use crate::port_error::Error;
use crate::ports::Request;
use crate::{args, integrity};

/// Time for which a member waits for the leaders of the partitions.
const STORE_TIMEOUT: &str = "3s";
/// Time for the whole request, including the token, the tunnel and the handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of members to try for one request.
const MAX_TRIED_MEMBERS: usize = 5;

/// The pods of a store.
struct Pods<'a> {
    server: &'a Server,
    members: Members<'a>,
    /// The latest copy of the resource. Members can be replaced during a check.
    cluster: RefCell<Cluster>,
    /// Position of the member that gets the next request. It advances after each failure.
    next: Cell<usize>,
}

/// Runs the check.
pub(crate) async fn run(server: &Server, arguments: &args::Check) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?;
    let next = Cell::new(cluster.members().iter().position(|member| member.ready).unwrap_or_default());
    let pods = Pods { server, members: Members::of(server, &cluster), cluster: RefCell::new(cluster.clone()), next };
    check::run(&pods, &integrity::platform(&cluster), &arguments.options).await
}

impl Pods<'_> {
    async fn request(&self, method: Method) -> Result<Check, Failure> {
        let names: Vec<String> = self.cluster.borrow().members().iter().map(|member| member.name.clone()).collect();
        let path = format!("{}?timeout={STORE_TIMEOUT}", Route::AdminCheck.path());
        let mut last = "the store has no members yet".to_owned();
        for _ in 0..names.len().min(MAX_TRIED_MEMBERS) {
            let pod = &names[self.next.get() % names.len()];
            let request = Request { pod, port: ADMIN_PORT, method: method.clone(), path: &path, body: Bytes::new() };
            let response = self.members.send(request, REQUEST_TIMEOUT).await;
            match response.as_ref().map(|response| (response.status, response.problem().is_some(), response)) {
                Ok((StatusCode::NOT_FOUND, true, _)) => return Err(check::unsupported()),
                Ok((StatusCode::CONFLICT | StatusCode::FORBIDDEN, true, response)) => {
                    return Err(Failure::Refused(format!("{pod}: {}", response.reason())));
                }
                _ => {}
            }
            match response.and_then(|response| response.json()) {
                Ok(check) => return Ok(check),
                Err(error @ Error::Forbidden { .. }) => return Err(Failure::Refused(error.to_string())),
                Err(Error::Failed(reason)) => last = format!("{pod}: {reason}"),
            }
            self.next.set(self.next.get() + 1);
        }
        Err(Failure::Unavailable(format!("no member responds; {last}")).see(troubleshooting::FIRST_STEPS))
    }
}

impl Store for Pods<'_> {
    async fn start(&self) -> Result<Check, Failure> {
        self.request(Method::POST).await
    }

    async fn progress(&self) -> Result<Check, Failure> {
        self.request(Method::GET).await
    }

    async fn members(&self) -> Findings {
        let name = self.cluster.borrow().name.clone();
        if let Ok(fresh) = self.server.cluster(Some(&name)).await {
            self.cluster.replace(fresh);
        }
        let cluster = self.cluster.borrow().clone();
        crate::checks::findings(&cluster, &self.members).await
    }
}
