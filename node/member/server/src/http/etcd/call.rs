//! The context of one call: its keyspace, its rights and its deadline.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_access::{Can, Rights};
use annulus_api::activity::Client;
use annulus_core::id::{ClusterId, GroupId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::level::REQUEST_LIMITS_LEVEL;
use annulus_core::map::level::UPDATED_LEVEL;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{
    self, Command, Failure, Header, KEYSPACE_LEVEL, KeyRange, LeaseId, Name, Output, Read, Request, RequestLimits,
    Settings, View,
};
use annulus_etcd::messages::ResponseHeader;
use annulus_etcd::{Code, Format, Message, Status, parse_timeout, success_trailers};
use annulus_http::response::content;
use annulus_http::server::MAX_STREAMS;
use annulus_http::{Body, Problem, Response, Trailers};
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use http::header::{HeaderMap, HeaderName};
use tokio::time::{Instant, sleep};
use twox_hash::XxHash3_64;

use super::credentials::Credentials;
use super::{errors, prefixes};
use crate::activity::leases::Use;
use crate::activity::watches::Owner;
use crate::http::admission::caller::KeyspaceAccess;
use crate::http::admission::gate::Gate;
use crate::http::admission::meter::Meter;
use crate::http::protocol::deadline::time_left;
use crate::http::state::edge::Edge;
use crate::http::state::returned_revisions::State;
use crate::router::{Leadership, Router};

static GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Maximum number of streams and waiting calls of one connection. With all its streams in use, a client would hang.
const MAX_LONG_CALLS: u32 = MAX_STREAMS - 256;
/// Interval at which a long call checks its credentials and its leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A call that requires a leader tolerates an election of this number of checks.
const LEADER_CHECKS: u32 = 40;
const LEADER_INTERVAL: Duration = Duration::from_millis(50);
/// Number of leases of one request whose keys are read at the same time.
const LEASE_CHECKS: usize = 16;
/// Time for which a read that needs no leader waits for one.
const OPTIONAL_LEADER_WAIT: Duration = Duration::from_secs(1);

/// A call whose caller has a right in its keyspace.
pub(super) struct Call<R> {
    pub(super) edge: Rc<Edge<R>>,
    pub(super) name: Name,
    pub(super) group: GroupId,
    pub(super) format: Format,
    /// Set for all calls except those of keys.
    client: Option<Arc<Client>>,
    credentials: Credentials,
    may_write: bool,
    /// Set if the rights differ between keys.
    prefixes: Option<Arc<Rights>>,
    creates: bool,
    pub(super) requires_leader: bool,
    deadline: Option<Instant>,
    /// Hash of the store's id and the keyspace's name.
    identity: u64,
    /// Set for a watch and for a snapshot.
    pub(super) meter: Option<Rc<Meter>>,
}

/// A part of the limit on the long calls of a connection.
pub(super) struct Place {
    gate: Rc<Gate>,
    calls: u32,
}

impl Place {
    pub(super) fn take(gate: &Rc<Gate>, calls: u32) -> Result<Self, Status> {
        if gate.long_calls.get() + calls > MAX_LONG_CALLS {
            let text =
                format!("the limit is {MAX_LONG_CALLS} streams and waiting calls for one connection; open another one");
            return Err(Status::busy(&text));
        }
        gate.long_calls.update(|taken| taken + calls);
        Ok(Self { gate: Rc::clone(gate), calls })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.gate.long_calls.update(|taken| taken - self.calls);
    }
}

impl<R> Clone for Call<R> {
    fn clone(&self) -> Self {
        let (credentials, prefixes) = (self.credentials.clone(), self.prefixes.clone());
        Self {
            edge: Rc::clone(&self.edge),
            name: self.name.clone(),
            credentials,
            prefixes,
            meter: self.meter.clone(),
            client: self.client.clone(),
            ..*self
        }
    }
}

impl<R: Router> Call<R> {
    /// Checks the metadata and the format level of an admitted call.
    pub(super) async fn start(
        edge: &Rc<Edge<R>>,
        keyspace: KeyspaceAccess,
        credentials: Credentials,
        format: Format,
        headers: &HeaderMap,
    ) -> Result<Self, Status> {
        let convert = |problem| errors::of_problem(&edge.resources, &problem);
        let KeyspaceAccess { name, may_write, prefixes, creates } = keyspace;
        let timeout = headers.get(&GRPC_TIMEOUT).map(|value| parse_timeout(value.as_bytes())).transpose()?;
        let map = edge.map().map_err(convert)?;
        if map.level < KEYSPACE_LEVEL {
            edge.check_level(KEYSPACE_LEVEL, "the etcd API").await.map_err(convert)?;
        }
        let has_leader = headers.get(format.leader_header());
        let call = Self {
            edge: Rc::clone(edge),
            group: map.partition_of(name.bytes()).group(),
            identity: identity(map.cluster, &name),
            name,
            format,
            client: None,
            credentials,
            may_write,
            prefixes,
            creates,
            requires_leader: has_leader.is_some_and(|value| value == "true"),
            deadline: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            meter: None,
        };
        call.check_leader().await?;
        Ok(call)
    }

    /// Names the client, for the lists of watches and leases.
    pub(super) fn with_client(self, client: Arc<Client>) -> Self {
        Self { client: Some(client), ..self }
    }

    /// Describes the sender of a stream.
    pub(super) fn owner(&self) -> Owner {
        let (client, keyspace) = (self.client.clone().unwrap_or_default(), Some(self.name.clone()));
        Owner { client, keyspace, connection: self.credentials.gate.connection() }
    }

    /// Records that the client has used leases. `header` is from the response.
    pub(super) fn note_leases(&self, header: &Header, uses: impl IntoIterator<Item = (LeaseId, Use)>) {
        let client = self.client.clone().unwrap_or_default();
        self.edge.resources.lease_clients.note(&self.name, header.id, &client, uses);
    }

    /// Returns the same call without the client's deadline.
    pub(super) fn detached(&self) -> Self {
        Self { deadline: None, ..self.clone() }
    }

    /// Returns the time for one request to the partition.
    pub(super) fn timeout(&self) -> Duration {
        self.at_most(self.edge.resources.limits.default_timeout)
    }

    /// Shortens a time to the deadline of the client.
    pub(super) fn at_most(&self, limit: Duration) -> Duration {
        self.deadline.map_or(limit, |deadline| time_left(deadline).min(limit))
    }

    /// Counts a problem in the metrics, and converts it.
    pub(super) fn problem(&self, problem: &Problem) -> Status {
        errors::of_problem(&self.edge.resources, problem)
    }

    /// Sends a request to the keyspace. A write is visible to all linearizable reads when this returns.
    pub(super) async fn submit(&self, mut request: Request) -> Result<keyspace::Response, Status> {
        if matches!(request, Request::Write(..)) && !self.may_write {
            return Err(self.credentials.forbid(&self.edge.resources, "the subject may only read its keyspace"));
        }
        if let Some(rights) = &self.prefixes {
            if self.edge.router.map().is_some_and(|map| map.level >= UPDATED_LEVEL) {
                prefixes::restrict_revocation(rights, &mut request);
            }
            let leases = prefixes::check(rights, &request).ok_or_else(|| self.forbid_key())?;
            let leases = stream::iter(leases.into_iter().map(Ok));
            Box::pin(leases.try_for_each_concurrent(LEASE_CHECKS, |lease| self.check_lease(rights, lease))).await?;
        }
        let copy =
            (self.creates || matches!(request, Request::Read(_, _, Consistency::Stale))).then(|| request.clone());
        let mut response = match request {
            Request::Read(_, read @ (Read::Txn(_) | Read::Status), Consistency::Stale) => {
                Box::pin(self.read_at_any_replica(read)).await?
            }
            request => self.send(request, self.timeout()).await?,
        };
        if response.result == Err(Failure::KeyOutsidePrefixes) {
            return Err(self.forbid_key());
        }
        if let (Err(Failure::NoKeyspace), Some(request)) = (&response.result, copy) {
            response = Box::pin(self.send_to_new_keyspace(request)).await?.unwrap_or(response);
        }
        if let Ok(Output::Txn(outcome)) = &response.result
            && let Some(view) = outcome.unfinished(&response.header)
        {
            response.header.revision = outcome.revision;
            Box::pin(self.await_view(view)).await.map_err(|status| status.after_write())?;
        }
        Ok(response)
    }

    /// Checks that the caller may read all keys of a range.
    pub(super) fn check_read(&self, range: &KeyRange) -> Result<(), Status> {
        let is_allowed = self.prefixes.as_ref().is_none_or(|rights| prefixes::allows(rights, Can::Read, range));
        if is_allowed { Ok(()) } else { Err(self.forbid_key()) }
    }

    /// Checks that the caller may write the keys that are attached to a lease.
    async fn check_lease(&self, rights: &Rights, lease: LeaseId) -> Result<(), Status> {
        let mut rest = (!rights.allows(Can::Write, b"")).then(Bytes::new);
        while let Some(from) = rest {
            let request = Request::Read(self.name.clone(), Read::Attached { lease, from }, Consistency::Linearizable);
            let Output::Page(page) = self.send(request, self.timeout()).await?.result? else {
                return Err(Status::UNEXPECTED_OUTPUT);
            };
            if !page.items.iter().all(|item| rights.allows(Can::Write, &item.key)) {
                return Err(self.forbid_key());
            }
            rest = page.next;
        }
        Ok(())
    }

    fn forbid_key(&self) -> Status {
        self.credentials
            .forbid(&self.edge.resources, "the subject lacks the right for a key of the request or of its lease")
    }

    pub(super) async fn read(&self, read: Read, consistency: Consistency) -> Result<(Header, Output), Status> {
        let response = self.submit(Request::Read(self.name.clone(), read, consistency)).await?;
        Ok((response.header, response.result?))
    }

    /// Returns the limits of the keyspace, as far as the memory of this member allows them.
    pub(super) async fn request_limits(&self) -> Result<RequestLimits, Status> {
        if self.edge.router.map().is_none_or(|map| map.level < REQUEST_LIMITS_LEVEL) {
            return Ok(RequestLimits::DEFAULT);
        }
        let (_, Output::Status(status)) = self.read(Read::Status, Consistency::Stale).await? else {
            return Err(Status::UNEXPECTED_OUTPUT);
        };
        let (wanted, most) = (status.settings.requests, self.edge.resources.limits.largest_requests());
        Ok(RequestLimits { bytes: wanted.bytes.min(most.bytes), operations: wanted.operations.min(most.operations) })
    }

    pub(super) async fn write(&self, command: Command) -> Result<(Header, Output), Status> {
        let response = self.submit(Request::Write(self.name.clone(), command)).await?;
        Ok((response.header, response.result?))
    }

    async fn send(&self, request: Request, timeout: Duration) -> Result<keyspace::Response, Status> {
        let is_for_leader = !matches!(request, Request::Read(_, _, Consistency::Stale));
        self.response_of(
            self.edge.router.submit(self.group, Operation::Keyspace(request), timeout).await,
            is_for_leader,
        )
    }

    /// Sends a `serializable` read to the leader. A store that is not a primary accepts it only as a stale one.
    async fn read_at_leader(&self, read: &Read) -> Result<keyspace::Response, Status> {
        let request = |consistency| Request::Read(self.name.clone(), read.clone(), consistency);
        let operation = Operation::Keyspace(request(Consistency::Linearizable));
        match self.edge.router.submit(self.group, operation, self.timeout()).await {
            Reply::Refused(Refusal::NotPrimary(_)) => self.send(request(Consistency::Stale), self.timeout()).await,
            reply => self.response_of(reply, true),
        }
    }

    fn response_of(&self, reply: Reply, is_for_leader: bool) -> Result<keyspace::Response, Status> {
        match reply {
            Reply::Keyspace(response) => {
                self.edge.resources.returned_revisions.note(self.identity, &response.header, is_for_leader);
                Ok(response)
            }
            reply => Err(errors::of_reply(&self.edge.resources, &reply)),
        }
    }

    /// Serves a read that needs no leader. Keys still come from the leader if the replica lacks a revision that this member has returned.
    async fn read_at_any_replica(&self, read: Read) -> Result<keyspace::Response, Status> {
        let (revisions, is_status) = (&self.edge.resources.returned_revisions, matches!(read, Read::Status));
        let request = |read: &Read, consistency| Request::Read(self.name.clone(), read.clone(), consistency);
        // Sidecars require a leader. Their applications may have seen revisions of other members.
        if self.requires_leader && !is_status {
            return self.read_at_leader(&read).await;
        }
        if (is_status || !revisions.get(self.identity).is_confirmed) && !self.is_leaderless() {
            let wait = OPTIONAL_LEADER_WAIT.min(self.timeout() / 2);
            match self.send(request(&Read::Status, Consistency::Linearizable), wait).await {
                Ok(response) if is_status => return Ok(response),
                Err(status) if !is_status && status.is_busy() => return Err(status),
                _ => {}
            }
        }
        let returned = revisions.get(self.identity).state;
        let response = self.send(request(&read, Consistency::Stale), self.timeout()).await?;
        if is_status || State::from(&response.header) >= returned {
            return Ok(response);
        }
        let response = self.read_at_leader(&read).await?;
        if State::from(&response.header) < returned {
            revisions.forget(self.identity, returned);
        }
        Ok(response)
    }

    /// Records a header that did not come from [`Self::submit`], before the client sees it.
    pub(super) fn note_returned(&self, header: &Header) {
        self.edge.resources.returned_revisions.note(self.identity, header, false);
    }

    /// Returns the error of a stream as the client must get it.
    pub(super) fn report(&self, status: Status) -> Status {
        if status.is_not_primary() {
            self.credentials.gate.request_reconnect();
        }
        errors::report(&self.edge, self.credentials.method, self.format, status)
    }

    /// Repeats a request that had no effect, because the keyspace must be created or has not reached the replica. Returns `None`
    /// if the store is not a primary, and so can do neither.
    async fn send_to_new_keyspace(&self, mut request: Request) -> Result<Option<keyspace::Response>, Status> {
        let send = async |request| match self
            .edge
            .router
            .submit(self.group, Operation::Keyspace(request), self.timeout())
            .await
        {
            Reply::Refused(Refusal::NotPrimary(_)) => Ok(None),
            reply => self.response_of(reply, true).map(Some),
        };
        if self.creates {
            let created = send(Request::Write(self.name.clone(), Command::Create(Settings::default()))).await?;
            match created.map(|response| response.result) {
                None | Some(Ok(_) | Err(Failure::KeyspaceExists)) => {}
                Some(Err(failure)) => return Err(failure.into()),
            }
        }
        if let Request::Read(_, _, consistency) = &mut request {
            *consistency = Consistency::Linearizable;
        }
        send(request).await
    }

    async fn await_view(&self, view: View) -> Result<Output, Status> {
        let request = Request::Read(self.name.clone(), Read::Await(view), Consistency::Linearizable);
        Ok(self.send(request, self.at_most(self.edge.resources.limits.max_timeout)).await?.result?)
    }

    /// Returns the header of a response.
    pub(super) fn header(&self, header: &Header) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            // It is never 0, and fits into a double.
            cluster_id: XxHash3_64::oneshot_with_seed(self.identity, &header.id.to_le_bytes()) >> 11 | 1,
            member_id: self.edge.member().get(),
            revision: header.revision.cast_signed(),
            raft_term: header.term,
        })
    }

    /// Returns the only response of the call.
    pub(super) fn respond(&self, message: &dyn Message) -> Result<Response, Status> {
        self.respond_encoded(self.format.single(message))
    }

    pub(super) fn respond_encoded(&self, body: Bytes) -> Result<Response, Status> {
        let held = self.edge.resources.memory.hold(body).map_err(|problem| self.problem(&problem))?;
        Ok(success(self.format, held.into()))
    }

    /// Checks that the credentials are still valid for this keyspace, have lost no right, and have the same prefixes.
    pub(super) fn check_access(&self) -> Result<(), Status> {
        let access = self.credentials.current_keyspace(&self.edge.resources)?;
        if access.name != self.name {
            return Err(self.credentials.forbid(&self.edge.resources, "the subject now has another keyspace"));
        }
        if (self.may_write && !access.may_write) || access.prefixes != self.prefixes {
            return Err(Status::new(Code::Unavailable, "the rights of the subject have changed; start the call again"));
        }
        Ok(())
    }

    fn is_leaderless(&self) -> bool {
        let router = &self.edge.router;
        router.map().is_none_or(|map| router.leadership(&map, self.group) == Leadership::Leaderless)
    }

    async fn check_leader(&self) -> Result<(), Status> {
        for _ in 0..LEADER_CHECKS {
            if !self.requires_leader || !self.is_leaderless() {
                return Ok(());
            }
            sleep(LEADER_INTERVAL).await;
        }
        Err(Status::NO_LEADER)
    }

    /// Waits until a long call must end, and returns its error.
    pub(super) async fn interrupted(&self) -> Status {
        let checking = async {
            while self.deadline.is_none_or(|deadline| Instant::now() < deadline) {
                sleep(self.at_most(CHECK_INTERVAL)).await;
                self.check_access()?;
                self.check_leader().await?;
            }
            Ok(())
        };
        tokio::select! {
            checked = checking => checked.err().unwrap_or(Status::DEADLINE_EXCEEDED),
            () = self.edge.stopped() => Status::STOPPED,
        }
    }

    /// Counts the call as a long one of its connection.
    pub(super) fn occupy(&self) -> Result<Place, Status> {
        Place::take(&self.credentials.gate, 1)
    }
}

fn identity(store: ClusterId, name: &Name) -> u64 {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&store.0), name.bytes())
}

/// Returns the response of a successful call.
pub(super) fn success(format: Format, body: Body) -> Response {
    let body = if format == Format::Grpc { body.with_trailers(Trailers::Fixed(success_trailers)) } else { body };
    content(format.content_type(), body)
}
