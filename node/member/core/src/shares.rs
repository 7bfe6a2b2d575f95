//! Divides a lane's time, memory and reads fairly between its clients.
//!
//! ```text
//!  lane ─┬─ a keyspace ─┬─ a client ─ its requests, in the order of their arrival
//!        │              └─ another client
//!        ├─ a client outside keyspaces
//!        └─ the urgent requests of either
//! ```
//!
//! On both levels, the one that has used least goes next. This is start-time fair queueing (Goyal, Vin and Cheng, 1996).
//!
//! # Invariants
//!
//! - A client that is alone gets everything, and owes nothing for that afterwards.
//! - Urgent requests go first until they have used [`URGENT_WEIGHT`] shares. So a flood of them starves no other client.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::bugs::{Bug, planted};
use crate::partition::keyspace::Request;
use crate::request::{Client, Operation};
use crate::time::Instant;

/// Number of shares that the urgent requests of a keyspace or a client get.
pub const URGENT_WEIGHT: u32 = 8;
/// Cost by which urgent requests start ahead of all others.
const URGENT_LEAD: Duration = Duration::from_millis(1);
/// A request is rejected after it has waited for this time, or for half of its timeout.
const MAX_WAIT: Duration = Duration::from_millis(2500);
/// A new request is rejected at once while the first one of its client has waited for this time.
const OVERLOADED_AFTER: Duration = Duration::from_secs(1);
/// With this number of waiting requests, only clients with few of them may add more, up to twice the number.
const MAX_WAITING: usize = 8192;
const FEW: usize = 16;
const FEW_URGENT: usize = MAX_WAITING / 2;
/// Minimum time between two searches for expired requests.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(10);

/// The place of a request in a [`FairQueue`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    party: Party,
    client: Client,
    since: Instant,
    until: Instant,
    is_new_work: bool,
}

/// A keyspace, or a client outside keyspaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Party {
    is_urgent: bool,
    is_keyspace: bool,
    name: Client,
}

/// Requests that wait for the same resource.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    parties: Turns<Party, Turns<Client, VecDeque<(Ticket, T)>>>,
    len: usize,
    expired_at: Instant,
}

/// One level of the queue.
#[derive(Debug)]
struct Turns<K, V> {
    /// Each user with the sum of its costs.
    users: BTreeMap<K, (Duration, V)>,
    /// Those that wait.
    order: BTreeSet<(Duration, K)>,
    /// The highest sum at which a turn has begun. A user that was idle continues from here.
    clock: Duration,
}

trait Contents: Default {
    fn is_empty(&self) -> bool;
}

impl Ticket {
    pub(crate) fn new(now: Instant, client: Client, operation: &Operation, deadline: Instant) -> Self {
        let client = if planted(Bug::ClientsShareOneQueue) { Client::STORE } else { client };
        let keyspace = match operation {
            Operation::Keyspace(Request::Write(name, _) | Request::Read(name, ..) | Request::Changes(name, _)) => {
                Some(Client::named(name.bytes()))
            }
            _ => None,
        };
        let is_urgent = operation.is_urgent() && !planted(Bug::RenewalStarved);
        let party = Party { is_urgent, is_keyspace: keyspace.is_some(), name: keyspace.unwrap_or(client) };
        let is_new_work = operation.is_new_work();
        let until = if is_new_work { now + MAX_WAIT.min(deadline.since(now) / 2) } else { deadline };
        Self { party, client, since: now, until, is_new_work }
    }

    /// Ends the wait after this time at the latest.
    pub(crate) fn within(self, time: Duration) -> Self {
        Self { until: self.until.min(self.since + time), ..self }
    }
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { parties: Turns::default(), len: 0, expired_at: Instant::default() }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the request may wait. If not, its client has more work than its share serves.
    pub(crate) fn has_room(&self, ticket: Ticket) -> bool {
        let own = self.parties.users.get(&ticket.party).and_then(|(_, clients)| clients.users.get(&ticket.client));
        let (len, first) = own.map_or((0, None), |(_, own)| (own.len(), own.front()));
        let is_behind = first.is_some_and(|(first, _)| ticket.since.since(first.since) >= OVERLOADED_AFTER);
        let has_few = len < if ticket.party.is_urgent { FEW_URGENT } else { FEW };
        !(is_behind && ticket.is_new_work) && self.len < if has_few { 2 * MAX_WAITING } else { MAX_WAITING }
    }

