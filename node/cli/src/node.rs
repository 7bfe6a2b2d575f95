//! `annulus node`: runs one member.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, process, thread};

use annulus_command::exit::Failure;
use annulus_command::output::Format;
use annulus_files::plain;
use annulus_node::config::{Config, LogFormat, Partial, Tls};
use rustix::process::{Signal, getpid, kill_process};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::args;

/// Runs a member until SIGTERM or SIGINT.
pub(crate) fn run(arguments: args::Node) -> Result<(), Failure> {
    let config = Config::load(arguments.config.as_deref(), flags(&arguments)?)
        .map_err(|error| Failure::Usage(error_chain(&error)))?;
    if arguments.print_config {
        for warning in &config.warnings {
            annulus_command::eprintln!("annulus: warning: {warning}");
        }
        let yaml = serde_yaml::to_string(&config).map_err(|error| Failure::Refused(error.to_string()))?;
        print!("{yaml}");
        return Ok(());
    }
    annulus_node::logging::init(&config.log).map_err(|error| Failure::Usage(error_chain(&error)))?;
    for warning in &config.warnings {
        tracing::warn!(warning, "a value in the configuration may be a mistake");
    }
    let shutdown = Shutdown::listen().map_err(|error| Failure::system("signal handlers can't be installed", &error))?;
    if arguments.exit_with_stdin {
        end_with_stdin();
    }
    annulus_node::node::run(config, Box::pin(shutdown.requested())).map_err(|error| {
        tracing::error!(error = error_chain(&error), "the member did not start");
        Failure::Refused(error_chain(&error))
    })
}

fn flags(arguments: &args::Node) -> Result<Partial, Failure> {
    let mut flags = Partial {
        name: arguments.name.clone(),
        zone: arguments.zone.clone(),
        data: arguments.data.clone(),
        client_listen: parsed("--client-listen", arguments.client_listen.as_deref())?,
        admin_listen: parsed("--admin-listen", arguments.admin_listen.as_deref())?,
        peer_listen: parsed("--peer-listen", arguments.peer_listen.as_deref())?,
        clients: parsed("--clients", arguments.clients.as_deref())?,
        tls: Tls {
            cert: arguments.tls_cert.clone(),
            key: arguments.tls_key.clone(),
            ca: arguments.tls_ca.clone(),
            member_name: arguments.tls_member_name.clone(),
            clients: parsed("--tls-clients", arguments.tls_clients.as_deref())?,
            members: parsed("--tls-members", arguments.tls_members.as_deref())?,
        },
        audit_log: arguments.audit_log.clone(),
        ..Partial::default()
    };
    flags.log.format = arguments.log_format.map(|format| match format {
        Format::Text => LogFormat::Text,
        Format::Json => LogFormat::Json,
    });
    Ok(flags)
}

fn parsed<T: FromStr<Err: Display>>(flag: &str, text: Option<&str>) -> Result<Option<T>, Failure> {
    let parse = |text: &str| {
        text.parse().map_err(|error: T::Err| Failure::Usage(format!("{flag} `{text}`: {}", plain(&error.to_string()))))
    };
    text.map(parse).transpose()
}

/// Formats an error with its sources.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

/// Shutdown request by SIGTERM (Kubernetes, `annulus dev`) or SIGINT (Ctrl-C).
///
/// A separate thread handles the signals from the start. Startup can take long, and PID 1 in a container ignores
/// signals that have no handler.
#[derive(Debug)]
struct Shutdown {
    receiver: oneshot::Receiver<()>,
    is_serving: Arc<AtomicBool>,
}

impl Shutdown {
    fn listen() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let (mut terminate, mut interrupt) = {
            let _entered = runtime.enter();
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
        };
        let (sender, receiver) = oneshot::channel();
        let is_serving = Arc::new(AtomicBool::new(false));
        let waited_for = Arc::clone(&is_serving);
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            let signal = runtime.block_on(async {
                tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                }
            });
            if !waited_for.load(Ordering::SeqCst) {
                // Nothing has been served or acknowledged yet, and the data on disk is always consistent.
                tracing::info!(signal, "signal received during startup: exiting immediately");
                annulus_process::log::flush();
                process::exit(0);
            }
            tracing::info!(signal, "shutting down: transferring leadership, then finishing open requests");
            // The node may have already stopped.
            let _ = sender.send(());
        })?;
        Ok(Self { receiver, is_serving })
    }

    /// Waits for a shutdown signal.
    async fn requested(self) {
        self.is_serving.store(true, Ordering::SeqCst);
        // The thread keeps the sender until a signal arrives.
        let _ = self.receiver.await;
    }
}

/// Sends SIGTERM to this process when stdin closes. This detects the parent's exit, even by SIGKILL.
fn end_with_stdin() {
    thread::spawn(|| {
        // Treat an error like end of file.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        // Signalling the own process cannot fail.
        let _ = kill_process(getpid(), Signal::TERM);
    });
}
