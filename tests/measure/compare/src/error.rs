//! Errors that end a comparison, and failures of single requests.

use std::io;
use std::path::PathBuf;

/// An error that ends the comparison.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("etcd is not on the PATH. Install it from https://etcd.io/docs/v3.5/install/ or with your package manager")]
    FindEtcd,
    #[error("can't run {}", program.display())]
    Run { program: PathBuf, source: io::Error },
    #[error("can't create a temporary folder. Set TMPDIR to a writable folder")]
    CreateFolder(#[source] io::Error),
    #[error("found no free ports on 127.0.0.1")]
    FindPorts,
    #[error("{store} is not available: {reason}. The last lines of its log:\n{}", if log.is_empty() { "(empty)" } else { log })]
    Reach { store: String, reason: String, log: String },
    #[error("can't fill {store}: {reason}")]
    Fill { store: String, reason: String },
    #[error("a backup has failed ({reason}). The last lines of the log:\n{log}")]
    BackUp { reason: String, log: String },
    #[error("can't read the CPU time and memory of process {pid}. The member has exited, or this is not Linux")]
    ReadUsage { pid: u32 },
}

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Failure(pub(crate) String);

impl Failure {
    /// Describes an error with all its sources.
    pub(crate) fn from_error(error: impl std::error::Error) -> Self {
        let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |&error| error.source());
        Self(chain.map(ToString::to_string).collect::<Vec<_>>().join(": "))
    }
}
