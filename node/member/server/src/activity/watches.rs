//! The open watches of a member, with their clients and their lag.
//!
//! The task of a watch only stores two times: since when it has work, and since when the events of its last part have waited. A report
//! computes the lag from them, so the lag also grows while the task is blocked.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use annulus_api::activity::{Client, Named};
use annulus_api::owners::{OpenWatch, WatchList, WatchedName};
use annulus_core::changes::{Filter, Selector, Space};
use annulus_core::id::MemberId;
use annulus_core::partition::keyspace::{End, KeyRange, Name};
use annulus_http::{Backlog, Connection};
use annulus_types::key::after_prefix;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::top::truncated;

/// Number of names that a report has for one watch.
pub(crate) const MAX_NAMES: usize = 8;
/// A shorter lag is reported as 0, because every busy watch has some.
pub(crate) const MIN_LAG_MS: u64 = 250;
/// The error with which a client is disconnected.
pub(crate) const ENDED: &str = "an administrator has ended this watch; reconnect to continue it";
/// Time for the client of an ended watch to read the error, and then for the other requests of its connection to finish.
const GRACE: Duration = Duration::from_secs(1);
/// The value of a time that is not set.
const NEVER: u64 = u64::MAX;

/// The watches by their number.
#[derive(Debug)]
pub(crate) struct OpenWatches {
    entries: Mutex<BTreeMap<u64, Arc<Entry>>>,
    /// It starts at a random number, so that an id from before a restart selects no other watch.
    next_number: AtomicU64,
}

/// The sender of a watch.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) client: Arc<Client>,
    pub(crate) keyspace: Option<Name>,
    pub(crate) connection: Weak<Connection>,
}

/// The names that a watch selects.
#[derive(Debug)]
pub(crate) enum Names {
    /// The watch has not started yet.
    None,
    Filter(Arc<Filter>),
    Ranges(Ranges),
    Election(Bytes),
}

/// The watches of a stream of the etcd API.
#[derive(Debug)]
pub(crate) struct Ranges {
    pub(crate) first: Box<[KeyRange]>,
    pub(crate) count: usize,
    /// The revision of the oldest unsent event. It is current only while the stream lags.
    pub(crate) oldest_unsent: Option<u64>,
    /// The revision of the keyspace.
    pub(crate) newest: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Entry {
    owner: Owner,
    names: Mutex<Names>,
    opened: Instant,
    /// Milliseconds from `opened` to the last time at which the task had nothing to send.
    busy_since_ms: AtomicU64,
    /// The value of `busy_since_ms` when the task sent its last part.
    part_since_ms: AtomicU64,
    backlog: Backlog,
    is_ended: AtomicBool,
    wake: Arc<Notify>,
}

/// The entry of a watch, for its task. Dropping it removes the entry.
pub(crate) struct Listed {
    all: Arc<OpenWatches>,
    number: u64,
    entry: Arc<Entry>,
}

/// The watches that a report must have.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) id: Option<String>,
    pub(crate) keyspace: Option<String>,
    /// `None` if the caller sees all names.
    pub(crate) visible: Option<Visible>,
    pub(crate) limit: usize,
}

/// The names that a caller sees. Each list has sorted prefixes that don't overlap.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Visible {
    /// A subject sees all names of its own watches.
    pub(crate) subject: Option<String>,
    pub(crate) keys: Vec<Vec<u8>>,
    pub(crate) locks: Vec<Vec<u8>>,
    pub(crate) keyspace: Option<String>,
    pub(crate) keyspace_keys: Vec<Vec<u8>>,
    /// The keys that it sees in every keyspace.
    pub(crate) all_keyspaces: Vec<Vec<u8>>,
}

impl Visible {
    fn sees_key(&self, keyspace: Option<&str>, key: &[u8]) -> bool {
        let is_own = keyspace == self.keyspace.as_deref() && covers(&self.keyspace_keys, key);
        keyspace.is_some() && (is_own || covers(&self.all_keyspaces, key))
    }
}

/// The result of a request to end a watch.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ending {
    Ended(Box<OpenWatch>),
    NotFound,
    Forbidden,
}

/// Returns the member and the number of a watch.
pub(crate) fn parse_id(id: &str) -> Option<(MemberId, u64)> {
    let (member, number) = id.split_once('-')?;
    Some((member.parse().ok()?, u64::from_str_radix(number, 16).ok()?))
}

