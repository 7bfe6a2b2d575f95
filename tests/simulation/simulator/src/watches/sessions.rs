//! The state of the watches that a process serves.

use std::collections::BTreeMap;

use annulus_core::watch::{Bookmark, Call, Feed, Watch};

/// The feed and the watches of a process.
#[derive(Debug, Default)]
pub struct Serving {
    pub(crate) feed: Option<Feed>,
    pub(crate) sessions: BTreeMap<u64, Session>,
    pub(crate) calls: BTreeMap<u64, (Call, Purpose)>,
    pub(crate) last_call: u64,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) watcher: usize,
    pub(crate) watch: Watch,
    /// Whether it waits for the feed, and not for a reply or for its watcher.
    pub(crate) is_idle: bool,
}

#[derive(Debug)]
pub(crate) enum Purpose {
    Poll,
    Watch {
        connection: u64,
    },
    /// The bookmark is used when this save succeeds.
    Save(Option<Bookmark>),
}
