//! Connects the operator to the simulated store. Requests are queued until a member responds or their deadline passes
//! in virtual time. Retries follow the rules of the client library.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_access::VersionedPolicy;
use annulus_client::ClusterId;
use annulus_client::admin::{Changed, Members};
use annulus_client::node::{Bootstrap, MemberSpec, Status};
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::{Command, Desired, Intent, Map, Member, MemberState, Refusal};
use annulus_core::partition::Consistency;
use annulus_operator::stores::{Credentials, Error, NodeAddress, StoreView, Stores};
use annulus_simulator::admin::{self, AdminCommand, AdminResponse};
use futures_util::future::BoxFuture;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

const DEADLINE: Duration = Duration::from_secs(8);
const ATTEMPT: Duration = Duration::from_secs(2);
const ROUND_WAIT: Duration = Duration::from_millis(50);
const STATUS_WITHIN: Duration = Duration::from_secs(2);
const CHANGED_WITHIN: Duration = Duration::from_secs(10);

/// A queued request to a member.
pub struct QueuedRequest {
    /// `host:port` of the member's admin port.
    pub address: String,
    pub what: RequestKind,
    /// Dropped if the member is unreachable.
    pub answer: oneshot::Sender<AdminResponse>,
}

/// The content of an admin request.
pub enum RequestKind {
    /// Handled by the member itself.
    Member(AdminCommand),
    /// Forwarded to the map group.
    Map(Operation),
}

/// The operator's requests that have not been delivered yet.
#[derive(Default)]
pub struct RequestQueue(Mutex<VecDeque<QueuedRequest>>);

