//! Notices that the reader of standard output is gone, without writing to it.

use std::io;
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::exit::Failure;

/// Runs `work` until it ends, or until standard output is closed. `annulus ring --watch | head -1` would otherwise wait for its next line.
pub async fn unless_closed<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::select! {
        biased;
        result = work => result,
        failure = closed() => Err(failure),
    }
}

/// Waits until standard output is closed. For a file, that never happens.
pub async fn closed() -> Failure {
    match until_closed().await {
        Ok(()) => Failure::OutputClosed,
        Err(_) => std::future::pending().await,
    }
}

async fn until_closed() -> io::Result<()> {
    // Nothing is written here, so the descriptor can stay in blocking mode, and need not be a pipe.
    let stdout = Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    while !stdout.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Makes the next wait last until the state changes.
        let _ = stdout.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }
    Ok(())
}
