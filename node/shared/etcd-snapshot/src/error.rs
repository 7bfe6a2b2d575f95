//! The reasons why a snapshot can't be read.

use std::io;

/// The reason why a snapshot can't be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the file can't be read")]
    Read(#[from] io::Error),
    #[error("the file is not a snapshot of etcd")]
    OtherFormat,
    /// The file can be intact.
    #[error("the file is not supported: {0}")]
    Unsupported(String),
    #[error("the file is damaged: {0}")]
    Damaged(String),
    #[error("the file has changed while it was read")]
    Changed,
}
