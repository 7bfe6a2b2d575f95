//! Whom to ask: the newest ring known, who was said to lead since, and the endpoints given.
//!
//! A ring is fetched by one caller at a time; the others go on with the ring they have, or take the one just fetched.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use http::HeaderValue;
use http::uri::Authority;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::fetch::{Failures, Fetched, NoRing, fetch};
use crate::reach::Reach;
use crate::transport::Transport;
use crate::verdict::MAX_TLS_ROUNDS;
use crate::{ClusterId, Error, MemberId, Ring};

/// How long the fetch of a ring may take at one address.
const FETCH_TIMEOUT: Duration = Duration::from_millis(1000);
/// Additional time for the other endpoints to send their cluster, after the first one has sent its ring.
const GRACE: Duration = Duration::from_millis(200);
/// Pause before endpoints that do not respond are asked again.
const DISCOVER_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Two fetches of the ring are at least this far apart.
const FETCH_INTERVAL: Duration = Duration::from_millis(20);

/// A ring with its addresses parsed.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) ring: Arc<Ring>,
    /// Its cluster, as requests say which store they are for.
    pub(crate) cluster: HeaderValue,
    /// The members' client addresses, in the ring's order; `None` for one that is no address.
    addresses: Vec<Option<Authority>>,
    /// For each partition the members to ask, best first, as places in `addresses`.
    preferences: Vec<Vec<usize>>,
    /// Leader of each partition, if a response has named it since the ring was fetched.
    known_leaders: Vec<KnownLeader>,
    /// Counts the tables of one directory: tells a waiting refresher that another has done the work.
    generation: u64,
}

/// Leader of a partition, as a place in the ring. Unknown by default.
#[derive(Debug, Default)]
struct KnownLeader(AtomicUsize);

impl KnownLeader {
    fn get(&self) -> Option<usize> {
        self.0.load(Ordering::Relaxed).checked_sub(1)
    }

