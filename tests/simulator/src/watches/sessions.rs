//! The state of the watches that a process serves.

use std::collections::BTreeMap;

use annulus_core::watch::{Bookmark, Call, Feed, Watch};

/// The feed and the watches of a process.
#[derive(Debug, Default)]
pub struct Serving {
    pub(super) feed: Option<Feed>,
    pub(super) sessions: BTreeMap<u64, Session>,
    pub(super) calls: BTreeMap<u64, (Call, Purpose)>,
    pub(super) last_call: u64,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) watcher: usize,
    pub(super) watch: Watch,
    /// Whether it waits for the feed, and not for a reply or for its watcher.
    pub(super) is_idle: bool,
}

#[derive(Debug)]
pub(super) enum Purpose {
    Poll,
    Watch {
        connection: u64,
    },
    /// The bookmark is used when this save succeeds.
    Save(Option<Bookmark>),
}
