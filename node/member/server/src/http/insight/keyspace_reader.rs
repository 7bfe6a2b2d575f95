//! Reads the keys and the leases of a keyspace for a list of leases or locks, within a limited time.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use annulus_api::activity::{Coverage, Named};
use annulus_api::owners::Lease;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::Consistency::Linearizable;
use annulus_core::partition::keyspace::{
    self, Failure, Header, Item, KeyRange, LeaseId, Name, Output, Read, Request, Scan,
};
use annulus_http::{Kind, Problem};
use annulus_types::keyspace::MAX_KEY_BYTES;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::iter;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::gather::{QUICK, ask_all};
use super::keyspace_heads::{self, Heads};
use super::question::Question;
use super::view::View;
use crate::activity::leases::{Origin, Sightings, merge};
use crate::activity::top::truncated;
use crate::http::protocol::failure::partition_problem;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};

/// Time after which no further read starts: for the keys, and again for the leases. It also limits the wait for other lists.
const READ_TIME: Duration = Duration::from_secs(4);
/// Number of leases that are read at the same time.
const CONCURRENCY: usize = 8;
/// Number of keys that a report has for one lease.
const MAX_KEYS: usize = 8;

/// A keyspace that the caller sees.
pub(super) struct Reader<'a, R> {
    edge: &'a Edge<R>,
    view: &'a View<'a>,
    pub(super) name: Name,
    heads: Heads<'a, R>,
    pub(super) lease_count: u64,
}

/// Some leases with their clients.
pub(super) struct Described {
    /// The value is `None` for a lease that has ended. Leases for which there was no time are missing.
    pub(super) leases: BTreeMap<LeaseId, Option<Lease>>,
    pub(super) coverage: Coverage,
}

/// Waits until this member may compute another list.
pub(super) async fn take_turn<R>(edge: &Edge<R>, view: &View<'_>) -> Result<OwnedSemaphorePermit, Problem> {
    edge.resources.insight.owner_lists[usize::from(view.sees_all)].take(Instant::now() + READ_TIME).await
}

pub(super) fn parse_prefix(prefix: Option<&str>) -> Result<Bytes, Problem> {
    query::name("prefix", prefix.unwrap_or_default(), MAX_KEY_BYTES)
}

/// Formats an id as clients of etcd do in the key of a lock.
pub(super) fn hex(lease: LeaseId) -> String {
    format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs())
}

/// Moves or adds a key to the start of the keys of a lease.
pub(super) fn with_first_key(mut lease: Lease, key: Named) -> Lease {
    if let Some(at) = lease.keys.iter().position(|other| *other == key) {
        lease.keys.remove(at);
    }
    lease.keys.insert(0, key);
    lease.keys.truncate(MAX_KEYS);
    lease
}

impl<'a, R: Router> Reader<'a, R> {
    pub(super) async fn open(edge: &'a Edge<R>, view: &'a View<'a>, name: Name) -> Result<Self, Problem> {
        let map = edge.map()?;
        if edge.router.leadership(&map, map.partition_of(name.bytes()).group()) == Leadership::Leaderless {
            return Err(Problem::temporary(
                Kind::NoLeader,
                format!("the partition of the keyspace `{name}` has no leader"),
            ));
        }
        let deadline = Instant::now() + READ_TIME + edge.resources.limits.default_timeout;
        let heads = Heads::open(edge, name.clone(), None, deadline).await?;
        Ok(Self { edge, view, name, lease_count: heads.status.leases, heads })
    }

    pub(super) async fn submit(&self, request: Request) -> Result<keyspace::Response, Problem> {
        let Edge { router, resources, .. } = self.edge;
        let group = self.edge.map()?.partition_of(self.name.bytes()).group();
        match router.submit(group, Operation::Keyspace(request), resources.limits.default_timeout).await {
            Reply::Keyspace(response) => Ok(response),
            reply => Err(partition_problem(&reply, "keyspace", "list the leases to see the result")),
        }
    }

    pub(super) async fn read(&self, read: Read) -> Result<keyspace::Response, Problem> {
        self.submit(Request::Read(self.name.clone(), read, Linearizable)).await
    }

