//! Routing: chooses a member from the cached ring, the leaders reported in responses, and the configured endpoints.
//!
//! Only one caller fetches the ring at a time. The others continue with the cached ring, or use the result of that
//! fetch.
//!
//! The directory changes to a [successor](crate::successor) when the store rejects a request because it is not the primary, or when an
//! endpoint leads to the successor and no member responds as a primary.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use annulus_api::header::CLUSTER;
use annulus_types::id::{ClusterId, MemberId};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::combine::Combiner;
use crate::error::Error;
use crate::fetch::{Failures, Fetched, NoRing, fetch};
use crate::liveness::Liveness;
use crate::lookups::Lookups;
use crate::reach::Reach;
use crate::readiness::Readiness;
use crate::ring::Ring;
use crate::successor::{self, Found};
use crate::transport::Transport;
use crate::verdict::MAX_TLS_ROUNDS;

/// Timeout for fetching the ring from one address.
const FETCH_TIMEOUT: Duration = Duration::from_millis(1000);
/// Additional time for the other endpoints to send their cluster, after the first one has sent its ring.
const GRACE: Duration = Duration::from_millis(200);
/// Delay before retrying endpoints that did not respond.
const DISCOVER_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Minimum interval between two fetches of the ring.
const FETCH_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of other addresses that are probed when a member is silent.
const MAX_WITNESSES: usize = 8;
/// Minimum interval between two searches for a successor. Each opens a connection to each endpoint.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of earlier stores whose tokens the client still uses.
const MAX_PREDECESSORS: usize = 16;

/// A ring with its addresses parsed.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) ring: Arc<Ring>,
    /// The cluster id, for the `Annulus-Cluster` header.
    pub(crate) cluster: HeaderValue,
    /// The ids of the stores that the client has left for their successors, the latest one first.
    pub(crate) predecessors: Vec<HeaderValue>,
    /// Client addresses of the members, in ring order. `None` if an address is invalid.
    addresses: Vec<Option<Authority>>,
    /// For each partition, the members to try in order of preference, as indexes into `addresses`.
    preferences: Vec<Vec<usize>>,
    /// Leader of each partition, if a response has named it since the ring was fetched.
    known_leaders: Vec<KnownLeader>,
    /// Increases with each installed table, so that a waiting caller can detect that the ring was already refreshed.
    generation: u64,
}

/// The leader of a partition, as an index into the ring's members. Unknown by default.
#[derive(Debug, Default)]
struct KnownLeader(AtomicUsize);

impl KnownLeader {
    fn get(&self) -> Option<usize> {
        self.0.load(Ordering::Relaxed).checked_sub(1)
    }

