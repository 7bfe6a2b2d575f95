//! `annulus kube` and `kubectl annulus`: inspect and manage stores on Kubernetes.
//!
//! ```text
//!  status, plan   ◀── the StorageCluster's status, which the operator updates
//!  status         ◀── the operator's Lease, the pods and the members, because that status can be old
//!  drain, undrain ──▶ a drain annotation  ─┐
//!  pause, resume  ──▶ a field of its spec ─┴─▶ the operator acts
//!  sidecars       ◀── pods that have one or request one, and the sidecars' locks
//!  check          ──▶ a member, which requests it from every partition
//!  keyspaces      ──▶ a member
//!  top, usage, slow, audit, locks, console ──▶ a member
//!  recover        ──▶ a member, because the operator never decides to lose data
//!  backup, restore ─▶ a new StorageBackup or StorageCluster
//!  backup get, scan ▶ a temporary pod, which has the Secrets and the volume of the backups
//!  report         ◀── resources, logs and metrics
//! ```
//!
//! # Invariants
//!
//! - No command changes the pod of a member. Only the operator does.
//! - No command reads a Secret.
//! - A token is sent only to a pod that has presented a member certificate.

#![warn(clippy::print_stderr)]

mod access;
mod archive;
mod args;
mod backup;
mod backup_args;
mod backup_overview;
mod backup_pod;
mod backup_read;
mod check;
mod checks;
mod cluster;
mod connect;
mod console;
mod credentials;
mod drain;
mod insight;
mod integrity;
mod keyspaces;
mod members;
mod missing_sidecars;
mod operator;
mod pause;
mod plan;
mod port_error;
mod ports;
mod recover;
mod redact;
mod report;
mod restore;
mod role;
mod security;
mod sidecars;
mod sources;
mod status;
mod transport;

use annulus_command::exit::Failure;

use args::KubeCommand;
pub use args::{Kube, Plugin};
use connect::Server;

/// Runs a subcommand.
pub async fn run(kube: Kube) -> Result<(), Failure> {
    let server = Server::find(&kube.target).await?;
    match kube.command {
        KubeCommand::Status(status) => status::run(&server, &status).await,
        KubeCommand::Console(arguments) => console::run(&server, &arguments).await,
        KubeCommand::Insight(command) => insight::run(&server, &command).await,
        KubeCommand::Locks(arguments) => insight::locks(&server, &arguments).await,
        KubeCommand::Check(arguments) => check::run(&server, &arguments).await,
        KubeCommand::Keyspaces(arguments) => keyspaces::run(&server, &arguments).await,
        KubeCommand::Plan(plan) => plan::run(&server, &plan).await,
        KubeCommand::Drain(named) => drain::run(&server, &named, drain::Action::Drain).await,
        KubeCommand::Undrain(named) => drain::run(&server, &named, drain::Action::Undrain).await,
        KubeCommand::Pause(selection) => pause::run(&server, &selection, true).await,
        KubeCommand::Resume(selection) => pause::run(&server, &selection, false).await,
        KubeCommand::Sidecars(selection) => sidecars::run(&server, &selection).await,
        KubeCommand::Recover(recover) => recover::run(&server, &recover).await,
        KubeCommand::Backup(ref outer @ args::Backup { read: Some(ref command), .. }) => {
            backup_read::run(&server, outer, command).await
        }
        KubeCommand::Backup(arguments) => backup::create(&server, &arguments).await,
        KubeCommand::Backups(arguments) => backup::show(&server, &arguments).await,
        KubeCommand::Restore(arguments) => restore::run(&server, &arguments).await,
        KubeCommand::Report(report) => report::run(&server, &report).await,
    }
}
