//! Finds the busiest names with a fixed amount of memory.
//!
//! A table that is full keeps the busiest names of each order, and forgets the others. So a name with few large requests stays among many
//! with more requests, and no count is too high. For each order, a name has one candidate for its busiest client (the majority vote of Boyer
//! and Moore, 1981).

use std::cmp::Ordering;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::ops::AddAssign;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use annulus_api::activity::{Client, Named, Top, TopRow, TopSort};

/// Number of bytes of a name that are kept.
pub(crate) const MAX_NAME_BYTES: usize = 256;
const MAX_ROWS: usize = 1536;
/// Numbers of names that a full table keeps for each order.
const KEPT_ROWS: [(TopSort, usize); 4] =
    [(TopSort::Requests, 512), (TopSort::Load, 256), (TopSort::Bytes, 128), (TopSort::Keys, 128)];
/// The rates are from the current window and the one before it.
const WINDOW: Duration = Duration::from_secs(5);

/// The lists of [`Top`], in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    Keys,
    Prefixes,
    Locks,
    Keyspaces,
    Subjects,
    Conflicts,
}

/// A name in one of the lists.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    keyspace: Option<Box<str>>,
    bytes: Box<[u8]>,
    is_truncated: bool,
}

/// Numbers of requests, or their rates.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Load {
    pub(crate) requests: f64,
    pub(crate) writes: f64,
    pub(crate) bytes: f64,
    pub(crate) keys: f64,
}

#[derive(Debug, Clone, Default)]
struct Row {
    load: Load,
    /// One for each order.
    votes: [Vote; TopSort::ALL.len()],
}

/// The candidate for the busiest client of a name.
#[derive(Debug, Clone, Default)]
struct Vote {
    client: Option<Arc<Client>>,
    /// The count of `client`, minus that of other clients.
    lead: f64,
}

/// The load of all lists.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tables {
    requests: f64,
    rows: [HashMap<Name, Row>; 6],
}

/// The requests of the last seconds.
#[derive(Debug)]
pub(crate) struct Windows(Mutex<State>);

#[derive(Debug)]
struct State {
    started: Instant,
    /// Number of the current window.
    number: u32,
    previous: Tables,
    current: Tables,
}

impl Name {
    pub(crate) fn new(keyspace: Option<&str>, name: &[u8]) -> Self {
        let bytes = truncated(name).into();
        Self { keyspace: keyspace.map(Box::from), bytes, is_truncated: name.len() > MAX_NAME_BYTES }
    }
}

/// Leaves out the lengths and the flag, which would double the time for a short name.
impl Hash for Name {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if let Some(keyspace) = &self.keyspace {
            keyspace.hash(state);
        }
        state.write(&self.bytes);
    }
}

/// Returns the start of a name. It does not end within a character, so that text stays text.
pub(crate) fn truncated(name: &[u8]) -> &[u8] {
    if name.len() <= MAX_NAME_BYTES {
        return name;
    }
    &name[..str::from_utf8(name).map_or(MAX_NAME_BYTES, |text| text.floor_char_boundary(MAX_NAME_BYTES))]
}

impl Load {
    fn of(self, sort: TopSort) -> f64 {
        sort.select(self.requests, self.bytes, self.keys)
    }

    /// Puts the busier one first. The load decides between equal ones.
    fn compare(self, other: Self, sort: TopSort) -> Ordering {
        let by = |sort| other.of(sort).total_cmp(&self.of(sort));
        by(sort).then_with(|| by(TopSort::Load))
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.bytes += other.bytes;
        self.keys += other.keys;
    }
}

impl Vote {
    fn add(&mut self, client: Option<&Arc<Client>>, count: f64) {
        self.lead += if self.client.as_ref() == client { count } else { -count };
        if self.lead < 0.0 || self.client.is_none() {
            (self.client, self.lead) = (client.cloned(), self.lead.abs());
        }
    }
}

impl Tables {
    /// Adds the load of a name, and returns its votes.
    fn add(&mut self, list: usize, name: Name, load: Load) -> &mut [Vote; TopSort::ALL.len()] {
        let rows = &mut self.rows[list];
        if rows.len() >= MAX_ROWS && !rows.contains_key(&name) {
            let mut all = Vec::from_iter(rows.drain());
            for (sort, count) in KEPT_ROWS {
                all.select_nth_unstable_by(count, |one, other| one.1.load.compare(other.1.load, sort));
                rows.extend(all.drain(..count));
            }
        }
        let sum = rows.entry(name).or_default();
        sum.load += load;
        &mut sum.votes
    }

