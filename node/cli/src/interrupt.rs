//! Ctrl-C and SIGTERM during a command.

use annulus_client::Result as ClientResult;
use annulus_command::exit::Failure;
use annulus_command::troubleshooting;
use tokio::signal::unix::{SignalKind, signal};

/// Exit code of a command that was interrupted by a signal.
pub(crate) const INTERRUPTED: u8 = 130;

/// Waits for Ctrl-C, or for SIGTERM.
pub(crate) async fn signalled() {
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

/// Awaits a write. After a signal, returns an unknown outcome, because the request may already be in flight.
pub(crate) async fn unless_interrupted<T>(write: impl Future<Output = ClientResult<T>>) -> Result<T, Failure> {
    let failed = |error| Failure::system("signal handlers can't be installed", &error);
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    tokio::select! {
        done = write => Ok(done?),
        _ = interrupt.recv() => Err(interrupted()),
        _ = terminate.recv() => Err(interrupted()),
    }
}

fn interrupted() -> Failure {
    Failure::OutcomeUnknown(
        "outcome unknown: interrupted. The write may have been applied; read the key to check.".into(),
    )
    .see(troubleshooting::OUTCOME_UNKNOWN)
}
