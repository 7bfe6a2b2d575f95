//! Divides a lane's time, memory and reads fairly between its clients.
//!
//! ```text
//!  lane ─┬─ a keyspace ─┬─ a client ─ its new requests, in the order of their arrival
//!        │              ├─ the same client ─ the further pages of its ranges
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
//!
//! # Why a request waits before its rejection
//!
//! Many clients retry at once. Immediate rejections would then take the CPU time that the other requests need.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use crate::bugs::{Bug, planted};
use crate::partition::keyspace::Request;
use crate::request::{Client, Operation};
use crate::time::Instant;

/// Number of shares that the urgent requests of a keyspace or a client get.
pub const URGENT_WEIGHT: u32 = 8;
/// The same for the work that a client has begun. Otherwise each page of a range would wait behind all new requests, until it times out.
const BEGUN_WEIGHT: u32 = 32;
/// Cost by which urgent requests start ahead of all others.
const URGENT_LEAD: Duration = Duration::from_millis(1);
/// A request is rejected after it has waited for this time, or for half of its timeout.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// With this number of waiting requests, only clients with few of them may add more, up to twice the number.
const MAX_WAITING: usize = 8192;
const FEW: usize = 16;
const FEW_URGENT: usize = MAX_WAITING / 2;
/// Minimum time between two searches for expired requests.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(10);
/// Idle clients keep their queues for up to this time, which saves allocations.
const IDLE_KEPT: Duration = Duration::from_secs(1);

/// The place of a request in a [`FairQueue`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    party: Party,
    sender: Sender,
    since: Instant,
    until: Instant,
}

/// The new or the begun work of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Sender {
    client: Client,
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
    parties: Turns<Party, Turns<Sender, VecDeque<(Place, T)>>>,
    len: usize,
    expired_at: Instant,
    forgotten_at: Instant,
}

/// One level of the queue.
#[derive(Debug)]
struct Turns<K, V> {
    /// Each user with its total cost.
    users: BTreeMap<K, (Duration, V)>,
    /// Those that wait.
    order: BinaryHeap<Reverse<(Duration, K)>>,
    /// The highest total cost at which a user was served. A user that was idle continues from here.
    clock: Duration,
}

trait User: Ord + Copy {
    /// Returns the number of its shares.
    fn weight(self) -> u32;
}

trait Contents: Default {
    fn is_empty(&self) -> bool;
}