impl RequestQueue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<QueuedRequest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes and returns the oldest request.
    pub fn take(&self) -> Option<QueuedRequest> {
        self.lock().pop_front()
    }

    async fn request(&self, address: &str, what: RequestKind, within: Duration) -> Result<AdminResponse, Error> {
        let (answer, answered) = oneshot::channel();
        self.lock().push_back(QueuedRequest { address: address.to_owned(), what, answer });
        match timeout(within, answered).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(Error::Unreachable(format!("{address}: unreachable"))),
            Err(_) => Err(Error::Unreachable(format!("{address}: timed out"))),
        }
    }

    async fn status_of(&self, address: &str) -> Result<Status, Error> {
        match self.request(address, RequestKind::Member(AdminCommand::Status), STATUS_WITHIN).await? {
            AdminResponse::Status(status) => Ok(client_status(&status)),
            other => unreachable!("unexpected response to a status request: {other:?}"),
        }
    }

    /// Returns a member's map and the leaders that it knows.
    async fn ring_of(&self, address: &str) -> Result<(Arc<Map>, Vec<Option<annulus_client::MemberId>>), Error> {
        match self.request(address, RequestKind::Member(AdminCommand::Ring), STATUS_WITHIN).await? {
            AdminResponse::Ring(Some(map), leaders) => Ok((map, leaders)),
            AdminResponse::Ring(None, _) => Err(refused("not-bootstrapped", "the member belongs to no store")),
            other => unreachable!("unexpected response to a ring request: {other:?}"),
        }
    }

    /// Tries each member in turn until the map group replies. Returns the reply and that member's address.
    async fn request_with_retry(&self, at: &[NodeAddress], operation: &Operation) -> Result<(Reply, String), Error> {
        let began = Instant::now();
        let mut last = Error::Unreachable("no member address is known".to_owned());
        loop {
            for node in at {
                let left = DEADLINE.saturating_sub(began.elapsed());
                if left.is_zero() {
                    return Err(last);
                }
                match self.request(&node.admin, RequestKind::Map(operation.clone()), ATTEMPT.min(left)).await {
                    Ok(AdminResponse::Reply(Reply::Refused(refusal))) => {
                        last = Error::Unreachable(format!("{}: {refusal:?}", node.admin));
                    }
                    Ok(AdminResponse::Reply(Reply::OutcomeUnknown(_))) => {
                        last = Error::Unreachable(format!("{}: the leader of the map was lost", node.admin));
                    }
                    Ok(AdminResponse::Reply(Reply::Changed(Err(refusal @ Refusal::ChangeInProgress)))) => {
                        last = refused("change-in-progress", &refusal.to_string());
                    }
                    Ok(AdminResponse::Reply(reply)) => return Ok((reply, node.admin.clone())),
                    Ok(other) => unreachable!("unexpected response from the map group: {other:?}"),
                    Err(error) => last = error,
                }
            }
            if began.elapsed() + ROUND_WAIT >= DEADLINE {
                return Err(last);
            }
            sleep(ROUND_WAIT).await;
        }
    }

    async fn change(&self, at: &[NodeAddress], intent: Intent) -> Result<Changed, Error> {
        match self.request_with_retry(at, &Operation::ChangeMap(intent)).await?.0 {
            Reply::Changed(Ok(changed)) => Ok(Changed {
                epoch: changed.epoch,
                joined: changed.joined,
                leaving: changed.leaving,
                updated: changed.updated,
            }),
            Reply::Changed(Err(refusal)) => {
                let is_stale = matches!(refusal, Refusal::StaleFence { .. });
                Err(refused(if is_stale { "stale-fence" } else { "refused" }, &refusal.to_string()))
            }
            other => unreachable!("unexpected response to a map change: {other:?}"),
        }
    }

    /// Returns the map of the first member that has one.
    async fn some_map(&self, at: &[NodeAddress]) -> Result<Arc<Map>, Error> {
        let mut last = Error::Unreachable("no member address is known".to_owned());
        for node in at {
            match self.ring_of(&node.admin).await {
                Ok((map, _)) => return Ok(map),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Verifies the identity of new members, as the server does.
    async fn identify(&self, map: &Map, desired: &[Desired]) -> Result<(), Error> {
        for desired in desired.iter().filter(|desired| map.member(desired.id).is_none()) {
            let mismatch = |reason: &str| refused("member-mismatch", &format!("{}: {reason}", desired.name));
            let status = self.status_of(&desired.admin_address).await.map_err(|error| mismatch(&error.to_string()))?;
            if status.cluster.is_some_and(|theirs| theirs != map.cluster) {
                return Err(mismatch("the member belongs to another cluster"));
            }
            if status.id != desired.id || status.name != desired.name {
                return Err(mismatch(&format!("the member identifies as {} ({})", status.name, status.id)));
            }
        }
        Ok(())
    }
}

impl Stores for RequestQueue {
    fn with_credentials(self: Arc<Self>, _: Credentials) -> Arc<dyn Stores> {
        self
    }

    fn policy(&self, _: Vec<NodeAddress>) -> BoxFuture<'_, Result<VersionedPolicy, Error>> {
        unreachable!("the simulator runs no security rounds")
    }

    fn put_policy(&self, _: Vec<NodeAddress>, _: u64, _: VersionedPolicy) -> BoxFuture<'_, Result<u64, Error>> {
        unreachable!("the simulator runs no security rounds")
    }

    fn status(&self, address: String) -> BoxFuture<'_, Result<Status, Error>> {
        Box::pin(async move { self.status_of(&address).await })
    }

    fn store_view(&self, cluster: ClusterId, nodes: Vec<NodeAddress>) -> BoxFuture<'_, Result<StoreView, Error>> {
        Box::pin(async move {
            let (Reply::Plan(plan), by) = self.request_with_retry(&nodes, &Operation::ReadPlan).await? else {
                unreachable!("expected a plan")
            };
            let mut map = self.ring_of(&by).await?.0;
            if map.epoch < plan.epoch {
                let read = Operation::ReadMap { consistency: Consistency::Linearizable };
                let (Reply::Map(read), _) = self.request_with_retry(&nodes, &read).await? else {
                    unreachable!("expected a map")
                };
                map = Arc::new(Map::decode(read).expect("the map is valid"));
            }
            let body = annulus_node::http::plan_body(&plan, &map);
            let plan: annulus_client::admin::Plan = serde_json::from_slice(&body).expect("a client can read a plan");
            let mut newest: Option<Arc<annulus_client::Ring>> = None;
            for node in &nodes {
                let Ok((map, leaders)) = self.ring_of(&node.admin).await else { continue };
                let body = annulus_node::http::ring_body(&map, |partition| leaders[partition.group().0 as usize]);
                let ring: annulus_client::Ring = serde_json::from_slice(&body).expect("a client can read a ring");
                let is_newer = newest.as_ref().is_none_or(|newest| ring.epoch > newest.epoch);
                if ring.cluster == cluster && is_newer {
                    newest = Some(Arc::new(ring));
                }
                if newest.as_ref().is_some_and(|newest| newest.epoch >= plan.epoch) {
                    break;
                }
            }
            let ring = newest.ok_or_else(|| Error::Unreachable("no member returned the ring".to_owned()))?;
            Ok(StoreView { plan, ring })
        })
    }

    fn bootstrap(&self, address: String, bootstrap: Bootstrap) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let members = bootstrap.members.iter().map(|spec| {
                let Desired { id, name, zone, weight, client_address, peer_address, admin_address } = desired(spec);
                let state = MemberState::Active;
                Member { id, name, zone, weight, state, client_address, peer_address, admin_address }
            });
            let cluster = bootstrap.cluster.parse().expect("the UID is a UUID");
            let factor = usize::try_from(bootstrap.replication_factor).expect("fits in usize");
            let map = Map::bootstrap(cluster, bootstrap.partitions, factor, members.collect())
                .map_err(|error| refused("invalid-bootstrap", &error.to_string()))?;
            let command = AdminCommand::Bootstrap(Arc::new(map));
            match self.request(&address, RequestKind::Member(command), CHANGED_WITHIN).await? {
                AdminResponse::Bootstrapped(Ok(())) => Ok(()),
                AdminResponse::Bootstrapped(Err(reason)) => Err(refused("bootstrap-conflict", &reason)),
                other => unreachable!("unexpected response to a bootstrap: {other:?}"),
            }
        })
    }

    fn set_members(&self, at: Vec<NodeAddress>, fence: u64, members: Members) -> BoxFuture<'_, Result<Changed, Error>> {
        Box::pin(async move {
            let wanted: Vec<Desired> = members.members.iter().map(desired).collect();
            self.identify(&*self.some_map(&at).await?, &wanted).await?;
            self.change(&at, Intent { fence, epoch: members.epoch, command: Command::Members(wanted) }).await
        })
    }

    fn set_replication_factor(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        epoch: u64,
        factor: u32,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let command = Command::ReplicationFactor(usize::try_from(factor).expect("fits in usize"));
            self.change(&at, Intent { fence, epoch: Some(epoch), command }).await.map(drop)
        })
    }

    fn drain(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        member: String,
        drains: bool,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let map = self.some_map(&at).await?;
            let named = map.members.iter().filter(|known| known.name == member);
            let named = named.min_by_key(|known| known.state == MemberState::Leaving).map(|known| known.id);
            let id = named.ok_or_else(|| refused("unknown-member", &member))?;
            let command = if drains { Command::Drain(id) } else { Command::Undrain(id) };
            self.change(&at, Intent { fence, epoch: None, command }).await.map(drop)
        })
    }

    fn accepts(&self, _: String) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn evict(&self, address: String) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            match self.request(&address, RequestKind::Member(AdminCommand::Evict), CHANGED_WITHIN).await? {
                AdminResponse::Evicted(left) => Ok(left),
                other => unreachable!("unexpected response to an eviction: {other:?}"),
            }
        })
    }
}

