//! The clients of leases. Each member records the grants, renewals and revocations that it has served, and a report merges the records.
//!
//! # Why the client is not replicated
//!
//! It would enlarge every renewal in the log. A client renews its lease often, so a member that has lost its records soon has new ones.
//!
//! # Invariants
//!
//! A client can choose the id of a lease, and use it again. So a record counts only if the lease can have existed from then until now.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use annulus_api::activity::Client;
use annulus_core::partition::keyspace::{LeaseId, Name};
use serde::{Deserialize, Serialize};

/// Time for which elections can extend a lease.
const EXTENSION: Duration = Duration::from_secs(30);
/// A record with a longer TTL is evicted like one with this TTL. Another member may have served its revocation.
const MAX_KEPT: Duration = Duration::from_secs(24 * 3600);

/// The name and the id of a keyspace, and a lease in it.
type Key = (Name, u64, LeaseId);

/// The records of one member. A full table evicts the quarter whose leases end first.
#[derive(Debug)]
pub(crate) struct LeaseClients {
    capacity: usize,
    records: Mutex<HashMap<Key, Record>>,
}

/// A successful request for a lease.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Use {
    Grant { ttl_ms: u64 },
    Renewal { ttl_ms: u64 },
    Revoke,
}

#[derive(Debug)]
struct Record {
    client: Arc<Client>,
    /// It is 0 after a revocation.
    ttl_ms: u64,
    first: Instant,
    last: Instant,
    /// Whether the first request was a grant.
    is_granted: bool,
}

/// The records of one member for some leases.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sightings {
    /// The time to which the ages refer, by the member's clock.
    time: Duration,
    leases: Vec<(LeaseId, Sighting)>,
}

/// A record, with ages instead of times.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Sighting {
    client: Client,
    ttl_ms: u64,
    first_age: Duration,
    last_age: Duration,
    is_granted: bool,
}

/// The merged records of a lease.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) client: Client,
    pub(crate) age: Duration,
    pub(crate) is_age_exact: bool,
}

impl LeaseClients {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, records: Mutex::default() }
    }

    /// Records the requests of a client in the keyspace that has this name and this id.
    pub(crate) fn note(
        &self,
        name: &Name,
        id: u64,
        client: &Arc<Client>,
        uses: impl IntoIterator<Item = (LeaseId, Use)>,
    ) {
        let (mut records, now) = (self.records.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        for (lease, used) in uses {
            let (key, client) = ((name.clone(), id, lease), Arc::clone(client));
            let known = records.get(&key);
            let (ttl_ms, first, is_granted) = match (used, known) {
                (Use::Grant { ttl_ms }, _) => (ttl_ms, now, true),
                (Use::Renewal { ttl_ms }, Some(known))
                    if known.ttl_ms == ttl_ms && now - known.last <= life(ttl_ms) =>
                {
                    (ttl_ms, known.first, known.is_granted)
                }
                (Use::Renewal { ttl_ms }, _) => (ttl_ms, now, false),
                (Use::Revoke, _) => (0, now, false),
            };
            if known.is_none() && records.len() >= self.capacity {
                evict(&mut records);
            }
            records.insert(key, Record { client, ttl_ms, first, last: now, is_granted });
        }
    }

    /// Returns the records of these leases.
    pub(crate) fn find(&self, keyspace: &str, id: u64, leases: &[LeaseId]) -> Sightings {
        let Ok(name) = keyspace.parse::<Name>() else { return Sightings::default() };
        let records = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        let (time, now) = (wall_time(), Instant::now());
        let find = |lease: &LeaseId| {
            let Record { client, ttl_ms, first, last, is_granted } = records.get(&(name.clone(), id, *lease))?;
            let (client, first_age, last_age) = (Client::clone(client), now - *first, now - *last);
            Some((*lease, Sighting { client, ttl_ms: *ttl_ms, first_age, last_age, is_granted: *is_granted }))
        };
        Sightings { time, leases: leases.iter().filter_map(find).collect() }
    }
}

fn evict(records: &mut HashMap<Key, Record>) {
    let end = |record: &Record| record.last + Duration::from_millis(record.ttl_ms).min(MAX_KEPT);
    let mut ends = Vec::from_iter(records.values().map(end));
    let quarter = ends.len() / 4;
    let Some(last) = (!ends.is_empty()).then(|| *ends.select_nth_unstable(quarter).1) else { return };
    records.retain(|_, record| end(record) > last);
}

/// Returns the longest time for which a lease exists without a renewal.
fn life(ttl_ms: u64) -> Duration {
    Duration::from_millis(ttl_ms) + EXTENSION
}

