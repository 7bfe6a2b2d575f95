//! Storage errors. The remedy for damage depends on the other members, so the server adds it.

use std::io;

/// The result of a storage operation.
pub type Result<T> = std::result::Result<T, Error>;

/// An error of a volume or one of its files.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process has the volume open.
    #[error("`{path}` is in use by another process; two nodes must never share a volume")]
    Locked { path: String },
    /// The operating system refused an operation.
    #[error("cannot {operation} `{file}`")]
    Io {
        /// A verb that follows "cannot".
        operation: &'static str,
        file: String,
        source: io::Error,
    },
    /// No space is left. The call had no effect, and can be retried when there is space.
    #[error("cannot write `{file}`: the disk is full")]
    DiskFull { file: String },
    /// An earlier sync failed. Its data may be lost, so all further writes are rejected.
    #[error("`{file}` no longer accepts writes, because an earlier sync failed")]
    Poisoned { file: String },
    /// Bytes on the disk are not what was written. `offset` is 0 if the place is unknown, or part of the reason.
    #[error("`{file}` is damaged{}: {reason}", place(*offset))]
    Corrupt { file: String, offset: u64, reason: String },
    /// The volume lost state that it had acknowledged. Its member must not vote.
    #[error("lane {lane} lost acknowledged state: {reason}")]
    LostState { lane: u32, reason: String },
    /// The volume was written by a newer version.
    #[error("`{file}` has format version {found}, and this release reads up to {known}; a newer release is needed")]
    NewerFormat {
        file: String,
        found: u32,
        /// The newest version that this release supports.
        known: u32,
    },
    /// A redb operation failed.
    #[error("cannot {operation} `{file}`")]
    Store {
        /// A verb that follows "cannot".
        operation: &'static str,
        file: String,
        source: Box<redb::Error>,
    },
}

impl Error {
    /// Wraps an I/O error. A full disk has its own variant, because it is temporary.
    pub(super) fn io(operation: &'static str, file: impl Into<String>, source: io::Error) -> Self {
        let file = file.into();
        if is_full(&source) { Self::DiskFull { file } } else { Self::Io { operation, file, source } }
    }

    /// Wraps a redb error. A full disk and corruption have their own variants.
    pub(super) fn store(operation: &'static str, file: impl Into<String>, source: impl Into<redb::Error>) -> Self {
        let file = file.into();
        match source.into() {
            // redb returns this for a file that is not a redb database.
            redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
                Self::Corrupt { file, offset: 0, reason: source.to_string() }
            }
            // The file under redb passes its own errors through redb.
            redb::Error::Io(source) => source.downcast().unwrap_or_else(|source| Self::io(operation, file, source)),
            redb::Error::Corrupted(reason) => Self::Corrupt { file, offset: 0, reason },
            source => Self::Store { operation, file, source: Box::new(source) },
        }
    }

    /// Returns whether data on the volume is corrupt or missing.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::LostState { .. })
    }

    /// Returns whether a retry can succeed after space is freed.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }
}

fn place(offset: u64) -> String {
    if offset == 0 { String::new() } else { format!(" at byte {offset}") }
}

/// Whether an operation failed because the disk is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