    /// Adds the rates of one member, which has reported them in this order.
    pub(crate) fn add_report(&mut self, mut report: Top, sort: TopSort) {
        self.requests += report.requests_per_second;
        for (list, rows) in report.lists_mut().into_iter().enumerate() {
            for row in rows.drain(..) {
                let (bytes, keyspace) = (row.name.bytes().unwrap_or_default().into(), row.keyspace.map(Box::from));
                let load = Load {
                    requests: row.requests_per_second,
                    writes: row.writes_per_second,
                    bytes: row.bytes_per_second,
                    keys: row.keys_per_second,
                };
                let votes = self.add(list, Name { keyspace, bytes, is_truncated: row.truncated }, load);
                let lead = row.client_min_per_second.unwrap_or_default();
                votes[sort as usize].add(row.client.map(Arc::new).as_ref(), lead);
            }
        }
    }

    /// Returns up to `limit` rows of each list, with the numbers divided by `seconds`.
    pub(crate) fn report(&self, seconds: f64, limit: usize, sort: TopSort) -> Top {
        let rate = |count: f64| (count / seconds * 100.0).round() / 100.0;
        let mut top = Top { seconds, requests_per_second: rate(self.requests), ..Top::default() };
        for (list, rows) in top.lists_mut().into_iter().zip(&self.rows) {
            let mut rows = Vec::from_iter(rows);
            rows.sort_unstable_by(|one, other| one.1.load.compare(other.1.load, sort).then_with(|| one.0.cmp(other.0)));
            list.extend(rows.into_iter().take(limit).map(|(name, row)| TopRow {
                name: Named::new(&name.bytes),
                truncated: name.is_truncated,
                keyspace: name.keyspace.as_deref().map(str::to_owned),
                requests_per_second: rate(row.load.requests),
                writes_per_second: rate(row.load.writes),
                bytes_per_second: rate(row.load.bytes),
                keys_per_second: rate(row.load.keys),
                client: row.votes[sort as usize].client.as_deref().cloned(),
                client_min_per_second: Some(rate(row.votes[sort as usize].lead)),
            }));
        }
        top
    }
}

impl Default for Windows {
    fn default() -> Self {
        let (previous, current) = Default::default();
        Self(Mutex::new(State { started: Instant::now(), number: 0, previous, current }))
    }
}

impl Windows {
    /// Counts a sample that represents this number of requests. Its loads are already multiplied.
    pub(crate) fn count(&self, now: Instant, requests: f64, client: &Arc<Client>, names: Vec<(List, Name, Load)>) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.advance(now);
        state.current.requests += requests;
        for (list, name, load) in names {
            for (vote, sort) in state.current.add(list as usize, name, load).iter_mut().zip(TopSort::ALL) {
                vote.add(Some(client), load.of(*sort));
            }
        }
    }

    /// Returns the rates of the `limit` names of each list that have the highest load.
    pub(crate) fn report(&self, now: Instant, limit: usize) -> Top {
        self.sorted_report(now, limit, TopSort::Load)
    }

    /// Returns the rates of the first `limit` names of each list.
    pub(crate) fn sorted_report(&self, now: Instant, limit: usize, sort: TopSort) -> Top {
        let (mut sum, current, since) = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.advance(now);
            (state.previous.clone(), state.current.clone(), state.started + WINDOW * state.number.saturating_sub(1))
        };
        sum.requests += current.requests;
        for (list, rows) in current.rows.into_iter().enumerate() {
            for (name, row) in rows {
                for (vote, other) in sum.add(list, name, row.load).iter_mut().zip(row.votes) {
                    vote.add(other.client.as_ref(), other.lead);
                }
            }
        }
        sum.report(now.saturating_duration_since(since).as_secs_f64().max(1.0), limit, sort)
    }
}