/// Sorts the highest lag first, and then the oldest watch.
pub(crate) fn rank(lag_ms: u64, age_ms: u64) -> impl Ord {
    Reverse((lag_ms, age_ms))
}

impl Default for OpenWatches {
    fn default() -> Self {
        Self { entries: Mutex::default(), next_number: AtomicU64::new(rand::random::<u64>() >> 24) }
    }
}

impl OpenWatches {
    /// Adds a watch that has work.
    pub(crate) fn add(self: &Arc<Self>, owner: Owner, backlog: Backlog) -> Listed {
        let entry = Arc::new(Entry {
            owner,
            names: Mutex::new(Names::None),
            opened: Instant::now(),
            busy_since_ms: AtomicU64::new(0),
            part_since_ms: AtomicU64::new(NEVER),
            backlog,
            is_ended: AtomicBool::new(false),
            wake: Arc::default(),
        });
        let number = self.next_number.fetch_add(1, Relaxed);
        lock(&self.entries).insert(number, Arc::clone(&entry));
        Listed { all: Arc::clone(self), number, entry }
    }

    /// Returns the first of the selected watches. It examines all, so it blocks the thread for some milliseconds.
    pub(crate) fn list(&self, member: MemberId, member_name: &str, selection: &Selection) -> WatchList {
        let numbers = match selection.id.as_deref().map(parse_id) {
            None => 0..=u64::MAX,
            Some(Some((of, number))) if of == member => number..=number,
            Some(_) => return WatchList::default(),
        };
        let mut found = Vec::from_iter(lock(&self.entries).range(numbers).map(|(at, entry)| (*at, Arc::clone(entry))));
        found.retain(|(_, entry)| entry.is_selected(selection));
        let (total, now) = (found.len() as u64, Instant::now());
        found.sort_by_cached_key(|(_, entry)| rank(entry.reported_lag_ms(now), entry.age_ms(now)));
        let describe = |(number, entry): &(u64, Arc<Entry>)| OpenWatch {
            id: format_id(member, *number),
            member: member_name.to_owned(),
            ..entry.describe(selection.visible.as_ref(), now)
        };
        WatchList { watches: found.iter().take(selection.limit).map(describe).collect(), total, ..WatchList::default() }
    }

    /// Ends a watch. With `only_open`, it must be one of `/v1` or of the keyspace `default`.
    pub(crate) fn end(&self, member: MemberId, member_name: &str, number: u64, only_open: bool) -> Ending {
        let Some(entry) = lock(&self.entries).get(&number).cloned() else { return Ending::NotFound };
        if only_open && entry.owner.keyspace.as_ref().is_some_and(|name| *name != Name::DEFAULT) {
            return Ending::Forbidden;
        }
        if entry.is_ended.swap(true, Relaxed) {
            return Ending::NotFound;
        }
        let (id, member) = (format_id(member, number), member_name.to_owned());
        tracing::info!(id, "a watch is ended on request");
        let watch = OpenWatch { id, member, ..entry.describe(None, Instant::now()) };
        entry.wake.notify_one();
        tokio::spawn(disconnect_if_blocked(entry.backlog.clone(), entry.owner.connection.clone()));
        Ending::Ended(Box::new(watch))
    }
}

/// Closes the connection of a client that does not read. hyper has no way to reset one stream while that waits for its client.
async fn disconnect_if_blocked(backlog: Backlog, connection: Weak<Connection>) {
    let blocked = || connection.upgrade().filter(|_| !backlog.is_empty());
    sleep(GRACE).await;
    if let Some(connection) = blocked() {
        connection.go_away();
    }
    sleep(GRACE).await;
    if let Some(connection) = blocked() {
        connection.abort();
        let client = connection.source().map(tracing::field::display);
        tracing::info!(client, "a connection is closed, because its client does not read the end of its watch");
    }
}

impl Listed {
    pub(crate) fn set_names(&self, names: Names) {
        *lock(&self.entry.names) = names;
    }

    /// Notes that the task has work. It has no effect until the next [`Self::set_idle`].
    pub(crate) fn set_busy(&self) {
        if self.entry.busy_since_ms.load(Relaxed) == NEVER {
            self.entry.busy_since_ms.store(self.entry.age_ms(Instant::now()), Relaxed);
        }
    }

    /// Notes that the sink has all events.
    pub(crate) fn set_idle(&self) {
        self.entry.busy_since_ms.store(NEVER, Relaxed);
    }

