//! One watch of a reader. Each response has whole revisions.

use annulus_etcd::messages::{Empty, Event, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use annulus_etcd::{Code, Status};
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::link::{Failure, Link};
use crate::reader::range::Range;
use crate::responses::Responses;

/// The changes of a range, from one member.
#[derive(Debug)]
pub struct Changes {
    /// The state of the keyspace at the start.
    pub header: ResponseHeader,
    pub(super) link: Link,
    responses: Responses,
    _requests: mpsc::Sender<Bytes>,
}

/// A response of a watch.
#[derive(Debug)]
pub enum Update {
    /// The remaining changes up to a revision. There may be none.
    Events { events: Vec<Event>, revision: i64 },
    /// The watch has ended, because it needs changes up to this compacted revision.
    Compacted(i64),
}

/// Creates the watch, and asks for a response as soon as it has reached the current revision.
pub(super) fn requests(range: &Range, after: Option<i64>) -> [WatchRequest; 2] {
    let ((key, range_end), start_revision) = (range.fields(), after.map_or(0, |after| after.saturating_add(1)));
    let create =
        WatchCreateRequest { key, range_end, start_revision, progress_notify: true, ..WatchCreateRequest::default() };
    [
        WatchRequest { create_request: Some(create), ..WatchRequest::default() },
        WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() },
    ]
}

impl Changes {
    pub(super) async fn start(
        link: Link,
        mut responses: Responses,
        requests: mpsc::Sender<Bytes>,
    ) -> Result<Self, Failure> {
        let created: WatchResponse = responses.message().await?.ok_or(Status::STOPPED)?;
        if created.canceled {
            let is_denied = created.cancel_reason.ends_with(&*Status::PERMISSION_DENIED.message);
            let status = if is_denied {
                Status::PERMISSION_DENIED
            } else {
                Status::new(Code::Unavailable, created.cancel_reason)
            };
            return Err(status.into());
        }
        Ok(Self { header: created.header.ok_or(Status::UNEXPECTED_OUTPUT)?, link, responses, _requests: requests })
    }

    /// Waits for the next response. A working member sends one at least every ten seconds.
    pub async fn next(&mut self) -> Result<Update, Failure> {
        match self.responses.message::<WatchResponse>().await?.ok_or(Status::STOPPED)? {
            WatchResponse { compact_revision: compacted @ 1.., .. } => Ok(Update::Compacted(compacted)),
            WatchResponse { canceled: true, cancel_reason, .. } => {
                Err(Status::new(Code::Unavailable, cancel_reason).into())
            }
            // For a call that names its keyspace, the header has the last revision of the batch.
            WatchResponse { header, events, .. } => {
                Ok(Update::Events { events, revision: header.ok_or(Status::UNEXPECTED_OUTPUT)?.revision })
            }
        }
    }
}
