//! The admin API: changes the members of a store and reports the progress. Used by the operator.
//!
//! Requests go to the admin port of any member, which forwards them to the leader of the map. If a member does not
//! respond, the next one is tried. All changes except removals and [`Admin::recover`] are idempotent. They are
//! retried until the deadline, even if the first attempt may have been applied.
//!
//! This module never resubmits a change after a concurrent change, and never reports an unknown outcome as a failure.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_access::{FullPolicy, VersionedPolicy};
use annulus_api::admin::{self as api, EpochChanged, MembersChanged, PolicyChanged, ReplicationFactor};
use annulus_api::header::OPERATOR_FENCE;
use annulus_api::plan;
use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_types::id::MemberId;
use annulus_types::member::MemberState;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_encode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::check::Check;
use crate::client::Client;
use crate::error::{Error, NO_CONNECTION, Result, invalid, unexpected_read};
use crate::missing_leader::MAX_NAMED;
use crate::node::MemberSpec;
use crate::recovery::{Confirmation, Preview, Recovered};
use crate::request::{SEGMENT, json};
use crate::ring::Ring;
use crate::transport::{Message, Reply, Transport};
use crate::verdict::{RetryCause, Safety, UnknownAttempt, Verdict, classify, settles};
use crate::wire;

/// Delay after all addresses have failed.
const ROUND_WAIT: Duration = Duration::from_millis(50);
/// A retryable attempt times out after the call's timeout divided by this number.
const ATTEMPT_DIVISOR: u32 = 4;
/// Maximum time for which a member waits for the leaders of partitions.
const MAX_LEADER_WAIT: Duration = Duration::from_secs(5);
/// A rejected change is not retried with less time left. The response would come too late, and the outcome would be unknown.
const MIN_RETRY_TIME: Duration = Duration::from_millis(250);

/// A client for the admin API of one store. Clones share the list of addresses.
#[derive(Debug, Clone)]
pub struct Admin {
    pub(crate) transport: Transport,
    /// Admin addresses. The first is the address that responded most recently.
    addresses: Arc<Mutex<Vec<Authority>>>,
    fence: Option<u64>,
    deadline: Duration,
}

/// The members that a store should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Members {
    /// Applies the change only if the map still has this epoch. `None` accepts any epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The complete list. Current members that are not listed leave the store.
    pub members: Vec<MemberSpec>,
}

/// The result of updating the member list. All lists are empty if nothing changed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Changed {
    /// The epoch of the map after the change.
    pub epoch: u64,
    #[serde(default, with = "wire::list")]
    pub joined: Vec<MemberId>,
    /// Members that are removed once their replicas have moved away.
    #[serde(default, with = "wire::list")]
    pub leaving: Vec<MemberId>,
    /// Members whose zone, weight, addresses or state changed.
    #[serde(default, with = "wire::list")]
    pub updated: Vec<MemberId>,
}

impl Changed {
    fn from_body(body: MembersChanged) -> Self {
        Self {
            epoch: body.epoch,
            joined: body.joined.into_iter().map(|id| id.0).collect(),
            leaving: body.leaving.into_iter().map(|id| id.0).collect(),
            updated: body.updated.into_iter().map(|id| id.0).collect(),
        }
    }
}

/// The remaining work until all replicas are on their target members.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
pub struct Plan {
    /// The map's epoch.
    pub epoch: u64,
    /// Format level of the store's data; 0 if the member's release does not report it.
    #[serde(default)]
    pub format_level: u16,
    /// Number of replicas that each partition has when nothing is left to do; 0 if the member's release does not report it.
    #[serde(default)]
    pub replication_factor: u32,
    /// Nothing is left to do.
    pub settled: bool,
    /// Number of replicas that still have to move.
    pub moves_left: u64,
    /// Number of moves in progress. They are included in `moves_left`.
    pub moves_under_way: u64,
    /// Bytes left to copy.
    pub bytes_left: u64,
    /// Recent copy rate.
    pub bytes_per_second: u64,
    /// Estimated remaining time, if known.
    pub seconds_left: Option<u64>,
    /// Up to 1000 moves. Moves in progress are listed first.
    pub moves: Vec<PlannedMove>,
    pub members: Vec<PlannedMember>,
}