/// Returns the status as the client library reads it from a member.
fn client_status(status: &admin::Status) -> Status {
    let status = json!({
        "id": status.id.to_string(), "name": status.name, "version": env!("CARGO_PKG_VERSION"),
        "cluster": status.cluster.map(|cluster| cluster.to_string()), "epoch": status.epoch, "ready": status.ready,
    });
    serde_json::from_value(status).expect("a status")
}

fn refused(reason: &str, message: &str) -> Error {
    Error::Refused { reason: reason.to_owned(), message: message.to_owned() }
}

fn desired(spec: &MemberSpec) -> Desired {
    Desired {
        id: spec.id.parse().expect("an id"),
        name: spec.name.clone(),
        zone: spec.zone.clone(),
        weight: spec.weight,
        client_address: spec.client_address.clone(),
        peer_address: spec.peer_address.clone(),
        admin_address: spec.admin_address.clone(),
    }
}

impl RequestKind {
    /// Returns a short description for the trace.
    pub fn name(&self) -> String {
        match self {
            Self::Member(AdminCommand::Bootstrap(_)) => "bootstrap".to_owned(),
            Self::Member(command) => format!("{command:?}"),
            Self::Map(Operation::ChangeMap(Intent { fence, epoch, command: Command::Members(desired) })) => {
                let names: Vec<&str> = desired.iter().map(|desired| desired.name.as_str()).collect();
                format!("the member list {names:?} with fence {fence} at {epoch:?}")
            }
            Self::Map(operation) => format!("{operation:?} of {}", GroupId::MAP),
        }
    }
}
