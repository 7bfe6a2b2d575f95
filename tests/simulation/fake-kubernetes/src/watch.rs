//! The streaming response to a watch: one line of JSON per change.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use serde_json::{Value, json};

use crate::error::Error;
use crate::faults::WatchEnd;
use crate::request::{Call, Selection};
use crate::resources::Kind;
use crate::server::{Server, lock};
use crate::store::{Change, Event};

pub(crate) struct WatchBody {
    server: Arc<Mutex<Server>>,
    session: usize,
    kind: Kind,
    selection: Selection,
    metadata_only: bool,
    /// Version up to which all changes were sent.
    sent_version: u64,
    lines: VecDeque<Bytes>,
    takes_bookmarks: bool,
    bookmarks: u64,
    ends: u64,
    deadline_seconds: Option<i64>,
    is_finished: bool,
}

impl WatchBody {
    /// Starts a watch. The caller holds the server's lock.
    pub(crate) fn new(
        shared: &Arc<Mutex<Server>>,
        server: &Server,
        session: usize,
        call: &Call,
    ) -> Result<Self, Error> {
        let asked = call.query.number("resourceVersion")?.unwrap_or(0);
        let send_all = call.query.is("sendInitialEvents");
        let visible = server.delay.visible(server.store.version()).max(server.store.oldest());
        let timeout = call.query.number("timeoutSeconds")?;
        let mut body = Self {
            server: Arc::clone(shared),
            session,
            kind: call.kind,
            selection: call.selection.clone(),
            metadata_only: call.metadata_only,
            sent_version: asked,
            lines: VecDeque::new(),
            takes_bookmarks: call.query.is("allowWatchBookmarks"),
            bookmarks: server.bookmarks,
            ends: server.watch_ends,
            deadline_seconds: timeout
                .and_then(|timeout| i64::try_from(timeout).ok())
                .map(|timeout| server.store.now_seconds() + timeout),
            is_finished: false,
        };
        if send_all || asked == 0 {
            body.sent_version = visible;
            for (key, object) in server.store.list_at(call.kind, call.namespace.as_deref(), visible)? {
                if body.selection.matches(&key, &object) {
                    body.line("ADDED", &object);
                }
            }
        }
        if send_all {
            body.bookmark(&json!({"k8s.io/initial-events-end": "true"}));
        }
        Ok(body)
    }

    fn line(&mut self, change: &str, object: &Value) {
        let object = if self.metadata_only { metadata_of(object) } else { object.clone() };
        let mut text = json!({"type": change, "object": object}).to_string();
        text.push('\n');
        self.lines.push_back(Bytes::from(text));
    }

    fn bookmark(&mut self, annotations: &Value) {
        let object = json!({
            "apiVersion": self.kind.api_version(), "kind": self.kind.resource().kind,
            "metadata": {"resourceVersion": self.sent_version.to_string(), "annotations": annotations},
        });
        let metadata_only = std::mem::replace(&mut self.metadata_only, false);
        self.line("BOOKMARK", &object);
        self.metadata_only = metadata_only;
    }

    /// Queues an event. An object that starts to match is `ADDED`, and one that stops matching is `DELETED`.
    fn push_event(&mut self, event: &Event) {
        self.sent_version = event.version;
        if event.key.kind != self.kind {
            return;
        }
        let before = event.before.as_ref().is_some_and(|before| self.selection.matches(&event.key, before));
        let after = event.change != Change::Deleted && self.selection.matches(&event.key, &event.object);
        match (before, after) {
            (false, false) => {}
            (false, true) => self.line("ADDED", &event.object),
            (true, true) => self.line("MODIFIED", &event.object),
            (true, false) => self.line("DELETED", &event.object),
        }
    }

    fn expire(&mut self, error: &Error) {
        self.line("ERROR", &error.status());
        self.is_finished = true;
    }

    fn broken(&mut self) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        self.is_finished = true;
        self.lines.clear();
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::ConnectionReset, "the connection broke"))))
    }

    /// Ends the stream after half of the next line.
    fn tear(&mut self, server: &Server) {
        if !self.fill(server) {
            self.bookmark(&json!({}));
        }
        let half = self.lines.pop_front().map(|line| line.slice(..line.len() / 2));
        self.lines = half.into_iter().collect();
        self.is_finished = true;
    }

    /// Queues pending events. Returns whether there is a line to send or the watch has ended.
    fn fill(&mut self, server: &Server) -> bool {
        let visible = server.delay.visible(server.store.version());
        while self.lines.is_empty() && !self.is_finished {
            match server.store.next_event(self.sent_version) {
                Err(error) => self.expire(&error),
                Ok(Some(event)) if event.version <= visible => self.push_event(event),
                Ok(_) => break,
            }
        }
        if self.lines.is_empty() && !self.is_finished && self.bookmarks != server.bookmarks {
            self.bookmarks = server.bookmarks;
            if self.takes_bookmarks {
                self.sent_version = self.sent_version.max(visible);
                self.bookmark(&json!({}));
            }
        }
        let timed_out = self.deadline_seconds.is_some_and(|deadline| server.store.now_seconds() >= deadline);
        self.is_finished |= self.lines.is_empty() && timed_out;
        self.is_finished || !self.lines.is_empty()
    }
}

impl Body for WatchBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let shared = Arc::clone(&self.server);
        let mut server = lock(&shared);
        if !self.is_finished {
            if server.sessions[self.session].is_cut {
                return self.broken();
            }
            if self.ends != server.watch_ends {
                self.ends = server.watch_ends;
                match server.watch_end {
                    WatchEnd::Closed => self.is_finished = true,
                    WatchEnd::Broken => return self.broken(),
                    WatchEnd::Torn => self.tear(&server),
                    WatchEnd::Expired => {
                        let (asked, oldest) = (self.sent_version, server.store.version());
                        self.lines.clear();
                        self.expire(&Error::Expired { asked, oldest });
                    }
                }
            } else if !self.fill(&server) {
                server.store.wait(context.waker());
                return Poll::Pending;
            }
        }
        Poll::Ready(self.lines.pop_front().map(|line| Ok(Frame::data(line))))
    }
}

/// Converts an object to `PartialObjectMetadata`.
pub(crate) fn metadata_of(object: &Value) -> Value {
    if object["kind"] == "Status" {
        return object.clone();
    }
    json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": object["metadata"]})
}
