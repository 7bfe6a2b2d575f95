//! `get`, `scan`, `watch` and `export` with `--keyspace`. They use the etcd API, and name the keyspace in each call.
//!
//! ```text
//!  read, sizes, snapshot, watch, history ─▶ moment: the revision of a time ─▶ keyspace: calls and their errors ─▶ remedy
//! ```

pub(crate) mod hint;
mod history;
mod item;
mod keyspace;
mod moment;
mod read;
mod remedy;
mod sizes;
mod snapshot;
mod watch;

use annulus_command::exit::Failure;
use annulus_types::keyspace::Name;

pub(crate) use self::read::{get, scan};
pub(crate) use self::snapshot::Snapshot;
pub(crate) use self::watch::watch;
use crate::args::Source;

/// Returns the keyspace of a command. Without one, the options for the past are errors that point to this `backup_command`.
pub(crate) fn selected<'a>(
    source: &'a Source,
    history: bool,
    backup_command: &str,
) -> Result<Option<&'a Name>, Failure> {
    let options =
        [("--time", source.time.is_some()), ("--revision", source.revision.is_some()), ("--history", history)];
    match options.into_iter().find(|(_, is_set)| *is_set && source.keyspace.is_none()) {
        None => Ok(source.keyspace.as_ref()),
        Some((option, _)) => Err(Failure::Usage(format!(
            "{option} needs --keyspace, because the keys of /v1 have no history.\n  A backup has their earlier values: \
             `annulus backup {backup_command} --time TIME`"
        ))),
    }
}
