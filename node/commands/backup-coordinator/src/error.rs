//! The errors of backups and restores.

use std::cell::RefCell;

/// The reason why a backup or a restore has stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the store has failed.
    #[error(transparent)]
    Store(#[from] annulus_client::Error),
    /// An operation on the repository has failed.
    #[error(transparent)]
    Repository(#[from] annulus_backup::Error),
    /// The name of a new backup is in use for another store.
    #[error("the backup `{name}` is of another store; choose another name. Nothing was changed.")]
    OtherStore { name: String },
    /// The number of partitions is not a power of two.
    #[error("the store has reported invalid partitions")]
    InvalidPartitions,
    /// The members run a release without keyspaces.
    #[error(
        "the backup has keyspaces, and the store's release has none; upgrade the store first. Nothing was changed."
    )]
    StoreTooOld,
    #[error("the keyspace has another id, because it was already restored or created again; nothing was changed")]
    KeyspaceReplaced,
}

/// Carries an error of the store through a call of the repository, so that the caller receives the original.
#[derive(Default)]
pub(crate) struct StoreFailure(RefCell<Option<annulus_client::Error>>);

impl StoreFailure {
    /// Keeps the first error, and returns its replacement for the repository.
    pub(crate) fn keep(&self, error: annulus_client::Error) -> annulus_backup::Error {
        let replacement = annulus_backup::Error::Store(error.to_string());
        self.0.borrow_mut().get_or_insert(error);
        replacement
    }

    /// Converts the error with which the call of the repository has ended.
    pub(crate) fn or(&self, error: annulus_backup::Error) -> Error {
        let kept = self.0.take().filter(|_| matches!(error, annulus_backup::Error::Store(_)));
        kept.map_or(Error::Repository(error), Error::Store)
    }
}
