//! `annulus kube …`, and the same as `kubectl annulus …`: what an operator of a store in Kubernetes needs to see and to steer.
//!
//! ```text
//!  status, plan   ◀── the StorageCluster's status, which the operator updates
//!  status         ◀── the operator's Lease, the pods and the members, because that status can be old
//!  drain, undrain ──▶ an annotation of it ─┐
//!  pause, resume  ──▶ a field of its spec ─┴─▶ the operator acts
//!  sidecars       ◀── pods that have one or ask for one, and what each sidecar responds
//!  recover        ──▶ a member, because the operator never decides to lose data
//!  report         ◀── everything that helps, in one file
//! ```
//!
//! What it never does: change a pod itself, which is for the operator; read a Secret; send a token to a pod that has not shown
//! the certificate of a member.

mod access;
pub(crate) mod args;
mod checks;
mod cluster;
mod connect;
mod credentials;
mod drain;
mod members;
mod missing_sidecars;
mod operator;
mod pause;
mod plan;
mod ports;
mod recover;
mod redact;
mod report;
mod security;
mod sidecars;
mod sources;
mod status;
mod transport;

use crate::exit::Failure;
use args::{Kube, Verb};
use connect::Server;

/// Whoever changes a field is named with it.
const MANAGER: &str = "kubectl-annulus";

/// Does what the verb says.
pub(crate) async fn run(kube: Kube) -> Result<(), Failure> {
    let server = Server::find(&kube.target).await?;
    match kube.verb {
        Verb::Status(status) => status::run(&server, &status).await,
        Verb::Plan(plan) => plan::run(&server, &plan).await,
        Verb::Drain(named) => drain::run(&server, &named, drain::What::Drain).await,
        Verb::Undrain(named) => drain::run(&server, &named, drain::What::Undrain).await,
        Verb::Pause(which) => pause::run(&server, &which, true).await,
        Verb::Resume(which) => pause::run(&server, &which, false).await,
        Verb::Sidecars(which) => sidecars::run(&server, &which).await,
        Verb::Recover(recover) => recover::run(&server, &recover).await,
        Verb::Report(report) => report::run(&server, &report).await,
    }
}
