//! A lane's part in watches: limits the histories of its replicas, and keeps bookmarks.

use std::collections::VecDeque;

use annulus_types::id::{GroupId, RequestId};

use crate::changes::{Bookmarks, Request, Response};
use crate::replica::Replica;
use crate::request::Reply;

/// Memory for the histories of a lane, unless the runtime sets another limit.
const DEFAULT_HISTORY_BYTES: usize = 4 * 1024 * 1024;

/// The bookmarks of a lane, and the size of its histories.
#[derive(Debug)]
pub(super) struct Watches {
    bookmarks: Bookmarks,
    /// Group, index and size of the entries in all histories, the oldest first.
    recorded: VecDeque<(GroupId, u64, usize)>,
    bytes: usize,
    pub(super) max_bytes: usize,
}

impl Default for Watches {
    fn default() -> Self {
        Self { bookmarks: Bookmarks::default(), recorded: VecDeque::new(), bytes: 0, max_bytes: DEFAULT_HISTORY_BYTES }
    }
}

impl Watches {
    /// Counts newly recorded entries, and removes the oldest changes of the lane until the histories fit.
    pub(super) fn limit_histories(
        &mut self,
        recorded: &mut Vec<(GroupId, u64, usize)>,
        replicas: &mut [Option<Replica>],
    ) {
        self.bytes += recorded.iter().map(|(_, _, bytes)| bytes).sum::<usize>();
        self.recorded.extend(recorded.drain(..));
        while self.bytes > self.max_bytes
            && let Some((group, index, bytes)) = self.recorded.pop_front()
        {
            self.bytes -= bytes;
            if let Some(replica) = &mut replicas[group.0 as usize] {
                replica.forget_changes(index);
            }
        }
    }

    /// Responds to a request for a bookmark. Returns `None` for other requests.
    pub(super) fn serve_bookmark(&mut self, id: RequestId, request: &Request) -> Option<(RequestId, Reply)> {
        let text = match request {
            Request::SaveBookmark { name, text } => {
                self.bookmarks.save(*name, text);
                None
            }
            Request::ReadBookmark { name } => self.bookmarks.get(*name),
            Request::Changes(_) | Request::Current(_) => return None,
        };
        Some((id, Reply::Watch(Response::Bookmark(text))))
    }
}