impl Place {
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
        let until = if is_new_work { now + max_wait(deadline.since(now)) } else { deadline };
        Self { party, sender: Sender { client, is_new_work }, since: now, until }
    }

    /// Returns the time at which the request expires.
    pub(crate) fn until(self) -> Instant {
        self.until
    }

    /// Ends the wait after this time at the latest.
    pub(crate) fn within(self, time: Duration) -> Self {
        Self { until: self.until.min(self.since + time), ..self }
    }
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { parties: Turns::default(), len: 0, expired_at: Instant::default(), forgotten_at: Instant::default() }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the request may wait. If not, its client has more work than its share serves.
    pub(crate) fn has_room(&self, place: Place) -> bool {
        let has_few =
            || self.own(place).map_or(0, VecDeque::len) < if place.party.is_urgent { FEW_URGENT } else { FEW };
        self.len < MAX_WAITING || self.len < 2 * MAX_WAITING && has_few()
    }

    /// Whether the client of this request has many others that wait.
    pub(crate) fn has_many(&self, place: Place) -> bool {
        self.own(place).is_some_and(|own| own.len() >= FEW)
    }

    fn own(&self, place: Place) -> Option<&VecDeque<(Place, T)>> {
        let (_, clients) = self.parties.users.get(&place.party)?;
        clients.users.get(&place.sender).map(|(_, own)| own)
    }

    pub(crate) fn push(&mut self, place: Place, request: T) {
        let lead = if place.party.is_urgent { URGENT_LEAD } else { Duration::ZERO };
        let clients = self.parties.enter(place.party, lead);
        clients.enter(place.sender, Duration::ZERO).push_back((place, request));
        self.len += 1;
    }

    /// Returns the request that is served next.
    pub(crate) fn first(&self) -> Option<&T> {
        self.parties.first()?.first()?.front().map(|(_, request)| request)
    }

    /// Passes the next request to `serve`, which returns a result and the cost.
    pub(crate) fn serve<U>(&mut self, serve: impl FnOnce(T) -> (U, Duration)) -> Option<U> {
        self.len = self.len.checked_sub(1)?;
        let serve_first = |own: &mut VecDeque<(Place, T)>| serve(own.pop_front().expect("the client waits").1);
        Some(self.parties.turn(|clients| clients.turn(serve_first)).0)
    }

    /// Removes the requests that have waited too long.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<T> {
        if now.since(self.forgotten_at) >= IDLE_KEPT {
            self.forgotten_at = now;
            self.parties.forget_idle();
            self.parties.edit_waiting(Turns::forget_idle);
        }
        if self.is_empty() || now.since(self.expired_at) < EXPIRY_INTERVAL {
            return Vec::new();
        }
        self.expired_at = now;
        self.remove(|place, _| place.until <= now)
    }

    /// Removes the requests that match.
    pub(crate) fn take_if(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        self.remove(|_, request| matches(request))
    }

    fn remove(&mut self, matches: impl Fn(&Place, &T) -> bool) -> Vec<T> {
        let (mut removed, matches) = (Vec::new(), |(place, request): &(Place, T)| matches(place, request));
        self.parties.edit_waiting(|clients| {
            clients.edit_waiting(|own| {
                // Requests usually expire in the order of their arrival.
                while let Some((_, request)) = own.pop_front_if(|first| matches(first)) {
                    removed.push(request);
                }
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

impl<K: Ord, V> Default for Turns<K, V> {
    fn default() -> Self {
        Self { users: BTreeMap::new(), order: BinaryHeap::new(), clock: URGENT_LEAD }
    }
}

impl<K: User, V: Contents> Turns<K, V> {
    /// Returns the contents of a user, to which the caller must add a request.
    fn enter(&mut self, user: K, lead: Duration) -> &mut V {
        let (used, contents) = self.users.entry(user).or_default();
        if contents.is_empty() {
            *used = (self.clock - lead).max(*used);
            self.order.push(Reverse((*used, user)));
        }
        contents
    }

    fn first(&self) -> Option<&V> {
        self.order.peek().map(|Reverse((_, user))| &self.users[user].1)
    }

    fn turn<U>(&mut self, serve: impl FnOnce(&mut V) -> (U, Duration)) -> (U, Duration) {
        let Reverse((_, user)) = self.order.pop().expect("a user waits");
        let (used, contents) = self.users.get_mut(&user).expect("each user in the order is known");
        let (result, cost) = serve(contents);
        self.clock = self.clock.max(*used);
        *used += cost / user.weight();
        if !contents.is_empty() {
            self.order.push(Reverse((*used, user)));
        }
        (result, cost)
    }

    /// Lets `edit` remove requests.
    fn edit_waiting(&mut self, mut edit: impl FnMut(&mut V)) {
        self.order.retain(|Reverse((_, user))| {
            let (_, contents) = self.users.get_mut(user).expect("each user in the order is known");
            edit(contents);
            !contents.is_empty()
        });
    }

    fn forget_idle(&mut self) {
        self.users.retain(|_, (_, contents)| !contents.is_empty());
    }
}

impl User for Party {
    fn weight(self) -> u32 {
        if self.is_urgent { URGENT_WEIGHT } else { 1 }
    }
}

impl User for Sender {
    fn weight(self) -> u32 {
        if self.is_new_work { 1 } else { BEGUN_WEIGHT }
    }
}

impl<K: Ord, V> Contents for Turns<K, V> {
    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

impl<T> Contents for VecDeque<T> {
    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

/// Returns the time for which new work with this timeout may wait in a queue.
pub fn max_wait(timeout: Duration) -> Duration {
    MAX_WAIT.min(timeout / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::Consistency;
    use crate::partition::keyspace::{Command, Read};

    const MILLI: Duration = Duration::from_millis(1);

    fn place(client: u64, request: Request) -> Place {
        let now = Instant(0);
        Place::new(now, Client(client), &Operation::Keyspace(request), now + 4000 * MILLI)
    }

    fn read(keyspace: &str) -> Request {
        Request::Read(keyspace.parse().unwrap(), Read::Leases { from: 0 }, Consistency::Stale)
    }

    fn renewal(keyspace: &str) -> Request {
        Request::Write(keyspace.parse().unwrap(), Command::KeepAlive(Vec::new()))
    }

    /// Each request is a letter. A capital one costs four times as much.
    fn serve(queue: &mut FairQueue<char>, count: usize) -> String {
        let with_cost = |letter: char| (letter, if letter.is_uppercase() { 4 * MILLI } else { MILLI });
        std::iter::from_fn(|| queue.serve(with_cost)).take(count).collect()
    }

    #[test]
    fn the_clients_of_a_keyspace_get_equal_time() {
        let mut queue = FairQueue::default();
        (0..100).for_each(|_| queue.push(place(1, read("one")), 'A'));
        serve(&mut queue, 50);
        (0..100).for_each(|_| queue.push(place(2, read("one")), 'b'));
        assert_eq!(serve(&mut queue, 15), "bbbbAbbbbAbbbbA");
    }

    #[test]
    fn a_keyspace_with_many_clients_gets_one_share() {
        let mut queue = FairQueue::default();
        (0..100).for_each(|client| queue.push(place(client, read("one")), 'a'));
        (0..100).for_each(|_| queue.push(place(1, read("two")), 'b'));
        assert_eq!(serve(&mut queue, 20).matches('b').count(), 10);
    }

    #[test]
    fn renewals_go_first_but_starve_no_other_request() {
        let mut queue = FairQueue::default();
        (0..100).for_each(|_| queue.push(place(1, read("one")), 'a'));
        (0..100).for_each(|_| queue.push(place(1, renewal("one")), 'r'));
        assert_eq!(serve(&mut queue, 18), "rrrrrrrrarrrrrrrra");
    }

    #[test]
    fn a_full_queue_rejects_only_the_client_that_has_filled_it() {
        let mut queue = FairQueue::default();
        (0..MAX_WAITING).for_each(|_| queue.push(place(1, read("one")), 'a'));
        let new = [(1, read("one")), (2, read("one")), (1, read("two")), (1, renewal("one"))];
        assert_eq!(new.map(|(client, request)| queue.has_room(place(client, request))), [false, true, true, true]);
    }

    #[test]
    fn new_work_expires_at_half_of_its_timeout_and_its_client_is_forgotten() {
        let mut queue = FairQueue::default();
        queue.push(place(1, read("one")), 'a');
        queue.push(place(1, renewal("one")), 'r');
        let expired =
            [1900, 2000, 3900, 4000, 5000].map(|ms| String::from_iter(queue.take_expired(Instant(0) + ms * MILLI)));
        assert_eq!(expired, ["", "a", "", "r", ""]);
        assert!(queue.is_empty() && queue.parties.users.is_empty());
    }
}