impl Plan {
    fn from_body(body: plan::Plan<'_>) -> Result<Self> {
        Ok(Self {
            epoch: body.epoch,
            format_level: body.format_level,
            replication_factor: body.replication_factor,
            settled: body.settled,
            moves_left: body.moves_left,
            moves_under_way: body.moves_under_way,
            bytes_left: body.bytes_left,
            bytes_per_second: body.bytes_per_second,
            seconds_left: body.seconds_left,
            moves: body.moves.into_iter().map(PlannedMove::from_body).collect(),
            members: body.members.into_iter().map(PlannedMember::from_body).collect::<Result<_>>()?,
        })
    }
}

/// A pending or running move of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct PlannedMove {
    pub group: u32,
    /// The partition that the group replicates, or `None` for the map group.
    pub partition: Option<u32>,
    #[serde(default, with = "wire::optional")]
    pub from: Option<MemberId>,
    #[serde(default, with = "wire::optional")]
    pub to: Option<MemberId>,
    pub step: Step,
    /// The reason why the move is waiting.
    pub gate: Option<Gate>,
    /// The size of the replica, if known.
    #[serde(default)]
    pub bytes: u64,
    #[serde(default)]
    pub bytes_sent: u64,
}

impl PlannedMove {
    fn from_body(body: plan::PlanMove<'_>) -> Self {
        Self {
            group: body.group,
            partition: body.partition,
            from: body.from.map(|id| id.0),
            to: body.to.map(|id| id.0),
            step: Step::from_name(&body.step),
            gate: body.gate.map(|gate| Gate {
                name: gate.name.into(),
                member: gate.member.map(|id| id.0),
                message: gate.message,
            }),
            bytes: body.bytes,
            bytes_sent: body.bytes_sent,
        }
    }
}

/// The current step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// The move has not started.
    Waiting,
    /// The new replica is being added to its group.
    Adding,
    /// The new replica is receiving the group's data.
    Copying,
    /// The new replica is replacing the old one as a voter.
    Switching,
    /// The move was cancelled and is being undone.
    Cancelling,
    /// The move is complete and is being recorded in the map.
    Recording,
    /// A step that this version does not know.
    #[serde(other)]
    Other,
}

impl Step {
    fn from_name(name: &str) -> Self {
        match plan::Step::parse(name) {
            Some(plan::Step::Waiting) => Self::Waiting,
            Some(plan::Step::Adding) => Self::Adding,
            Some(plan::Step::Copying) => Self::Copying,
            Some(plan::Step::Switching) => Self::Switching,
            Some(plan::Step::Cancelling) => Self::Cancelling,
            Some(plan::Step::Recording) => Self::Recording,
            None => Self::Other,
        }
    }

    /// Returns the name of the step in the HTTP API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Adding => "adding",
            Self::Copying => "copying",
            Self::Switching => "switching",
            Self::Cancelling => "cancelling",
            Self::Recording => "recording",
            Self::Other => "other",
        }
    }
}

/// A condition that blocks a move.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Gate {
    /// A stable name, such as `move-slots` or `no-quorum`.
    pub name: String,
    /// The affected member.
    #[serde(default, with = "wire::optional")]
    pub member: Option<MemberId>,
    /// A human-readable description.
    #[serde(default)]
    pub message: String,
}

/// A member of the map, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct PlannedMember {
    #[serde(with = "wire::text")]
    pub id: MemberId,
    pub name: String,
    /// Empty if the store does not use zones.
    #[serde(default)]
    pub zone: String,
    /// The member's share of the partitions, relative to other members.
    pub weight: u32,
    #[serde(with = "wire::state")]
    pub state: MemberState,
    /// Number of replicas on this member.
    pub replicas: u64,
    /// Number of partitions that this member leads.
    pub leads: u64,
    /// The epoch of the map that the member uses, or `None` if it has not reported.
    pub epoch: Option<u64>,
    /// Time since the map leader's last contact with the member, or `None` if there was no contact.
    pub heard_ms: Option<u64>,
    /// `host:port` for clients.
    pub client_address: String,
    /// `host:port` for other members.
    pub peer_address: String,
    /// `host:port` for the operator.
    pub admin_address: String,
}