    /// Notes that the previous part is sent. The next one counts as lag until it is sent, also if the task is idle by then.
    pub(crate) fn start_part(&self) {
        self.entry.part_since_ms.store(self.entry.busy_since_ms.load(Relaxed), Relaxed);
    }

    pub(crate) fn lag(&self) -> Duration {
        Duration::from_millis(self.entry.reported_lag_ms(Instant::now()))
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.entry.is_ended.load(Relaxed)
    }

    /// Returns the signal that is notified when the watch is ended.
    pub(crate) fn wake(&self) -> &Arc<Notify> {
        &self.entry.wake
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        lock(&self.all.entries).remove(&self.number);
    }
}

impl Entry {
    fn age_ms(&self, now: Instant) -> u64 {
        u64::try_from(now.duration_since(self.opened).as_millis()).unwrap_or_default()
    }

    fn reported_lag_ms(&self, now: Instant) -> u64 {
        let part_since_ms = if self.backlog.is_empty() { NEVER } else { self.part_since_ms.load(Relaxed) };
        let lag_ms = self.age_ms(now).saturating_sub(part_since_ms.min(self.busy_since_ms.load(Relaxed)));
        if lag_ms < MIN_LAG_MS { 0 } else { lag_ms }
    }

    fn keyspace(&self) -> Option<&str> {
        self.owner.keyspace.as_ref().map(Name::as_str)
    }

    fn is_selected(&self, Selection { keyspace, visible, .. }: &Selection) -> bool {
        let has_visible_name = |visible| lock(&self.names).visible(self.keyspace(), Some(visible)).next().is_some();
        !self.is_ended.load(Relaxed)
            && (keyspace.is_none() || keyspace.as_deref() == self.keyspace())
            && self.restriction(visible.as_ref()).is_none_or(has_visible_name)
    }

    /// Returns `None` if the caller sees all its names.
    fn restriction<'a>(&self, visible: Option<&'a Visible>) -> Option<&'a Visible> {
        visible.filter(|visible| {
            let is_own = visible.subject.is_some() && visible.subject == self.owner.client.subject;
            !(is_own || visible.sees_key(self.keyspace(), b""))
        })
    }

    fn describe(&self, visible: Option<&Visible>, now: Instant) -> OpenWatch {
        let (names, visible, lag_ms) = (lock(&self.names), self.restriction(visible), self.reported_lag_ms(now));
        let named =
            |(kind, name): (&str, &[u8])| WatchedName { name: Named::new(truncated(name)), kind: kind.to_owned() };
        let ranges = if let Names::Ranges(ranges) = &*names { Some(ranges) } else { None };
        let revisions = |Ranges { oldest_unsent, newest, .. }: &Ranges| {
            oldest_unsent.filter(|_| lag_ms > 0).map_or(0, |oldest| newest.load(Relaxed).saturating_sub(oldest) + 1)
        };
        let count = ranges
            .filter(|_| visible.is_none())
            .map_or_else(|| names.visible(self.keyspace(), visible).count(), |it| it.count);
        OpenWatch {
            keyspace: self.keyspace().map(str::to_owned),
            client: Client::clone(&self.owner.client),
            names: names.visible(self.keyspace(), visible).take(MAX_NAMES).map(named).collect(),
            name_count: count as u64,
            age_ms: self.age_ms(now),
            lag_ms,
            lag_revisions: ranges.map(revisions),
            ..OpenWatch::default()
        }
    }
}

impl Names {
    /// Returns the kind and the bytes of each name that a caller sees.
    fn visible<'a>(
        &'a self,
        keyspace: Option<&'a str>,
        visible: Option<&'a Visible>,
    ) -> impl Iterator<Item = (&'static str, &'a [u8])> {
        let (selectors, ranges, election): (&[Selector], &[KeyRange], _) = match self {
            Self::None => (&[], &[], None),
            Self::Filter(filter) => (filter.selectors(), &[], None),
            Self::Ranges(ranges) => (&[], &ranges.first, None),
            Self::Election(name) => (&[], &[], Some(("election", &name[..]))),
        };
        let of_v1 = selectors.iter().filter_map(move |Selector { name, is_exact }| {
            let (kinds, prefixes) = match name.space {
                Space::Keys => (["prefix", "key"], visible.map(|visible| &visible.keys)),
                Space::Locks => (["lock_prefix", "lock"], visible.map(|visible| &visible.locks)),
            };
            let is_visible = prefixes.is_none_or(|prefixes| covers(prefixes, &name.bytes));
            is_visible.then(|| (kinds[usize::from(*is_exact)], &name.bytes[..]))
        });
        let of_keyspace = ranges.iter().map(describe_range).chain(election);
        of_v1.chain(of_keyspace.filter(move |(_, name)| visible.is_none_or(|it| it.sees_key(keyspace, name))))
    }
}

