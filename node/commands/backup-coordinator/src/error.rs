//! The errors of backups, restores and standbys.

use std::cell::RefCell;

use annulus_api::problem::Kind;
use annulus_api::role::Role;
use annulus_backup::format_time;

/// The reason why a backup, a restore or a command of a standby has stopped.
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
    #[error("a standby needs a newer release on all members of the store; upgrade it first. Nothing was changed.")]
    NoStandbys,
    #[error("the archive names the store {0:?}, which is not an id; use the URL of an Annulus store")]
    UnknownStore(String),
    #[error("one partition of the standby would have too many keyspaces; use a standby with more partitions")]
    TooManyKeyspaces,
    #[error("the archive has backups of the stores {0}; choose the primary with --store. Nothing was changed.")]
    SeveralStores(String),
    #[error(
        "the standby follows the store {primary}, but the archive has backups of {others}; check the URL. If several \
         stores write to this URL, give each store its own URL, or pass --store {primary}. The standby keeps its last point."
    )]
    ForeignStore { primary: String, others: String },
    #[error("the standby follows the store {0}; pass its id with --store, or use a new standby. Nothing was changed.")]
    OtherPrimary(String),
    #[error(
        "the store is {}, and may have writes that the archive lacks; use an empty store, or back these writes up to another URL \
         and pass --discard-writes {consent}. Its data was not changed.",
        describe(*.role)
    )]
    HasOwnWrites { role: Role, consent: u64 },
    #[error("the store is {}, not a standby; choose the standby with --endpoint or --admin. Nothing was changed.", describe(*.0))]
    NotStandby(Role),
    #[error("the store is {}; choose the primary with --endpoint or --admin. Nothing was changed.", describe(*.0))]
    NotPrimary(Role),
    #[error(
        "the standby has no complete point yet; let `annulus standby follow` finish its first copy. Nothing was changed."
    )]
    FirstCopyUnfinished,
    #[error(
        "the store is the primary of this archive, so it can't follow it; choose another store or URL. Nothing was changed."
    )]
    OwnArchive,
    #[error(
        "the standby's point is not from this archive, so the primary {0} may never see a promotion here; use the URL that the \
         standby follows. If that archive is lost, stop the primary, and promote with --separate. Nothing was changed."
    )]
    NotFollowed(String),
    #[error("the archive has no backup of the primary {0}; use the URL that the standby follows. Nothing was changed.")]
    OtherArchive(String),
    #[error(
        "the primary has not handed over, or has cancelled; run `annulus standby hand-over` there, with this URL. The store is still a standby."
    )]
    NoHandOver,
    #[error("the archive no longer has the point of {}; check it with `annulus backup verify`. The store is still a standby.", format_time(*.time_ms))]
    PointMissing { time_ms: u64 },
    #[error("the store {successor} was promoted, and is the primary of this archive; use that store")]
    AlreadyReplaced { successor: String },
    #[error(
        "the store is closed for a switchover that this archive does not have; repeat this with the URL that `hand-over` had. Nothing was changed."
    )]
    OtherSwitchover,
    #[error(
        "another command has just handed over, cancelled or promoted; check both stores with `annulus status`, then try again"
    )]
    LogChanged,
    #[error(
        "the store is a separate copy, and this is the archive of {0}; give the copy its own URL. Nothing was archived."
    )]
    CopyInArchive(String),
    #[error(
        "the primary requires authentication, and this store is open to {0}; run `annulus security set --clients Authenticated` here. \
         On Kubernetes, set spec.security.clients to Authenticated, and create a StorageAccess. The store keeps its role and its data."
    )]
    MoreOpen(String),
    #[error(
        "{0} could read the restored keys, unlike in the store of the backup. Restore into a store that requires credentials \
         (`annulus init --tls`; on Kubernetes, one with a StorageAccess), or pass --allow-open (on Kubernetes, set spec.security.clients to \
         Open). Nothing was restored."
    )]
    RestoreMoreOpen(String),
    #[error(
        "the access rules of the backup can't be added to those of the store: {0}; correct the store's rules, or pass --no-policy. Then \
         repeat the command."
    )]
    PolicyConflict(String),
    #[error(
        "a disk of the standby is full; enlarge its volumes, or add members. `annulus status` lists the disks. The standby keeps \
         its last point."
    )]
    StandbyFull,
}

impl Error {
    /// Whether the same call may succeed later without any change.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Store(error @ annulus_client::Error::Unavailable { .. }) => !error.is_disk_full(),
            Self::Store(error) => matches!(error, annulus_client::Error::OutcomeUnknown { .. }),
            Self::Repository(error) => error.is_temporary(),
            _ => false,
        }
    }

    /// Returns the cause if the store has rejected a step of a run.
    pub(crate) fn conflict(&self) -> Option<&str> {
        let Self::Store(annulus_client::Error::Conflict(problem)) = self else { return None };
        problem.other.get("cause").filter(|_| problem.kind() == Kind::RoleConflict.slug())?.as_str()
    }
}

fn describe(role: Role) -> &'static str {
    match role {
        Role::Primary => "a primary",
        Role::Standby => "a standby",
        Role::HandingOver => "closed for a switchover",
        Role::HandedOver => "a primary that has handed over",
        Role::Replaced => "a primary that was replaced",
    }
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