impl PlannedMember {
    fn from_body(body: plan::PlanMember<'_>) -> Result<Self> {
        let unknown = || unexpected_read(&format!("unknown member state `{}`", body.state));
        Ok(Self {
            id: body.id.0,
            name: body.name.into(),
            zone: body.zone.into(),
            weight: body.weight,
            state: wire::state_of(&body.state).ok_or_else(unknown)?,
            replicas: body.replicas,
            leads: body.leads,
            epoch: body.epoch,
            heard_ms: body.heard_ms,
            client_address: body.client_address.into(),
            peer_address: body.peer_address.into(),
            admin_address: body.admin_address.into(),
        })
    }

    /// Returns the entry for [`Admin::put_members`] that keeps this member unchanged.
    pub fn spec(&self) -> MemberSpec {
        MemberSpec {
            id: self.id.to_string(),
            name: self.name.clone(),
            zone: self.zone.clone(),
            weight: self.weight,
            client_address: self.client_address.clone(),
            peer_address: self.peer_address.clone(),
            admin_address: self.admin_address.clone(),
        }
    }
}

/// An entry in the history of the map.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct HistoryEvent {
    /// The epoch after the change.
    pub epoch: u64,
    /// The epoch of the first change, if this entry combines several changes.
    pub first_epoch: u64,
    /// The time in RFC 3339 format, if known.
    pub at: Option<String>,
    /// The operator fence that was sent with the change.
    #[serde(default)]
    pub fence: u64,
    /// The kind of change, such as `members` or `moves`.
    pub reason: String,
    /// A human-readable description.
    pub message: String,
}

impl HistoryEvent {
    fn from_body(body: plan::HistoryEvent<'_>) -> Self {
        Self {
            epoch: body.epoch,
            first_epoch: body.first_epoch,
            at: body.at,
            fence: body.fence,
            reason: body.reason.into(),
            message: body.message,
        }
    }
}

impl Client {
    /// Returns an admin client that uses the admin addresses in the ring.
    ///
    /// # Errors
    ///
    /// [`Error::UnexpectedAnswer`] if the ring has no admin addresses, as in older releases.
    pub async fn admin(&self) -> Result<Admin> {
        let ring = self.ring().await?;
        let addresses: Vec<&str> = ring.members.iter().filter_map(|member| member.admin_address.as_deref()).collect();
        if addresses.is_empty() {
            return Err(unexpected_read("the ring has no admin addresses; the members run an older version"));
        }
        self.admin_at(addresses)
    }