impl State {
    fn advance(&mut self, now: Instant) {
        let number = now.saturating_duration_since(self.started).as_secs() / WINDOW.as_secs();
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        if number > self.number {
            let ended = std::mem::take(&mut self.current);
            self.previous = if number - self.number == 1 { ended } else { Tables::default() };
            self.number = number;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(windows: &Windows, at: Instant, subject: &str, key: &str) {
        count_load(windows, at, subject, key, Load { requests: 2.0, writes: 2.0, bytes: 20.0, keys: 2.0 });
    }

    fn count_load(windows: &Windows, at: Instant, subject: &str, key: &str, load: Load) {
        let client = Arc::new(Client { subject: Some(subject.to_owned()), ..Client::default() });
        windows.count(at, load.requests, &client, vec![(List::Keys, Name::new(None, key.as_bytes()), load)]);
    }

    #[test]
    fn each_order_keeps_its_first_name_and_client_among_names_with_more_requests() {
        let (windows, start) = (Windows::default(), Instant::now());
        let one = Load { requests: 1.0, ..Load::default() };
        count_load(&windows, start, "reader", "shared", Load { bytes: 9e6, ..one });
        count_load(&windows, start, "counter", "counted", Load { keys: 5e4, ..one });
        for number in 0..10_000 {
            count(&windows, start, "scanner", &number.to_string());
            if number >= 9900 {
                count(&windows, start, "poller", "shared");
            }
        }
        let first = |sort| {
            let mut sum = Tables::default();
            sum.add_report(windows.sorted_report(start, 1, sort), sort);
            let row = sum.report(1.0, 1, sort).keys.remove(0);
            format!("{} {}", row.name.name.unwrap(), row.client.unwrap().subject.unwrap())
        };
        let firsts = Vec::from_iter(TopSort::ALL.iter().copied().map(first));
        assert_eq!(firsts, ["shared reader", "shared poller", "shared reader", "counted counter"]);
    }

    #[test]
    fn a_busy_key_and_its_client_are_found_among_many_others() {
        let (windows, start) = (Windows::default(), Instant::now());
        for number in 0..50_000 {
            count(&windows, start, "scanner", &number.to_string());
            if number >= 20_000 && number % 100 == 0 {
                count(&windows, start, if number % 300 == 0 { "other" } else { "flooder" }, "hot");
            }
        }
        assert!(windows.0.lock().unwrap().current.rows[0].len() <= MAX_ROWS);
        let top = windows.report(start + Duration::from_secs(2), 3);
        let (first, rate) = (&top.keys[0], (600.0 / top.seconds).round());
        assert_eq!((first.name.name.as_deref(), first.requests_per_second.round()), (Some("hot"), rate));
        assert_eq!(first.client.as_ref().unwrap().subject.as_deref(), Some("flooder"));
    }

    #[test]
    fn a_name_disappears_within_two_windows() {
        let (windows, start) = (Windows::default(), Instant::now());
        count(&windows, start, "a", "key");
        assert_eq!(windows.report(start + WINDOW, 9).keys.len(), 1);
        assert_eq!(windows.report(start + WINDOW * 2, 9).keys, []);
    }

    #[test]
    fn the_busiest_client_of_the_store_need_not_be_that_of_the_busiest_member() {
        let (members, start, mut sum) = (<[Windows; 2]>::default(), Instant::now(), Tables::default());
        for (member, subject, requests) in [(0, "other", 51), (0, "flooder", 49), (1, "flooder", 90)] {
            (0..requests).for_each(|_| count(&members[member], start, subject, "hot"));
        }
        for member in &members {
            sum.add_report(member.report(start, 9), TopSort::Load);
        }
        assert_eq!(
            sum.report(1.0, 9, TopSort::Load).keys.remove(0).client.unwrap().subject.as_deref(),
            Some("flooder")
        );
    }

    #[test]
    fn the_rates_of_members_add_up() {
        let (windows, start, mut sum) = (Windows::default(), Instant::now(), Tables::default());
        count(&windows, start, "a", &"é".repeat(200));
        (0..3).for_each(|_| sum.add_report(windows.report(start, 9), TopSort::Load));
        let row = sum.report(1.0, 9, TopSort::Load).keys.remove(0);
        assert_eq!((row.name.name, row.truncated), (Some("é".repeat(128)), true));
        assert_eq!([row.requests_per_second, row.bytes_per_second].map(f64::to_bits), [6.0, 60.0].map(f64::to_bits));
    }
}
