//! Runs a member in this process, with its log and its signals.
//!
//! This crate compiles the generic code of [`annulus_node::node::run`]. It is separate from the command line, which is compiled
//! with and without the Kubernetes commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, process, thread};

use annulus_command::exit::Failure;
use annulus_node::causes::with_causes;
use annulus_node::config::{Config, LogFormat};
use annulus_process::log;
use rustix::process::{Signal, getpid, kill_process};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Runs a member until SIGTERM or SIGINT, and with `ends_with_stdin` until standard input closes.
pub fn run(config: Config, ends_with_stdin: bool) -> Result<(), Failure> {
    let filter = log::filter(config.log.level.as_str()).map_err(Failure::Usage)?;
    log::start(filter, config.log.format == LogFormat::Json)
        .map_err(|error| Failure::system("the log can't be started", &error))?;
    for warning in &config.warnings {
        tracing::warn!(warning, "a value in the configuration may be a mistake");
    }
    let shutdown = Shutdown::listen().map_err(|error| Failure::system("signal handlers can't be installed", &error))?;
    if ends_with_stdin {
        end_with_stdin();
    }
    annulus_node::node::run(config, shutdown.requested()).map_err(|error| {
        tracing::error!(error = with_causes(&error), "the member did not start");
        Failure::Refused(with_causes(&error))
    })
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
                log::flush();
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