    /// Returns an admin client that uses these admin addresses (`host:port`).
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOption`] if the list is empty or an address is not `host:port`.
    pub fn admin_at<'a>(&self, addresses: impl IntoIterator<Item = &'a str>) -> Result<Admin> {
        let addresses = addresses.into_iter().map(|text| self.transport().address(text)).collect::<Result<Vec<_>>>()?;
        if addresses.is_empty() {
            return Err(invalid("admin addresses", "", "specify at least one, such as 127.0.0.1:7170"));
        }
        Ok(Admin::new(self.transport().clone(), addresses, self.deadline()))
    }
}

impl Admin {
    fn new(transport: Transport, addresses: Vec<Authority>, deadline: Duration) -> Self {
        Self { transport, addresses: Arc::new(Mutex::new(addresses)), fence: None, deadline }
    }

    /// Sends this fence with every change. The store rejects a fence that is lower than the highest it has seen, so a
    /// superseded operator can no longer make changes.
    pub fn with_fence(mut self, fence: Option<u64>) -> Self {
        self.fence = fence;
        self
    }

    /// Sets the timeout of each call, including retries.
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Returns a client that tries this admin address first. It has its own list of addresses.
    pub fn preferring(&self, address: &str) -> Self {
        let first = address.parse::<Authority>().ok();
        let others = self.addresses().into_iter().filter(|known| Some(known) != first.as_ref());
        let addresses = first.iter().cloned().chain(others).collect();
        Self { addresses: Arc::new(Mutex::new(addresses)), ..self.clone() }
    }

    /// Whether requests are encrypted.
    pub fn uses_tls(&self) -> bool {
        self.transport.uses_tls()
    }

    /// Sets the member list, and returns once the map is updated. [`Admin::plan`] reports the resulting moves.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the epoch of the map differs from `members.epoch` (`map-changed`), or if the change is
    /// not safe at the moment.
    pub async fn put_members(&self, members: &Members) -> Result<Changed> {
        let body = json(&api::Members {
            epoch: members.epoch,
            members: members.members.iter().map(MemberSpec::to_body).collect(),
        });
        let message = self.message(Method::PUT, Route::AdminMembers.path(), body)?;
        read(&self.run(message, Safety::Guarded).await?).map(Changed::from_body)
    }

    /// Changes the number of replicas of each partition, only if the map still has this `epoch`. Returns the new epoch. Replicas are
    /// added or removed after that: [`Admin::plan`] shows the progress.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if too few members can hold replicas (`too-few-members`), or if some members may run a release that does not
    /// support the change (`format-level`).
    pub async fn set_replication_factor(&self, factor: u32, epoch: Option<u64>) -> Result<u64> {
        let body = json(&ReplicationFactor { epoch, replication_factor: factor as usize });
        let message = self.message(Method::PUT, Route::AdminReplicationFactor.path(), body)?;
        Ok(read::<EpochChanged>(&self.run(message, Safety::Guarded).await?)?.epoch)
    }

    /// Moves all replicas and leaders off a member without removing it. `member` is an id or a name. Returns the epoch.
    pub async fn drain(&self, member: &str) -> Result<u64> {
        self.change(Method::POST, Route::AdminDrain, member, Safety::Guarded).await
    }

    /// Lets a drained member hold replicas again. `member` is an id or a name. Returns the epoch.
    pub async fn undrain(&self, member: &str) -> Result<u64> {
        self.change(Method::DELETE, Route::AdminDrain, member, Safety::Guarded).await
    }

    /// Immediately removes a member that has no replicas. `member` is an id or a name. Returns the epoch.
    ///
    /// The request is not repeated, because the name could belong to a different member by then.
    pub async fn remove(&self, member: &str) -> Result<u64> {
        self.change(Method::DELETE, Route::AdminMember, member, Safety::Once).await
    }

    /// Returns the remaining moves. Also updates this client's list of admin addresses.
    pub async fn plan(&self) -> Result<Plan> {
        let plan = Plan::from_body(self.get_json(Route::AdminPlan.path()).await?)?;
        let now = plan.members.iter().filter_map(|member| member.admin_address.parse().ok());
        self.learn(now.collect());
        Ok(plan)
    }

    /// Returns the recent changes of the map, newest first.
    pub async fn history(&self) -> Result<Vec<HistoryEvent>> {
        let plan::History { events } = self.get_json(Route::AdminHistory.path()).await?;
        Ok(events.into_iter().map(HistoryEvent::from_body).collect())
    }

    /// Returns the ring as it was at `epoch`.
    pub async fn ring_at(&self, epoch: u64) -> Result<Ring> {
        self.get_json(&format!("{}?epoch={epoch}", Route::AdminHistory.path())).await
    }

    /// Requests a check of all replicas of every partition, and returns without waiting for it. The call is safe to repeat. It does not
    /// reach the partitions in [`Check::unavailable`].
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if some members may run a release without checks (`update-unfinished`). [`Error::Refused`] with status 404 if the
    /// responding member does.
    pub async fn start_check(&self) -> Result<Check> {
        let message = self.message(Method::POST, &self.with_leader_wait(Route::AdminCheck.path()), Bytes::new())?;
        read(&self.run(message, Safety::Idempotent).await?).map(Check::from_body)
    }

    /// Returns the progress of the current check, and the results of the last one.
    ///
    /// # Errors
    ///
    /// As [`Admin::start_check`].
    pub async fn check(&self) -> Result<Check> {
        self.get_json(&self.with_leader_wait(Route::AdminCheck.path())).await.map(Check::from_body)
    }

    /// The member must stop waiting for partitions without a leader before the attempt times out.
    pub(crate) fn with_leader_wait(&self, path: &str) -> String {
        let wait = (self.deadline / (ATTEMPT_DIVISOR + 1)).min(MAX_LEADER_WAIT);
        format!("{path}?timeout={}ms", wait.as_millis().max(1))
    }

    /// Lists the lost members and the copies that are left. Needs no quorum, and changes nothing.
    pub async fn preview_recovery(&self) -> Result<Preview> {
        self.get_json(Route::AdminRecovery.path()).await.map(Preview::from_body)
    }

    /// Gives up the lost members, and continues the store with the copies that are left. Acknowledged writes can be lost.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the store needs no recovery, or if other members are lost now. After [`Error::OutcomeUnknown`], members
    /// may be paused: start again with [`Admin::preview_recovery`].
    pub async fn recover(&self, confirmation: &Confirmation) -> Result<Recovered> {
        let body = json(&confirmation.to_body());
        read(&self.run(self.message(Method::POST, Route::AdminRecovery.path(), body)?, Safety::Once).await?)
            .map(Recovered::from_body)
    }

    /// Returns the security policy.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with status 404 if the member's release has no policy.
    pub async fn policy(&self) -> Result<VersionedPolicy> {
        self.get_json(Route::AdminPolicy.path()).await
    }

    /// Replaces the security policy if the store still has `policy.version`. Returns the new version. Members apply it shortly after that.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the store has another version (`policy-changed`), or if members are not ready for the
    /// change (`update-unfinished`, `tls-step-waits`).
    pub async fn put_policy(&self, policy: &VersionedPolicy) -> Result<u64> {
        self.replace_policy(policy).await
    }

    /// Like [`Admin::policy`], but includes the parts that members return only on request.
    pub async fn full_policy(&self) -> Result<FullPolicy> {
        let path = Route::AdminPolicy.path();
        let parts = ["keyspace_rules=true", "limits=true&audit=true", "prefix_rules=true&passwords=true"];
        for count in (1..=parts.len()).rev() {
            match self.get_json(&format!("{path}?{}", parts[..count].join("&"))).await {
                // The member's release does not have one of these parts.
                Err(Error::Refused(problem)) if problem.is(Kind::UnknownParameter) => {}
                result => return result,
            }
        }
        self.get_json(path).await
    }

    /// Like [`Admin::put_policy`], but also replaces each other part that is not `None`.
    pub async fn put_full_policy(&self, policy: &FullPolicy) -> Result<u64> {
        self.replace_policy(policy).await
    }

    async fn replace_policy(&self, policy: &impl Serialize) -> Result<u64> {
        let message = self.message(Method::PUT, Route::AdminPolicy.path(), json(policy))?;
        Ok(read::<PolicyChanged>(&self.run(message, Safety::Guarded).await?)?.version)
    }

    async fn change(&self, method: Method, route: Route, member: &str, safety: Safety) -> Result<u64> {
        let member = percent_encode(member.as_bytes(), SEGMENT);
        let message = self.message(method, &route.path_with(member), Bytes::new())?;
        Ok(read::<EpochChanged>(&self.run(message, safety).await?)?.epoch)
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let reply = self.run(self.message(Method::GET, path, Bytes::new())?, Safety::Read).await?;
        serde_json::from_slice(&reply.body).map_err(|error| Error::UnexpectedAnswer { reason: error.to_string() })
    }

    pub(crate) fn message(&self, method: Method, path: &str, body: Bytes) -> Result<Message> {
        let mut headers = HeaderMap::new();
        if !body.is_empty() {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        if let Some(fence) = self.fence.filter(|_| method != Method::GET) {
            headers.insert(OPERATOR_FENCE, HeaderValue::from(fence));
        }
        let path = PathAndQuery::try_from(path).map_err(|error| Error::InvalidOption {
            what: "member",
            value: path.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(Message { method, path, headers, body })
    }

    /// Tries the addresses in rotation until a response reports the outcome.
    pub(crate) async fn run(&self, message: Message, safety: Safety) -> Result<Reply> {
        let deadline = Instant::now() + self.deadline;
        let mut retry = RetryState::default();
        let mut share = if safety.repeatable() { self.deadline / ATTEMPT_DIVISOR } else { self.deadline };
        let retry_until = |retry: &RetryState| match safety == Safety::Read || retry.unknown_attempt.is_some() {
            true => deadline,
            false => deadline - MIN_RETRY_TIME.min(self.deadline / (ATTEMPT_DIVISOR + 1)),
        };
        loop {
            let mut only_tls_failed = true;
            for address in self.addresses() {
                if retry.attempts > 0 && Instant::now() >= retry_until(&retry) {
                    return Err(retry.give_up());
                }
                let limit = deadline.min(Instant::now() + share);
                retry.attempts += 1;
                let verdict = classify(safety, self.transport.send(&address, &message, limit).await);
                only_tls_failed &= matches!(verdict, Verdict::TlsFailed(_));
                let reason = match verdict {
                    Verdict::Answered(reply) => {
                        self.prefer(&address);
                        return retry.settle(safety, reply);
                    }
                    Verdict::Elsewhere(reason) | Verdict::NotSent(reason) | Verdict::TlsFailed(reason) => reason,
                    Verdict::Later { reason, retry_cause, .. } => {
                        retry.busy = retry_cause == RetryCause::Overloaded;
                        retry.explained = Some(format!("{address}: {reason}"));
                        reason
                    }
                    Verdict::Unknown(UnknownAttempt { reason, .. }) => {
                        retry.unknown_attempt.get_or_insert_with(|| format!("{address}: {reason}"));
                        if !safety.repeatable() {
                            return Err(retry.give_up());
                        }
                        reason
                    }
                };
                retry.failures.retain(|(failed, _)| *failed != address);
                retry.failures.insert(0, (address, reason));
            }
            if only_tls_failed || Instant::now() + ROUND_WAIT >= retry_until(&retry) {
                return Err(retry.give_up());
            }
            sleep(ROUND_WAIT).await;
            // A member that can't reach the others needs some seconds before it reports that.
            share = self.deadline;
        }
    }

    fn addresses(&self) -> Vec<Authority> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Moves this address to the front of the list.
    fn prefer(&self, address: &Authority) {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = addresses.iter().position(|known| known == address) {
            addresses[..=index].rotate_right(1);
        }
    }

    /// Replaces the address list. The address that just responded stays first.
    fn learn(&self, now: Vec<Authority>) {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        if now.is_empty() {
            return;
        }
        addresses.truncate(1);
        let rest = now.into_iter().filter(|address| Some(address) != addresses.first());
        let rest: Vec<Authority> = rest.collect();
        addresses.extend(rest);
    }
}

/// The retry state of a call.
#[derive(Default)]
struct RetryState {
    /// Set if an earlier attempt may have been applied. Contains the reason.
    unknown_attempt: Option<String>,
    /// The latest failure of each address, newest first.
    failures: Vec<(Authority, String)>,
    /// The most recent reason that a member gave for a temporary rejection.
    explained: Option<String>,
    busy: bool,
    attempts: u32,
}

impl RetryState {
    fn settle(mut self, safety: Safety, reply: Reply) -> Result<Reply> {
        if self.unknown_attempt.is_some() && !settles(safety, reply.status) {
            return Err(self.give_up());
        }
        match reply.status {
            StatusCode::OK | StatusCode::NO_CONTENT => Ok(reply),
            StatusCode::CONFLICT => Err(Error::Conflict(Box::new(reply.problem()))),
            status if status.is_client_error() => Err(Error::Refused(Box::new(reply.problem()))),
            StatusCode::INSUFFICIENT_STORAGE if safety == Safety::Read => Err(Error::Unavailable {
                reason: reply.problem().to_string(),
                overloaded: true,
                attempts: self.attempts,
            }),
            _ if safety == Safety::Read => Err(Error::UnexpectedAnswer { reason: reply.problem().to_string() }),
            _ => Err(Error::OutcomeUnknown { reason: reply.problem().to_string() }),
        }
    }

    fn give_up(&mut self) -> Error {
        match self.unknown_attempt.take() {
            Some(reason) => Error::OutcomeUnknown { reason },
            None => Error::Unavailable {
                reason: self.explained.take().unwrap_or_else(|| self.describe_failures()),
                overloaded: self.busy,
                attempts: self.attempts,
            },
        }
    }

    /// Names several addresses, because a healthy member that waits for a frozen one does not respond either.
    fn describe_failures(&self) -> String {
        let has_connected = self.failures.iter().any(|(_, reason)| !reason.contains(NO_CONNECTION));
        let named = self.failures.iter().take(MAX_NAMED).map(|(address, reason)| {
            // With the original text, `Error::is_unreachable` would report the whole store as unreachable.
            let reason = if has_connected && reason.contains(NO_CONNECTION) { "can't connect" } else { reason };
            format!("{address}: {reason}")
        });
        let named = named.collect::<Vec<_>>().join("; ");
        match self.failures.len() {
            0 => "timed out before the first attempt".to_owned(),
            1 => named,
            count => format!("none of {count} members completed the request: {named}"),
        }
    }
}

/// Parses the response to a change. If parsing fails, the change was applied but its result is unknown.
pub(crate) fn read<T: DeserializeOwned>(reply: &Reply) -> Result<T> {
    serde_json::from_slice(&reply.body)
        .map_err(|error| Error::OutcomeUnknown { reason: format!("cannot parse the response: {error}") })
}