    /// Converts a failure of the keyspace. `None` is an output of the wrong type.
    pub(super) fn problem(&self, failure: Option<Failure>) -> Problem {
        let response = keyspace::Response { header: Header::default(), result: failure.map_or(Ok(Output::Done), Err) };
        keyspace_heads::problem(&self.name, &Reply::Keyspace(response))
    }

    /// Passes the visible keys with a prefix to `visit`, each with the visible part of the prefix that it is in. All are from one revision.
    /// If the time ends, returns the first key that is not read.
    pub(super) async fn scan(
        &self,
        prefix: &Bytes,
        mut visit: impl FnMut(&[u8], Item) -> ControlFlow<()>,
    ) -> Result<Option<Bytes>, Problem> {
        if self.lease_count == 0 {
            return Ok(None);
        }
        let until = Instant::now() + READ_TIME;
        for part in self.view.parts_in(&self.name, prefix).unwrap_or_default() {
            let KeyRange { start, end } = KeyRange::with_prefix(part.clone());
            let mut rest = Some(start);
            while let Some(start) = rest {
                if Instant::now() >= until {
                    return Ok(Some(start));
                }
                let page = self.heads.page(Scan::of(KeyRange { start, end: end.clone() })).await?;
                if page.items.into_iter().try_for_each(|item| visit(&part, item)).is_break() {
                    return Ok(None);
                }
                rest = page.next;
            }
        }
        Ok(None)
    }

    /// Reads leases in their order, and asks all members for their clients.
    pub(super) async fn describe(&self, ids: Vec<LeaseId>) -> Result<Described, Problem> {
        let (until, mut leases) = (Instant::now() + READ_TIME, BTreeMap::new());
        let in_time = iter(ids).take_while(|_| std::future::ready(Instant::now() < until));
        let mut reads = pin!(in_time.map(|id| async move { (id, self.lease(id).await) }).buffer_unordered(CONCURRENCY));
        while let Some((id, lease)) = reads.next().await {
            leases.insert(id, lease?);
        }
        let (keyspace, id) = (self.name.to_string(), self.heads.id());
        let question = Question::Leases { keyspace, id, leases: leases.keys().copied().collect() };
        let (map, asked, mut responses) = (self.edge.map()?, std::time::Instant::now(), Vec::<Sightings>::new());
        let coverage = ask_all(self.edge, &map, &question, QUICK, |_, found| responses.extend(found)).await;
        let (now, mut by_lease) = (std::time::Instant::now(), BTreeMap::<_, Vec<_>>::new());
        for (id, sighting) in responses.into_iter().flat_map(|sightings| sightings.at(asked, now)) {
            by_lease.entry(id).or_default().push(sighting);
        }
        for (id, sightings) in by_lease {
            if let Some(Some(lease)) = leases.get_mut(&id)
                && let Some(Origin { client, age, is_age_exact }) = merge(sightings, lease.ttl_ms)
            {
                (lease.client, lease.age_ms) = (Some(client), u64::try_from(age.as_millis()).ok());
                lease.is_age_exact = is_age_exact;
            }
        }
        Ok(Described { leases, coverage })
    }

    async fn lease(&self, id: LeaseId) -> Result<Option<Lease>, Problem> {
        let keyspace::Response { header, result } =
            self.read(Read::Lease { lease: id, keys_from: Some(Bytes::new()) }).await?;
        match result {
            _ if header.id != self.heads.id() => Err(self.problem(Some(Failure::Replaced))),
            Ok(Output::Lease { ttl_ms, remaining_ms, keys, next }) => {
                let mut visible = keys.iter().filter(|key| self.view.sees_key(Some(self.name.as_str()), key));
                let keys = visible.by_ref().take(MAX_KEYS).map(|key| Named::new(truncated(key))).collect();
                let more_keys = visible.next().or(next.as_ref()).is_some();
                Ok(Some(Lease { id: hex(id), ttl_ms, left_ms: remaining_ms, keys, more_keys, ..Lease::default() }))
            }
            Err(Failure::LeaseNotFound | Failure::NoKeyspace) => Ok(None),
            result => Err(self.problem(result.err())),
        }
    }
}
