//! The state of the streams of watches that a process serves.

use std::collections::BTreeMap;

use annulus_core::keyspace_watch::{Feed, Stream};
use annulus_core::partition::keyspace::Name;

use crate::events::OpenStream;

/// The name and the id of a keyspace.
pub(crate) type FeedKey = (Name, u64);

/// The feeds and the streams of a process.
#[derive(Debug, Default)]
pub struct Streams {
    pub(crate) feeds: BTreeMap<FeedKey, Feed>,
    /// The connections that wait for their first read.
    pub(crate) opening: BTreeMap<u64, OpenStream>,
    pub(crate) sessions: BTreeMap<u64, Session>,
    pub(crate) calls: BTreeMap<u64, Purpose>,
    pub(crate) last_call: u64,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) watcher: usize,
    pub(crate) feed: FeedKey,
    pub(crate) stream: Stream,
    /// Whether it waits for the feed or a request, and not for a reply or for its watcher.
    pub(crate) is_idle: bool,
}

#[derive(Debug)]
pub(crate) enum Purpose {
    Open { connection: u64 },
    Poll(FeedKey),
    Stream { connection: u64 },
}

impl Streams {
    pub(crate) fn has(&self, connection: u64) -> bool {
        self.opening.contains_key(&connection) || self.sessions.contains_key(&connection)
    }

    pub(crate) fn session(&mut self, connection: u64) -> Option<(&mut Session, &mut Feed)> {
        let session = self.sessions.get_mut(&connection)?;
        let feed = self.feeds.get_mut(&session.feed).expect("a process keeps its feeds");
        Some((session, feed))
    }

    pub(crate) fn close(&mut self, connection: u64) {
        if let Some((session, feed)) = self.session(connection) {
            session.stream.end(feed);
        }
        self.opening.remove(&connection);
        self.sessions.remove(&connection);
    }
}
