//! Reads the names and sizes of a keyspace's keys at one revision, without their values.

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::level::SIZES_LEVEL;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{
    Failure, Name, Output, Page, Position, Read, Request, Response, Scan, Settings, Status, View,
};
use annulus_http::{Kind, Problem};
use tokio::time::Instant;

use crate::http::protocol::deadline::time_left;
use crate::http::protocol::failure::partition_problem;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// A keyspace at one revision.
pub(super) struct Heads<'a, R> {
    edge: &'a Edge<R>,
    group: GroupId,
    /// `None` for `default` before its first use.
    view: Option<View>,
    deadline: Instant,
    /// The size at the time of the start.
    pub(super) status: Status,
}

impl<'a, R: Router> Heads<'a, R> {
    /// Starts to read a revision, by default the current one.
    pub(super) async fn open(
        edge: &'a Edge<R>,
        name: Name,
        revision: Option<u64>,
        deadline: Instant,
    ) -> Result<Self, Problem> {
        edge.check_level(SIZES_LEVEL, "a report on the keys of a keyspace").await?;
        let group = edge.map()?.partition_of(name.bytes()).group();
        let read = async |read| {
            let request = Operation::Keyspace(Request::Read(name.clone(), read, Consistency::Linearizable));
            edge.router.submit(group, request, time_left(deadline)).await
        };
        let reply = match read(Read::Size).await {
            // A standby rejects this read, because it also starts the snapshots of the etcd API.
            Reply::Refused(Refusal::NotPrimary(_)) => read(Read::Status).await,
            reply => reply,
        };
        let (id, status) = match reply {
            Reply::Keyspace(Response { header, result: Ok(Output::Status(status)) }) => (Some(header.id), *status),
            Reply::Keyspace(Response { result: Err(Failure::NoKeyspace), .. }) if name == Name::DEFAULT => {
                let settings = Settings::default();
                let (keys, leases, bytes, history_bytes) = Default::default();
                (None, Status { name, settings, revision: 1, compacted: 0, keys, leases, bytes, history_bytes })
            }
            reply => return Err(problem(&name, &reply)),
        };
        let (revision, first, last) = (revision.unwrap_or(status.revision), status.compacted.max(1), status.revision);
        if !(first..=last).contains(&revision) {
            return Err(query::invalid("revision", format_args!("the keyspace has the revisions {first} to {last}")));
        }
        let view = id.map(|id| View { id, before: Position::after(revision) });
        Ok(Self { edge, group, view, deadline, status })
    }

    /// Returns the id of the keyspace, or 0 for `default` before its first use.
    pub(super) fn id(&self) -> u64 {
        self.view.map_or(0, |view| view.id)
    }

    /// Returns the first page of a scan.
    pub(super) async fn page(&self, scan: Scan) -> Result<Page, Problem> {
        let Some(view) = self.view else { return Ok(Page::default()) };
        let (router, member, name) = (&self.edge.router, self.edge.member(), &self.status.name);
        let read = Read::Page(view, Scan { with_values: false, counts_all: false, ..scan });
        let request = |consistency| Operation::Keyspace(Request::Read(name.clone(), read.clone(), consistency));
        // A view is the same on all replicas, so the local one serves it unless it lags.
        if self.edge.map()?.holds(member, self.group)
            && let Reply::Keyspace(Response { result: Ok(Output::Page(page)), .. }) =
                router.submit_to(member, self.group, request(Consistency::Stale), time_left(self.deadline)).await
        {
            return Ok(page);
        }
        match router.submit(self.group, request(Consistency::Linearizable), time_left(self.deadline)).await {
            Reply::Keyspace(Response { result: Ok(Output::Page(page)), .. }) => Ok(page),
            reply => Err(problem(name, &reply)),
        }
    }
}

/// Converts the reply to a read that has failed.
pub(super) fn problem(name: &Name, reply: &Reply) -> Problem {
    match reply {
        Reply::Keyspace(Response { result: Err(Failure::NoKeyspace), .. }) => {
            Problem::new(Kind::KeyspaceNotFound, format!("there is no keyspace `{name}`"))
        }
        Reply::Keyspace(Response {
            result: Err(Failure::Compacted | Failure::Replaced | Failure::Blocked), ..
        }) => {
            let detail = format!("the keyspace `{name}` is busy, or was compacted or replaced during the read; retry");
            Problem::temporary(Kind::TimedOut, detail)
        }
        reply => partition_problem(reply, "keyspace", "repeat the request"),
    }
}