    pub(crate) fn push(&mut self, ticket: Ticket, request: T) {
        let lead = if ticket.party.is_urgent { URGENT_LEAD } else { Duration::ZERO };
        let clients = self.parties.enter(ticket.party, lead);
        clients.enter(ticket.client, Duration::ZERO).push_back((ticket, request));
        self.len += 1;
    }

    /// Returns the request that has the next turn.
    pub(crate) fn first(&self) -> Option<&T> {
        self.parties.first()?.first()?.front().map(|(_, request)| request)
    }

    /// Passes the next request to `serve`, which returns a result and the cost.
    pub(crate) fn serve<U>(&mut self, serve: impl FnOnce(T) -> (U, Duration)) -> Option<U> {
        self.len = self.len.checked_sub(1)?;
        let (result, _) = self.parties.turn(|party, clients| {
            let (result, cost) = clients.turn(|_, own| serve(own.pop_front().expect("the client waits").1));
            (result, if party.is_urgent { cost / URGENT_WEIGHT } else { cost })
        });
        Some(result)
    }

    /// Removes the requests that have waited too long.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<T> {
        if now.since(self.expired_at) < EXPIRY_INTERVAL {
            return Vec::new();
        }
        self.expired_at = now;
        self.remove(|ticket, _| ticket.until <= now)
    }

    /// Removes the requests that match.
    pub(crate) fn take_if(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        self.remove(|_, request| matches(request))
    }

    fn remove(&mut self, matches: impl Fn(&Ticket, &T) -> bool) -> Vec<T> {
        let (mut removed, matches) = (Vec::new(), |(ticket, request): &(Ticket, T)| matches(ticket, request));
        self.parties.edit_all(|clients| {
            clients.edit_all(|own| {
                if own.iter().any(matches) {
                    let (found, others): (VecDeque<_>, _) = own.drain(..).partition(matches);
                    removed.extend(found.into_iter().map(|(_, request)| request));
                    *own = others;
                }
            });
        });
        self.len -= removed.len();
        removed
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        let clients = self.parties.users.values().flat_map(|(_, clients)| clients.users.values());
        clients.flat_map(|(_, own)| own).map(|(_, request)| request)
    }
}

impl<K, V> Default for Turns<K, V> {
    fn default() -> Self {
        Self { users: BTreeMap::new(), order: BTreeSet::new(), clock: URGENT_LEAD }
    }
}

impl<K: Ord + Copy, V: Contents> Turns<K, V> {
    /// Returns the contents of a user, to which the caller must add a request.
    fn enter(&mut self, user: K, lead: Duration) -> &mut V {
        let (used, contents) = self.users.entry(user).or_default();
        if contents.is_empty() {
            *used = (self.clock - lead).max(*used);
            self.order.insert((*used, user));
        }
        contents
    }

    fn first(&self) -> Option<&V> {
        self.order.first().map(|(_, user)| &self.users[user].1)
    }

    fn turn<U>(&mut self, serve: impl FnOnce(K, &mut V) -> (U, Duration)) -> (U, Duration) {
        let (_, user) = self.order.pop_first().expect("a user waits");
        let (used, contents) = self.users.get_mut(&user).expect("each user in the order is known");
        let (result, cost) = serve(user, contents);
        self.clock = self.clock.max(*used);
        *used += cost;
        if !contents.is_empty() {
            self.order.insert((*used, user));
        }
        (result, cost)
    }

    /// Lets `edit` remove requests. Forgets the idle users that are not ahead of one that waits.
    fn edit_all(&mut self, mut edit: impl FnMut(&mut V)) {
        self.users.retain(|user, (used, contents)| {
            edit(contents);
            if contents.is_empty() {
                self.order.remove(&(*used, *user));
            }
            !contents.is_empty() || *used > self.clock && !self.order.is_empty()
        });
    }
}

impl<K, V> Contents for Turns<K, V> {
    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

impl<T> Contents for VecDeque<T> {
    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}