fn wall_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl Sightings {
    /// Returns the records with their ages at `now`. They were requested at `asked`, which limits the error from a wrong clock.
    pub(crate) fn at(self, asked: Instant, now: Instant) -> impl Iterator<Item = (LeaseId, Sighting)> {
        let delay = wall_time().saturating_sub(now.elapsed()).saturating_sub(self.time).min(now - asked);
        self.leases.into_iter().map(move |(lease, sighting)| {
            (lease, Sighting { first_age: sighting.first_age + delay, last_age: sighting.last_age + delay, ..sighting })
        })
    }
}

/// Merges the records of all members for a lease that exists with this TTL. The last request names the client.
pub(crate) fn merge(mut sightings: Vec<Sighting>, ttl_ms: u64) -> Option<Origin> {
    sightings.sort_by_key(|sighting| sighting.last_age);
    // A revocation, or another TTL, shows an earlier lease with this id.
    let earlier = sightings.iter().find(|sighting| sighting.ttl_ms != ttl_ms).map_or(Duration::MAX, |it| it.last_age);
    let (mut client, mut seen, mut granted) = (None, Duration::ZERO, None::<Duration>);
    for sighting in sightings {
        if sighting.last_age >= earlier || sighting.last_age > seen + life(ttl_ms) {
            break;
        }
        let is_of_this_lease = sighting.first_age < earlier;
        seen = seen.max(if is_of_this_lease { sighting.first_age } else { sighting.last_age });
        if sighting.is_granted && is_of_this_lease {
            granted = Some(granted.unwrap_or(Duration::MAX).min(sighting.first_age));
        }
        client = client.or(Some(sighting.client));
    }
    Some(Origin { client: client?, age: granted.unwrap_or(seen), is_age_exact: granted.is_some() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL_MS: u64 = 10_000;

    fn sighting(subject: &str, first_s: u64, last_s: u64, is_granted: bool) -> Sighting {
        let client = Client { subject: Some(subject.to_owned()), ..Client::default() };
        let [first_age, last_age] = [first_s, last_s].map(Duration::from_secs);
        Sighting { client, ttl_ms: TTL_MS, first_age, last_age, is_granted }
    }

    fn merged(sightings: &[Sighting]) -> Option<String> {
        let Origin { client, age, is_age_exact } = merge(sightings.to_vec(), TTL_MS)?;
        Some(format!("{} {}{}", client.subject?, if is_age_exact { "" } else { ">" }, age.as_secs()))
    }

    #[test]
    fn the_last_renewal_names_the_client_and_the_grant_gives_the_age() {
        let (grant, renewals) = (sighting("a", 900, 900, true), sighting("b", 897, 1, false));
        assert_eq!(merged(&[grant, renewals.clone()]).unwrap(), "b 900");
        assert_eq!(merged(&[renewals]).unwrap(), "b >897");
    }

    #[test]
    fn an_earlier_lease_with_the_same_id_does_not_count() {
        let (expired, recent) = (sighting("old", 900, 800, true), sighting("old", 20, 6, true));
        let revoked = Sighting { ttl_ms: 0, ..sighting("admin", 5, 5, false) };
        assert_eq!(merged(std::slice::from_ref(&expired)), None);
        assert_eq!(merged(&[expired, sighting("new", 50, 1, false)]).unwrap(), "new >50");
        assert_eq!(merged(&[recent.clone(), sighting("new", 4, 4, true)]).unwrap(), "new 4");
        assert_eq!(merged(&[recent, revoked.clone()]), None);
        assert_eq!(merged(&[sighting("new", 20, 1, true), revoked]).unwrap(), "new >1");
    }

    #[test]
    fn a_full_table_keeps_the_leases_that_end_last_and_separates_keyspaces() {
        let (table, client) = (LeaseClients::new(100), Arc::default());
        table.note(&Name::DEFAULT, 1, &client, [(-1, Use::Grant { ttl_ms: 3_600_000 })]);
        for lease in 1..1000 {
            table.note(&Name::DEFAULT, 1, &client, [(lease, Use::Grant { ttl_ms: TTL_MS })]);
        }
        assert!(table.records.lock().unwrap().len() <= 100);
        let found = |name, id| Vec::from_iter(table.find(name, id, &[-1, 1, 999]).leases.iter().map(|found| found.0));
        assert_eq!([found("default", 1), found("default", 2), found("other", 1)], [vec![-1, 999], vec![], vec![]]);
    }
}