    fn set(&self, place: usize) {
        self.0.store(place + 1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Directory {
    transport: Transport,
    seeds: Vec<Authority>,
    /// The sidecar that receives all requests, if it requires that. Decided before the first table is installed.
    sidecar: OnceLock<Authority>,
    table: RwLock<Option<Arc<Table>>>,
    /// When the last fetch ended; held while fetching.
    fetching: tokio::sync::Mutex<Option<Instant>>,
    newest_epoch: AtomicU64,
    /// Address that reported this epoch, and so has that ring.
    teller: Mutex<Option<Authority>>,
    pub(crate) reach: Reach,
    turn: AtomicUsize,
    /// Requests that were sent because an earlier one of the same call did not bring an answer.
    retries: AtomicU64,
    /// Whether another store was found where this one was.
    is_foreign: watch::Sender<bool>,
}

/// What a call wants of the one it asks.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place<'a> {
    /// The leader of the key's partition; else whoever holds it; else anybody, who forwards.
    Leader(&'a [u8]),
    /// Any of those who hold the key, in turn.
    Holder(&'a [u8]),
    /// Any member, in turn.
    AnyMember,
}

impl Directory {
    pub(crate) fn new(transport: Transport, seeds: Vec<Authority>) -> Self {
        Self {
            transport,
            seeds,
            sidecar: OnceLock::new(),
            table: RwLock::new(None),
            fetching: tokio::sync::Mutex::new(None),
            newest_epoch: AtomicU64::new(0),
            teller: Mutex::new(None),
            reach: Reach::default(),
            turn: AtomicUsize::new(0),
            retries: AtomicU64::new(0),
            is_foreign: watch::Sender::new(false),
        }
    }

    /// The current ring. Fetches it if there is none yet, or if a response has named a newer epoch.
    pub(crate) async fn table(&self, deadline: Instant) -> Result<Arc<Table>, Error> {
        match self.current() {
            Some(table) if table.ring.epoch >= self.newest_epoch.load(Ordering::Relaxed) => Ok(table),
            Some(table) => {
                // The ring at hand still leads to an answer, so nobody waits for the newer one.
                let Ok(mut last) = self.fetching.try_lock() else { return Ok(table) };
                if last.is_some_and(|last| last.elapsed() < FETCH_INTERVAL) {
                    return Ok(table);
                }
                Ok(self.fetch_anywhere(&table, deadline, &mut last).await?.unwrap_or(table))
            }
            None => self.discover_until(deadline).await,
        }
    }

    /// Asks the endpoints until one responds: members that start again are gone for a moment only.
    async fn discover_until(&self, deadline: Instant) -> Result<Arc<Table>, Error> {
        let mut tls_rounds = 0;
        loop {
            let mut failures = Failures::default();
            if let Some(table) = self.discover(deadline, &mut failures).await? {
                return Ok(table);
            }
            tls_rounds = if failures.only_tls_failed() { tls_rounds + 1 } else { 0 };
            let again_at = Instant::now() + if tls_rounds > 0 { FETCH_INTERVAL } else { DISCOVER_AGAIN_AFTER };
            let error = failures.error();
            if error.is_denied() || error.is_wrong_port() || tls_rounds >= MAX_TLS_ROUNDS || again_at >= deadline {
                return Err(error);
            }
            sleep_until(again_at).await;
        }
    }

    /// Takes note of the epoch that an answer from this address carried.
    pub(crate) fn saw_epoch(&self, epoch: u64, address: &Authority) {
        if self.newest_epoch.fetch_max(epoch, Ordering::Relaxed) < epoch {
            *self.teller.lock().unwrap_or_else(PoisonError::into_inner) = Some(address.clone());
        }
    }

    /// Fetches the ring once more, unless somebody else has just done so; `None` when nobody could tell it.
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
        let (mut asked, mut denial) = (Vec::new(), None);
        let mut teller = self.teller.lock().unwrap_or_else(PoisonError::into_inner).take();
        loop {
            let address = match teller.take() {
                Some(teller) => Some(teller),
                None => self.choose(old, Place::AnyMember, &asked).await,
            };
            let Some(address) = address else { return denial.map_or(Ok(None), Err) };
            let limit = deadline.min(Instant::now() + FETCH_TIMEOUT);
            let fetched = fetch(&self.transport, &address, limit).await;
            *last = Some(Instant::now());
            match fetched.map(|fetched| fetched.ring) {
                // Behind an advertised address that others use in their own network, there may be another store.
                Ok(ring) if ring.cluster != old.ring.cluster && !self.seeds.contains(&address) => {
                    self.reach.mark_down(&address);
                }
                Ok(ring) if ring.cluster != old.ring.cluster => {
                    self.is_foreign.send_replace(true);
                    let known = (self.seeds[0].to_string(), old.ring.cluster);
                    let other = (address.to_string(), ring.cluster);
                    return Err(Error::TwoClusters { first: Box::new(known), second: Box::new(other) });
                }
                Ok(ring) => {
                    self.reach.mark_up(&address);
                    return Ok(Some(self.install(ring)));
                }
                // Another member may have a newer policy.
                Err(NoRing::Denied(problem)) => denial = Some(Error::Refused(problem)),
                Err(_) if Instant::now() >= deadline => return Ok(None),
                Err(_) => self.reach.mark_down(&address),
            }
            asked.push(address);
        }
    }

    /// The first fetch: every endpoint is asked, so that endpoints of two clusters are found out.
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
        // Each fetch has a deadline of its own, which a ring on a slow line can exceed.
        let mut until = None;
        let mut all_need_relay = true;
        loop {
            let next = match until {
                Some(until) => timeout_at(until, fetches.join_next()).await.unwrap_or_default(),
                None => fetches.join_next().await,
            };
            let Some(Ok((fetched, seed))) = next else { break };
            let Fetched { ring, needs_relay } = match fetched {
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

    /// Waits until another store is found where this one was: it was made anew, or its addresses are another's by now.
    pub(crate) async fn foreign(&self) {
        // The sender is here: it does not go meanwhile.
        let _ = self.is_foreign.subscribe().wait_for(|is_foreign| *is_foreign).await;
    }

    /// The address to ask next: the best that `asked` does not contain. An advertised address that does not respond is replaced by one
    /// that does, such as an endpoint.
    pub(crate) async fn choose(&self, table: &Table, place: Place<'_>, asked: &[Authority]) -> Option<Authority> {
        if let Some(sidecar) = self.sidecar.get() {
            return (!asked.contains(sidecar)).then(|| sidecar.clone());
        }
        let turn = match place {
            Place::Leader(_) => 0,
            Place::Holder(_) | Place::AnyMember => self.turn.fetch_add(1, Ordering::Relaxed),
        };
        let all = || candidates(table, place, turn).chain(&self.seeds).filter(|address| !asked.contains(address));
        let (best, responds) = self.reach.best(all(), false)?;
        if !responds
            && let Some((other, _)) = self.reach.best(all(), true)
            && !self.reach.connects(best).await
        {
            return Some(other.clone());
        }
        Some(best.clone())
    }

    /// Counts one request that is not the first of its call.
    pub(crate) fn count_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }

    /// How many requests were not the first of their calls.
    pub(crate) fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// The ring at hand, if there is one.
    pub(crate) fn current(&self) -> Option<Arc<Table>> {
        self.table.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes a ring the current one, unless it is older than that (the member that sent it may lag behind).
    fn install(&self, ring: Ring) -> Arc<Table> {
        let mut current = self.table.write().unwrap_or_else(PoisonError::into_inner);
        let ring = match current.as_ref() {
            Some(table) if table.ring.epoch > ring.epoch => Arc::clone(&table.ring),
            _ => Arc::new(ring),
        };
        let generation = current.as_ref().map_or(0, |table| table.generation + 1);
        // An answer may tell of an epoch that nobody can be found to tell the ring of: don't ask for it for ever.
        self.newest_epoch.store(ring.epoch, Ordering::Relaxed);
        let table = Table::new(ring, generation);
        if let Some(old) = current.as_ref().filter(|old| old.ring.epoch == table.ring.epoch) {
            table.keep_known_leaders(old);
        }
        let table = Arc::new(table);
        *current = Some(Arc::clone(&table));
        table
    }
}

impl Table {
    fn new(ring: Arc<Ring>, generation: u64) -> Self {
        let place = |id| ring.members.iter().position(|member| member.id == id);
        let preferences = ring.assignments().iter().map(|assignment| {
            let followers = assignment.replicas.iter().filter(|id| Some(**id) != assignment.leader);
            assignment.leader.iter().chain(followers).filter_map(|id| place(*id)).collect()
        });
        let preferences: Vec<_> = preferences.collect();
        let known_leaders = preferences.iter().map(|_| KnownLeader::default()).collect();
        let addresses = ring.members.iter().map(|member| member.client_address.parse().ok()).collect();
        let cluster = HeaderValue::try_from(ring.cluster.to_string()).expect("digits and hyphens");
        Self { cluster, addresses, preferences, known_leaders, ring, generation }
    }

    /// Takes note of who leads the key's partition: a leader may change without a new ring, and not every node knows of all.
    pub(crate) fn saw_leader(&self, key: &[u8], leader: MemberId) {
        if let Some(place) = self.ring.members.iter().position(|member| member.id == leader) {
            self.known_leaders[self.ring.partition_of(key).0 as usize].set(place);
        }
    }

    /// Keeps the leaders of an older ring that this one lacks, because the member that sent it may not know all of them.
    fn keep_known_leaders(&self, old: &Self) {
        for (at, assignment) in self.ring.assignments().iter().enumerate().filter(|(_, known)| known.leader.is_none()) {
            debug_assert_eq!(assignment.replicas, old.ring.assignments()[at].replicas, "the epoch is the same");
            if let Some(place) = old.known_leaders[at].get() {
                self.known_leaders[at].set(place);
            }
        }
    }

    /// Who was said to lead a partition since the ring was fetched.
    fn known_leader(&self, partition: usize) -> Option<&Authority> {
        self.addresses[self.known_leaders[partition].get()?].as_ref()
    }

    /// The address of the member that leads the key's partition, as far as is known.
    pub(crate) fn leader_address(&self, key: &[u8]) -> Option<&Authority> {
        let partition = self.ring.partition_of(key).0 as usize;
        self.known_leader(partition).or_else(|| {
            self.ring.assignments()[partition].leader?;
            self.addresses[*self.preferences[partition].first()?].as_ref()
        })
    }
}

/// The members in the order in which they should be asked; the later half of the list may repeat the first.
fn candidates<'a>(table: &'a Table, place: Place<'_>, turn: usize) -> impl Iterator<Item = &'a Authority> {
    let partition = |table: &Table, key| table.ring.partition_of(key).0 as usize;
    let (leader, preferred): (_, &[usize]) = match place {
        Place::AnyMember => (None, &[]),
        Place::Leader(key) => {
            let partition = partition(table, key);
            (table.known_leader(partition), &table.preferences[partition])
        }
        Place::Holder(key) => (None, &table.preferences[partition(table, key)]),
    };
    let preferred = rotated(preferred, turn).filter_map(|place| table.addresses[*place].as_ref());
    leader.into_iter().chain(preferred).chain(rotated(&table.addresses, turn).flatten())
}

fn rotated<T>(list: &[T], turn: usize) -> impl Iterator<Item = &T> {
    let (before, from) = list.split_at(if list.is_empty() { 0 } else { turn % list.len() });
    from.iter().chain(before)
}

/// Names the two in the order in which they were given.
fn two_clusters(seeds: &[Authority], a: (&Authority, ClusterId), b: (&Authority, ClusterId)) -> Error {
    let place = |address: &Authority| seeds.iter().position(|seed| seed == address);
    let (first, second) = if place(a.0) <= place(b.0) { (a, b) } else { (b, a) };
    let named = |(address, cluster): (&Authority, ClusterId)| Box::new((address.to_string(), cluster));
    Error::TwoClusters { first: named(first), second: named(second) }
}
