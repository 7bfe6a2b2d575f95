//! The commands of the `annulus` binary. docs/cli.md lists its commands.
//!
//! `args` defines the arguments and help texts, and `run` dispatches each command to its module or crate. Installed as
//! `kubectl-annulus`, the binary is a kubectl plugin with the subcommands of `annulus kube`.
//!
//! Results go to stdout. Progress, warnings and errors go to stderr. [`annulus_command::exit`] defines the exit codes.

#![warn(clippy::print_stderr)]

mod args;
mod backup;
mod bulk;
mod check;
mod data;
mod export;
mod history;
mod import;
mod init;
mod insight;
mod interrupt;
mod key_output;
mod keyspace_data;
mod keyspaces;
mod kube;
#[cfg(any(test, not(feature = "kube")))]
mod kube_disabled;
mod lock;
mod manual;
mod members;
mod node;
mod plan;
mod recover;
mod ring;
mod sidecar;
mod sidecar_etcd;
mod status;
mod status_health;
mod status_role;
mod txn;
mod watch;
mod watch_output;

use std::io::Write;
use std::process::ExitCode;

use annulus_command::exit::Failure;
use annulus_process::log;
use annulus_security::{access, certs, settings};

use args::{Cli, Command};

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    // clap ends the process itself: 0 for --help and --version, 2 for a usage error, with a suggestion for a typo.
    let cli = Cli::read(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let codes = cli.command.exit_codes();
    let code = match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(codes, log::Writer),
    };
    log::flush();
    code
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Dev(dev) => block_on(annulus_dev::run(dev)),
        Command::Node(node) => node::run(node),
        Command::Init(init) => block_on(init::run(init)),
        Command::Sidecar(sidecar) => block_on(sidecar::run(*sidecar)),
        Command::Put(put) => block_on(data::put(put)),
        Command::Get(get) => block_on(data::get(get)),
        Command::Delete(delete) => block_on(data::delete(delete)),
        Command::Scan(scan) => block_on(data::scan(scan)),
        Command::Watch(watch) => block_on(watch::run(watch)),
        Command::Touch(touch) => block_on(bulk::touch(touch)),
        Command::Export(export) => block_on(export::export(export)),
        Command::Import(import) => block_on(import::import(import)),
        Command::Backup(backup) => block_on(backup::run(backup.command)),
        Command::Standby(standby) => block_on(backup::standby::run(standby.command)),
        Command::Lock(lock) => block_on(lock::lock(lock)),
        Command::Elect(elect) => block_on(lock::elect(elect)),
        Command::Locks(locks) => block_on(lock::list(locks)),
        Command::Txn(txn) => block_on(txn::run(*txn)),
        Command::Txns(txns) => block_on(txn::list(txns)),
        Command::Supervise(supervise) => block_on(lock::supervise(supervise)),
        Command::Tied(tied) => lock::tied(tied),
        Command::Keyspaces(keyspaces) => block_on(keyspaces::run(&keyspaces)),
        Command::Ring(ring) => block_on(ring::run(ring)),
        Command::Members(members) => block_on(members::run(members)),
        Command::Plan(plan) => block_on(plan::run(plan)),
        Command::History(history) => block_on(history::run(history)),
        Command::Status(status) => block_on(status::run(status)),
        Command::Insight(command) => block_on(insight::run(&command)),
        Command::Check(check) => block_on(check::run(check)),
        Command::Certs(certs) => certs::run(&certs),
        Command::Access(access) => block_on(access::run(access)),
        Command::Security(security) => block_on(settings::run(security)),
        Command::Kube(kube) => block_on(kube::run(*kube)),
        Command::Bench(bench) => annulus_bench::run(bench),
        Command::Completions { shell } => Ok(std::io::stdout().lock().write_all(&manual::completions(shell))?),
        Command::Man { folder } => manual::write(&folder),
    }
}

/// Runs a command on a single-threaded runtime, which is enough for I/O-bound work.
fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::system("the runtime could not be started", &error))?;
    let ended = runtime.block_on(command);
    // Do not wait for a pending DNS lookup, which can hang for half a minute.
    runtime.shutdown_background();
    ended
}