fn describe_range(KeyRange { start, end }: &KeyRange) -> (&'static str, &[u8]) {
    match end {
        End::Single => ("key", start),
        // Clients of etcd select all keys from the lowest one.
        End::Open if start[..] == [0] => ("prefix", b""),
        End::Before(end) if after_prefix(start).as_ref() == Some(end) => ("prefix", start),
        End::Open | End::Before(_) => ("range", start),
    }
}

fn covers(prefixes: &[Vec<u8>], name: &[u8]) -> bool {
    let before = &prefixes[..prefixes.partition_point(|prefix| prefix[..] <= *name)];
    before.last().is_some_and(|prefix| name.starts_with(prefix))
}

fn format_id(member: MemberId, number: u64) -> String {
    format!("{member}-{number:x}")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use annulus_http::{Body, Patience, Quota, Sink};
    use prometheus_client::metrics::gauge::Gauge;
    use tokio::time::advance;

    use super::*;

    fn open(all: &Arc<OpenWatches>, subject: &str, keyspace: Option<&str>, names: Names) -> (Listed, Sink, Body) {
        let quota = Quota::new(1, Gauge::default());
        let (sink, body) = Sink::new(Patience { places: quota.clone(), memory: quota });
        let client = Arc::new(Client { subject: Some(subject.to_owned()), ..Client::default() });
        let owner = Owner { client, keyspace: keyspace.map(|name| name.parse().unwrap()), connection: Weak::new() };
        let listed = all.add(owner, sink.backlog());
        listed.set_names(names);
        (listed, sink, body)
    }

    fn keys(keys: &[&'static str]) -> Names {
        let first = keys.iter().map(|key| KeyRange::single(Bytes::from(*key))).collect();
        Names::Ranges(Ranges { first, count: keys.len(), oldest_unsent: None, newest: Arc::default() })
    }

    fn list(all: &OpenWatches, visible: Option<Visible>, limit: usize) -> WatchList {
        all.list(MemberId::new(1).unwrap(), "one", &Selection { id: None, keyspace: None, visible, limit })
    }

    #[tokio::test(start_paused = true)]
    async fn an_unsent_part_lags_although_its_task_is_idle() {
        let all = Arc::default();
        let (listed, sink, body) = open(&all, "alice", None, Names::None);
        listed.set_idle();
        advance(Duration::from_secs(60)).await;
        assert_eq!(listed.lag(), Duration::ZERO);
        listed.set_busy();
        listed.start_part();
        sink.send("event".into()).await;
        listed.set_idle();
        advance(Duration::from_secs(5)).await;
        assert_eq!(listed.lag(), Duration::from_secs(5));
        drop(body);
        assert_eq!(listed.lag(), Duration::ZERO);
        drop(listed);
        assert_eq!(list(&all, None, 1).total, 0);
    }

    #[tokio::test]
    async fn the_names_of_a_caller_are_found_among_many_others() {
        let all = Arc::default();
        let _others = Vec::from_iter((0..50).map(|_| open(&all, "bob", Some("bank"), keys(&["a/1"]))));
        let _hidden = open(&all, "bob", Some("shop"), keys(&["b/1"]));
        let _shared = open(&all, "bob", Some("shop"), keys(&["b/1", "a/2"]));
        let (keyspace, keyspace_keys) = (Some("shop".to_owned()), vec![b"a/".to_vec()]);
        let visible = Visible { subject: Some("alice".to_owned()), keyspace, keyspace_keys, ..Visible::default() };
        let WatchList { watches, total, .. } = list(&all, Some(visible), 1);
        assert_eq!((total, watches[0].name_count), (1, 1));
        assert_eq!(watches[0].names, [WatchedName { name: Named::new(b"a/2"), kind: "key".to_owned() }]);
        assert_eq!(list(&all, None, 1).total, 52);
    }
}