    fn set(&self, index: usize) {
        self.0.store(index + 1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Directory {
    transport: Transport,
    seeds: Vec<Authority>,
    /// The sidecar that receives all requests, if it requires that. Decided before the first table is installed.
    sidecar: OnceLock<Authority>,
    table: RwLock<Option<Arc<Table>>>,
    /// The end time of the last fetch. Locked during a fetch.
    fetching: tokio::sync::Mutex<Option<Instant>>,
    /// The end time of the last search for a successor. Locked during a search.
    searching: tokio::sync::Mutex<Option<Instant>>,
    newest_epoch: AtomicU64,
    /// Address that reported this epoch, and so has that ring.
    epoch_source: Mutex<Option<Authority>>,
    pub(crate) reach: Reach,
    pub(crate) combiner: Combiner,
    liveness: Liveness,
    readiness: Readiness,
    lookups: Lookups,
    turn: AtomicUsize,
    /// Number of attempts other than the first of each call.
    retries: AtomicU64,
    /// Whether an endpoint now belongs to a different store.
    is_replaced: watch::Sender<bool>,
    /// Whether that store replaces the first one, instead of being an error.
    follows: bool,
}

/// The member that a call should be sent to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    /// The leader of the key's partition. Falls back to another replica, then to any member, which forwards the
    /// request.
    Leader(&'a [u8]),
    /// Any replica of the key, round-robin.
    Holder(&'a [u8]),
    /// Any member, round-robin.
    AnyMember,
}

impl Directory {
    pub(crate) fn new(transport: Transport, seeds: Vec<Authority>, follows: bool) -> Self {
        let reach = Reach::default();
        Self {
            liveness: Liveness::new(transport.clone(), reach.clone()),
            readiness: Readiness::new(transport.clone(), reach.clone()),
            lookups: Lookups::default(),
            combiner: Combiner::new(transport.clone()),
            transport,
            seeds,
            sidecar: OnceLock::new(),
            table: RwLock::new(None),
            fetching: tokio::sync::Mutex::new(None),
            searching: tokio::sync::Mutex::new(None),
            newest_epoch: AtomicU64::new(0),
            epoch_source: Mutex::new(None),
            reach,
            turn: AtomicUsize::new(0),
            retries: AtomicU64::new(0),
            is_replaced: watch::Sender::new(false),
            follows,
        }
    }

    /// The current ring. Fetches it if there is none yet, or if a response has named a newer epoch.
    pub(crate) async fn table(&self, deadline: Instant) -> Result<Arc<Table>, Error> {
        match self.current() {
            Some(table) if table.ring.epoch >= self.newest_epoch.load(Ordering::Relaxed) => Ok(table),
            Some(table) => {
                // The cached ring still works, so do not wait for another caller's fetch.
                let Ok(mut last) = self.fetching.try_lock() else { return Ok(table) };
                if last.is_some_and(|last| last.elapsed() < FETCH_INTERVAL) {
                    return Ok(table);
                }
                Ok(self.fetch_anywhere(&table, deadline, &mut last).await?.unwrap_or(table))
            }
            None => self.discover_until(deadline).await,
        }
    }

    /// Retries the endpoints until one responds, because members may be restarting.
    async fn discover_until(&self, deadline: Instant) -> Result<Arc<Table>, Error> {
        let (mut tls_rounds, mut uninitialised) = (0, None);
        loop {
            let mut failures = Failures::default();
            if let Some(table) = self.discover(deadline, &mut failures).await? {
                return Ok(table);
            }
            tls_rounds = if failures.only_tls_failed() { tls_rounds + 1 } else { 0 };
            let again_at = Instant::now() + if tls_rounds > 0 { FETCH_INTERVAL } else { DISCOVER_AGAIN_AFTER };
            // The deadline can end the last attempt before the node repeats that it has no store.
            let error = uninitialised.filter(|_| Instant::now() >= deadline).unwrap_or_else(|| failures.error());
            if error.is_denied() || error.is_wrong_port() || tls_rounds >= MAX_TLS_ROUNDS || again_at >= deadline {
                return Err(error);
            }
            uninitialised = Some(error).filter(Error::is_uninitialised);
            sleep_until(again_at).await;
        }
    }

    /// Records the epoch of a response from this address.
    pub(crate) fn saw_epoch(&self, epoch: u64, address: &Authority) {
        if self.newest_epoch.fetch_max(epoch, Ordering::Relaxed) < epoch {
            *self.epoch_source.lock().unwrap_or_else(PoisonError::into_inner) = Some(address.clone());
        }
    }

    /// Fetches the ring again, unless another caller just did. Returns `None` if no member returned it.
    pub(crate) async fn refresh(&self, old: &Table, deadline: Instant) -> Result<Option<Arc<Table>>, Error> {
        let mut last = self.fetching.lock().await;
        if let Some(table) = self.current().filter(|table| table.generation > old.generation) {
            return Ok(Some(table));
        }
        if let Some(last) = *last {
            sleep_until(deadline.min(last + FETCH_INTERVAL)).await;
        }
        self.fetch_anywhere(old, deadline, &mut last).await
    }

    /// Fetches the ring: first from the address that reported a newer epoch, then from all others.
    async fn fetch_anywhere(
        &self,
        old: &Table,
        deadline: Instant,
        last: &mut Option<Instant>,
    ) -> Result<Option<Arc<Table>>, Error> {
        if let Some(table) = self.current().filter(|table| table.cluster != old.cluster) {
            return Ok(Some(table));
        }
        let (mut tried, mut denial, mut replacement) = (Vec::new(), None, None);
        let mut epoch_source = self.epoch_source.lock().unwrap_or_else(PoisonError::into_inner).take();
        loop {
            let address = match epoch_source.take() {
                Some(epoch_source) => Some(epoch_source),
                None => self.choose(old, Target::AnyMember, &tried).await,
            };
            let Some(address) = address else { break };
            let limit = deadline.min(Instant::now() + FETCH_TIMEOUT);
            let fetched = fetch(&self.transport, &address, limit).await;
            *last = Some(Instant::now());
            match fetched.map(|fetched| fetched.ring) {
                // From the client's network, an advertised address may lead to a different store.
                Ok(ring) if ring.cluster != old.ring.cluster && !self.seeds.contains(&address) => {
                    self.reach.mark_down(&address);
                }
                // Boxed, because each call stores this future.
                Ok(ring) if ring.cluster != old.ring.cluster => {
                    match Box::pin(self.examine(old, &address, deadline)).await {
                        Found::Promoted(ring) => return Ok(Some(self.install_successor(old, *ring))),
                        // The old store stays in use while one of its members responds.
                        Found::Unrelated if self.follows => replacement = Some(ring),
                        Found::Unrelated => {
                            self.is_replaced.send_replace(true);
                            let known = (self.seeds[0].to_string(), old.ring.cluster);
                            let other = (address.to_string(), ring.cluster);
                            return Err(Error::TwoClusters { first: Box::new(known), second: Box::new(other) });
                        }
                        Found::OwnPrimary | Found::NoPrimary => self.reach.mark_down(&address),
                    }
                }
                Ok(ring) => {
                    self.reach.mark_up(&address);
                    return Ok(Some(self.install(ring)));
                }
                // Another member may have a newer policy.
                Err(NoRing::Denied(problem)) => denial = Some(Error::Refused(problem)),
                Err(_) if Instant::now() >= deadline && replacement.is_none() => return Ok(None),
                Err(_) => self.reach.mark_down(&address),
            }
            tried.push(address);
        }
        match replacement {
            Some(ring) => {
                tracing::warn!(old = %old.ring.cluster, new = %ring.cluster, "the store was replaced; using the new one");
                Ok(Some(self.install(ring)))
            }
            None => denial.map_or(Ok(None), Err),
        }
    }

    /// Examines an endpoint that has returned the ring of another store. A promoted one counts only if the old one is not a primary.
    async fn examine(&self, old: &Table, endpoint: &Authority, deadline: Instant) -> Found {
        let (own, limit) = (old.ring.cluster, deadline.min(Instant::now() + FETCH_TIMEOUT));
        let found = successor::ask(&self.transport, endpoint, own, limit).await;
        if !matches!(found, Found::Promoted(_)) {
            return found;
        }
        // The deadline of one call must not decide that the members are gone.
        let (members, limit) = (self.witnesses(old, endpoint), Instant::now() + FETCH_TIMEOUT);
        let own_primary = |found| matches!(found, Found::OwnPrimary).then_some(found);
        successor::find(&self.transport, members, own, limit, own_primary).await.unwrap_or(found)
    }

    /// Changes to the successor of a store that has rejected a request because it is not the primary, if an endpoint leads to one.
    pub(crate) async fn seek_successor(&self, old: &Table, deadline: Instant) {
        let is_current = || self.current().is_some_and(|table| table.cluster == old.cluster);
        let Ok(mut last) = self.searching.try_lock() else { return };
        if last.is_some_and(|last| last.elapsed() < SEARCH_INTERVAL) || !is_current() {
            return;
        }
        let limit = deadline.min(Instant::now() + FETCH_TIMEOUT);
        let promoted = |found| if let Found::Promoted(ring) = found { Some(ring) } else { None };
        let ring = successor::find(&self.transport, self.seeds.clone(), old.ring.cluster, limit, promoted).await;
        *last = Some(Instant::now());
        let Some(ring) = ring else { return };
        // A running fetch would install the old ring again.
        let _fetching = self.fetching.lock().await;
        if is_current() {
            self.install_successor(old, *ring);
        }
    }

    fn install_successor(&self, old: &Table, ring: Ring) -> Arc<Table> {
        tracing::info!(old = %old.ring.cluster, new = %ring.cluster, "a promoted standby has taken over; using that store");
        let predecessors = [&old.cluster].into_iter().chain(&old.predecessors).take(MAX_PREDECESSORS);
        self.install_with(ring, predecessors.cloned().collect())
    }

    /// Fetches the first ring. Queries all endpoints, to detect endpoints that belong to different clusters.
    async fn discover(&self, deadline: Instant, failures: &mut Failures) -> Result<Option<Arc<Table>>, Error> {
        let mut last = self.fetching.lock().await;
        if let Some(table) = self.current() {
            return Ok(Some(table));
        }
        let began = Instant::now();
        let mut fetches = JoinSet::new();
        for seed in self.seeds.clone() {
            let transport = self.transport.clone();
            let limit = deadline.min(Instant::now() + 2 * FETCH_TIMEOUT);
            fetches.spawn(async move { (fetch(&transport, &seed, limit).await, seed) });
        }
        let mut newest: Option<(Authority, Ring)> = None;
        // Each fetch has its own deadline, which a download over a slow connection can exceed.
        let mut until = None;
        let mut all_need_relay = true;
        loop {
            let next = match until {
                Some(until) => timeout_at(until, fetches.join_next()).await.unwrap_or_default(),
                None => fetches.join_next().await,
            };
            let Some(Ok((fetched, seed))) = next else { break };
            let Fetched { ring, needs_relay, .. } = match fetched {
                Ok(fetched) => fetched,
                Err(failure) => {
                    if matches!(failure, NoRing::Denied(_)) {
                        until.get_or_insert(Instant::now() + GRACE);
                    }
                    failures.push(seed, failure);
                    continue;
                }
            };
            self.reach.mark_up(&seed);
            all_need_relay &= needs_relay;
            if newest.is_none() {
                self.reach.set_distance(began.elapsed());
                until = Some(Instant::now() + GRACE);
            }
            if let Some((other, known)) = newest.as_ref().filter(|(_, known)| known.cluster != ring.cluster) {
                return Err(two_clusters(&self.seeds, (other, known.cluster), (&seed, ring.cluster)));
            }
            if newest.as_ref().is_none_or(|(_, known)| known.epoch < ring.epoch) {
                newest = Some((seed, ring));
            }
        }
        *last = Some(Instant::now());
        let Some((seed, ring)) = newest else { return Ok(None) };
        if all_need_relay {
            self.sidecar.get_or_init(|| seed);
        }
        Ok(Some(self.install(ring)))
    }

    /// Whether all requests go through a sidecar.
    pub(crate) fn uses_sidecar(&self) -> bool {
        self.sidecar.get().is_some()
    }

    /// Waits until an endpoint belongs to a different store, because the store was recreated or its addresses were
    /// reused.
    pub(crate) async fn cluster_replaced(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.is_replaced.subscribe().wait_for(|is_replaced| *is_replaced).await;
    }

    /// Returns the best address that is not in `tried`. If an advertised address is unreachable, returns a reachable
    /// one instead, such as an endpoint.
    pub(crate) async fn choose(&self, table: &Table, target: Target<'_>, tried: &[Authority]) -> Option<Authority> {
        if let Some(sidecar) = self.sidecar.get() {
            return (!tried.contains(sidecar)).then(|| sidecar.clone());
        }
        let turn = match target {
            Target::Leader(_) => 0,
            Target::Holder(_) | Target::AnyMember => self.turn.fetch_add(1, Ordering::Relaxed),
        };
        let all = || candidates(table, target, turn).chain(&self.seeds).filter(|address| !tried.contains(address));
        let (best, responds) = self.reach.best(all(), false)?;
        if !responds
            && let Some((other, _)) = self.reach.best(all(), true)
            && !self.reach.connects(best).await
        {
            return Some(other.clone());
        }
        Some(best.clone())
    }

    /// Waits until the member at `address` is found to be frozen while another one responds. Without `may_leave`, waits forever.
    pub(crate) async fn frozen(&self, table: &Table, address: &Authority, may_leave: bool) {
        self.liveness.frozen(address, || if may_leave { self.witnesses(table, address) } else { Vec::new() }).await;
    }

    /// Waits until the member at `address` is found to be unready while another one is ready. Without `may_leave`, waits forever,
    /// and only later calls avoid the member.
    pub(crate) async fn unready(&self, table: &Table, address: &Authority, may_leave: bool) {
        self.readiness.unready(address, || self.witnesses(table, address)).await;
        if !may_leave {
            std::future::pending().await
        }
    }

    /// Checks in the background whether a member that has failed a request can serve.
    pub(crate) fn suspect(&self, table: &Table, address: &Authority) {
        self.readiness.suspect(address, self.witnesses(table, address));
    }

    /// Returns some addresses other than `suspect`. Endpoints come first, because the client may reach nothing else.
    fn witnesses(&self, table: &Table, suspect: &Authority) -> Vec<Authority> {
        if self.uses_sidecar() {
            return Vec::new();
        }
        // Advancing `self.turn` could send each retry to the same member.
        let turn = usize::from(rand::random::<u16>());
        let seeds = rotated(&self.seeds, turn).take(MAX_WITNESSES / 2);
        let mut seen = HashSet::from([suspect]);
        let others = seeds.chain(candidates(table, Target::AnyMember, turn)).filter(|other| seen.insert(other));
        others.take(MAX_WITNESSES).cloned().collect()
    }

    /// Returns the current store, if an unrelated one can replace it. Tokens are valid only in their store and its successors.
    pub(crate) fn changeable_store(&self) -> Option<ClusterId> {
        self.follows.then(|| self.current())?.map(|table| table.ring.cluster)
    }

    /// Returns the id of the current store, if any.
    pub(crate) fn store(&self) -> Option<ClusterId> {
        self.current().map(|table| table.ring.cluster)
    }

    pub(crate) fn count_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the total number of retries.
    pub(crate) fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Returns the cached ring, if any.
    pub(crate) fn current(&self) -> Option<Arc<Table>> {
        self.table.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Caches a ring unless it is older than the current one. The member that sent it may lag behind.
    fn install(&self, ring: Ring) -> Arc<Table> {
        let same_store = self.current().filter(|table| table.ring.cluster == ring.cluster);
        self.install_with(ring, same_store.map(|table| table.predecessors.clone()).unwrap_or_default())
    }

    fn install_with(&self, ring: Ring, predecessors: Vec<HeaderValue>) -> Arc<Table> {
        let mut current = self.table.write().unwrap_or_else(PoisonError::into_inner);
        let same_store = current.as_ref().filter(|table| table.ring.cluster == ring.cluster);
        let ring = match same_store {
            Some(table) if table.ring.epoch > ring.epoch => Arc::clone(&table.ring),
            _ => Arc::new(ring),
        };
        let generation = current.as_ref().map_or(0, |table| table.generation + 1);
        // A response may report an epoch whose ring no reachable member has. Do not keep fetching it forever.
        self.newest_epoch.store(ring.epoch, Ordering::Relaxed);
        let table = Table::new(ring, generation, predecessors);
        if let Some(old) = same_store.filter(|old| old.ring.epoch == table.ring.epoch) {
            table.keep_known_leaders(old);
        }
        if !self.uses_sidecar() {
            self.lookups.request(table.addresses.iter().flatten().cloned().collect());
        }
        let table = Arc::new(table);
        *current = Some(Arc::clone(&table));
        table
    }
}

impl Table {
    fn new(ring: Arc<Ring>, generation: u64, predecessors: Vec<HeaderValue>) -> Self {
        let index = |id| ring.members.iter().position(|member| member.id == id);
        let preferences = ring.assignments().iter().map(|assignment| {
            let followers = assignment.replicas.iter().filter(|id| Some(**id) != assignment.leader);
            assignment.leader.iter().chain(followers).filter_map(|id| index(*id)).collect()
        });
        let preferences: Vec<_> = preferences.collect();
        let known_leaders = preferences.iter().map(|_| KnownLeader::default()).collect();
        let addresses = ring.members.iter().map(|member| member.client_address.parse().ok()).collect();
        let cluster = HeaderValue::try_from(ring.cluster.to_string()).expect("digits and hyphens");
        Self { cluster, predecessors, addresses, preferences, known_leaders, ring, generation }
    }

    /// Whether this is another store that has taken over from `store`.
    pub(crate) fn succeeds(&self, store: ClusterId) -> bool {
        store != self.ring.cluster && self.predecessors.iter().any(|earlier| *earlier == store.to_string())
    }

    /// Whether these headers name another store that this one has taken over from.
    pub(crate) fn succeeds_named(&self, headers: &HeaderMap) -> bool {
        let is_predecessor = |named: &HeaderValue| *named != self.cluster && self.predecessors.contains(named);
        !self.predecessors.is_empty() && headers.get(CLUSTER).is_some_and(is_predecessor)
    }

    /// Records the leader of the key's partition. Leaders change without a new epoch, and a node may not know all of
    /// them.
    pub(crate) fn saw_leader(&self, key: &[u8], leader: MemberId) {
        if let Some(index) = self.ring.members.iter().position(|member| member.id == leader) {
            self.known_leaders[self.ring.partition_of(key).0 as usize].set(index);
        }
    }

    /// Keeps the leaders of an older ring that this one lacks, because the member that sent it may not know all of them.
    fn keep_known_leaders(&self, old: &Self) {
        for (at, assignment) in self.ring.assignments().iter().enumerate().filter(|(_, known)| known.leader.is_none()) {
            debug_assert_eq!(assignment.replicas, old.ring.assignments()[at].replicas, "the epoch is the same");
            if let Some(index) = old.known_leaders[at].get() {
                self.known_leaders[at].set(index);
            }
        }
    }

    /// Returns the leader that a response has reported since the ring was fetched.
    fn known_leader(&self, partition: usize) -> Option<&Authority> {
        self.addresses[self.known_leaders[partition].get()?].as_ref()
    }

    /// Returns the address of the leader of the key's partition, if known.
    pub(crate) fn leader_address(&self, key: &[u8]) -> Option<&Authority> {
        let partition = self.ring.partition_of(key).0 as usize;
        self.known_leader(partition).or_else(|| {
            self.ring.assignments()[partition].leader?;
            self.addresses[*self.preferences[partition].first()?].as_ref()
        })
    }
}

/// Returns the members in order of preference. A member can appear more than once.
fn candidates<'a>(table: &'a Table, target: Target<'_>, turn: usize) -> impl Iterator<Item = &'a Authority> {
    let partition = |table: &Table, key| table.ring.partition_of(key).0 as usize;
    let (leader, preferred): (_, &[usize]) = match target {
        Target::AnyMember => (None, &[]),
        Target::Leader(key) => {
            let partition = partition(table, key);
            (table.known_leader(partition), &table.preferences[partition])
        }
        Target::Holder(key) => (None, &table.preferences[partition(table, key)]),
    };
    let preferred = rotated(preferred, turn).filter_map(|index| table.addresses[*index].as_ref());
    leader.into_iter().chain(preferred).chain(rotated(&table.addresses, turn).flatten())
}

fn rotated<T>(list: &[T], turn: usize) -> impl Iterator<Item = &T> {
    let (before, from) = list.split_at(if list.is_empty() { 0 } else { turn % list.len() });
    from.iter().chain(before)
}

/// Builds the error with the two endpoints in their configured order.
fn two_clusters(seeds: &[Authority], a: (&Authority, ClusterId), b: (&Authority, ClusterId)) -> Error {
    let index = |address: &Authority| seeds.iter().position(|seed| seed == address);
    let (first, second) = if index(a.0) <= index(b.0) { (a, b) } else { (b, a) };
    let named = |(address, cluster): (&Authority, ClusterId)| Box::new((address.to_string(), cluster));
    Error::TwoClusters { first: named(first), second: named(second) }
}
