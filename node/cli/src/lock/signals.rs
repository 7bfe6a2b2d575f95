//! Catches the signals that are forwarded to the command.

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

const FORWARDED: [Signal; 6] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

/// Stream of received signals.
pub(super) struct Signals {
    received: mpsc::Receiver<Signal>,
}

impl Signals {
    /// Installs the handlers. Without `foreground`, Ctrl-Z is ignored: it would stop the lock renewals while the
    /// command keeps running in its own process group.
    pub(super) fn new(foreground: bool) -> Result<Self, Failure> {
        let (sender, received) = mpsc::channel(16);
        let stop = if foreground { None } else { Some(Signal::TSTP) };
        for which in FORWARDED.into_iter().chain(stop) {
            let listened = signal(SignalKind::from_raw(which.as_raw()));
            let mut signals =
                listened.map_err(|error| Failure::system("signal handlers can't be installed", &error))?;
            let sender = sender.clone();
            tokio::spawn(async move { while signals.recv().await.is_some() && sender.send(which).await.is_ok() {} });
        }
        Ok(Self { received })
    }

    /// Waits for the next signal. Cancel safe.
    pub(super) async fn next(&mut self) -> Signal {
        match self.received.recv().await {
            Some(Signal::TSTP) => {
                eprintln!("annulus: ignoring Ctrl-Z, because the lock would be lost; press Ctrl-C to stop the command");
                Signal::TSTP
            }
            Some(signal) => signal,
            // The listener tasks run until the runtime shuts down.
            None => std::future::pending().await,
        }
    }

    /// Waits for the next termination signal. Cancel safe.
    pub(super) async fn next_termination(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if is_termination(signal) {
                return signal;
            }
        }
    }
}

/// Returns whether the signal requests termination.
pub(super) fn is_termination(signal: Signal) -> bool {
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM].contains(&signal)
}

/// Returns the exit code that shells report for this signal.
pub(super) fn code(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(u8::MAX)
}
