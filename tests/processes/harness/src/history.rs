//! Records the operations of clients and checks them for linearizability.
//!
//! Every put writes a unique value, and each write increases the key's version. The order of a key's writes is
//! therefore known, and the check needs no search. It visits the versions in order and gives each operation the
//! earliest possible time: after its invocation, and after all operations on older versions. If an operation returned
//! before that time, the history is not linearizable. This detects lost writes, stale reads and duplicate versions.
//!
//! A put with an unknown outcome may take effect at any time after its invocation, or never. The value of a rejected
//! put must never be read.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The outcome of a put, as seen by its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Applied with this version.
    Acknowledged(u64),
    /// Not applied, and never will be.
    Refused,
    /// May or may not be applied.
    Unknown,
}

/// The value that a read returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Id of the put that wrote the value.
    pub put: usize,
    pub version: u64,
}

#[derive(Debug, Clone)]
struct Put {
    key: String,
    invoked: Duration,
    returned: Option<Duration>,
    outcome: Outcome,
}

#[derive(Debug, Clone)]
struct Read {
    invoked: Duration,
    returned: Duration,
    seen: Option<Seen>,
    through: String,
}

/// The operations of all clients. Times are relative to the start of the history, on a single clock.
#[derive(Debug, Clone, Default)]
pub struct History {
    puts: Vec<Put>,
    reads: BTreeMap<String, Vec<Read>>,
}

/// A linearizability violation on one key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {description}")]
pub struct Violation {
    key: String,
    description: String,
}

impl History {
    /// Records the start of a put and returns its unique id.
    pub fn invoke(&mut self, key: &str, now: Duration) -> usize {
        self.puts.push(Put { key: key.to_owned(), invoked: now, returned: None, outcome: Outcome::Unknown });
        self.puts.len() - 1
    }

    /// Records the end of a put.
    pub fn settle(&mut self, put: usize, now: Duration, outcome: Outcome) {
        self.puts[put].outcome = outcome;
        self.puts[put].returned = Some(now);
    }

    /// Records a successful read. `through` names the member or client, for error messages.
    pub fn read(&mut self, key: &str, interval: (Duration, Duration), seen: Option<Seen>, through: &str) {
        let (invoked, returned) = interval;
        let read = Read { invoked, returned, seen, through: through.to_owned() };
        self.reads.entry(key.to_owned()).or_default().push(read);
    }

    /// Returns the keys of all puts, sorted.
    pub fn keys(&self) -> Vec<String> {
        let mut keys: Vec<String> = self.puts.iter().map(|put| put.key.clone()).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// Returns the number of acknowledged puts and the number of puts with an unknown outcome.
    pub fn counts(&self) -> (usize, usize) {
        let acknowledged = self.puts.iter().filter(|put| matches!(put.outcome, Outcome::Acknowledged(_))).count();
        let unknown = self.puts.iter().filter(|put| put.outcome == Outcome::Unknown).count();
        (acknowledged, unknown)
    }

    /// Checks the history. Returns at most one violation per key.
    pub fn violations(&self) -> Vec<Violation> {
        let mut puts: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (number, put) in self.puts.iter().enumerate() {
            puts.entry(&put.key).or_default().push(number);
        }
        for key in self.reads.keys() {
            puts.entry(key).or_default();
        }
        let check = |(key, puts): (&str, Vec<usize>)| {
            let description = self.check_key(key, &puts).err()?;
            Some(Violation { key: key.to_owned(), description })
        };
        puts.into_iter().filter_map(check).collect()
    }

    fn check_key(&self, key: &str, puts: &[usize]) -> Result<(), String> {
        let mut writers = Writers::default();
        let mut readers: BTreeMap<u64, Vec<&Read>> = BTreeMap::new();
        for &number in puts {
            if let Outcome::Acknowledged(version) = self.puts[number].outcome {
                writers.learn(number, version)?;
            }
        }
        for read in self.reads.get(key).into_iter().flatten() {
            if let Some(seen) = read.seen {
                let put = self.puts.get(seen.put).filter(|put| put.key == key);
                let put = put.ok_or_else(|| format!("no put wrote the value returned by {read}"))?;
                match put.outcome {
                    Outcome::Refused => return Err(format!("put {} was refused, but seen by {read}", seen.put)),
                    Outcome::Acknowledged(version) if version != seen.version => {
                        return Err(format!("put {} returned version {version}, which contradicts {read}", seen.put));
                    }
                    Outcome::Acknowledged(_) | Outcome::Unknown => writers.learn(seen.put, seen.version)?,
                }
            }
            // Versions start at 1, so 0 means that the key did not exist.
            readers.entry(read.seen.map_or(0, |seen| seen.version)).or_default().push(read);
        }
        let versions: Vec<u64> = [0].into_iter().chain(writers.by_version.keys().copied()).collect();
        let mut latest = Latest { at: Duration::ZERO, description: "the beginning".to_owned() };
        for version in versions {
            if let Some(&number) = writers.by_version.get(&version) {
                let put = &self.puts[number];
                let known = put.returned.filter(|_| put.outcome != Outcome::Unknown);
                latest = latest.then(put.invoked, known, || format!("put {number} as version {version} ({put})"))?;
            }
            let before = latest.clone();
            for read in readers.get(&version).into_iter().flatten() {
                let after = before.then(read.invoked, Some(read.returned), || read.to_string())?;
                if after.at > latest.at {
                    latest = after;
                }
            }
        }
        Ok(())
    }
}

/// One-to-one mapping between the puts and versions of a key.
#[derive(Default)]
struct Writers {
    by_version: BTreeMap<u64, usize>,
    by_put: BTreeMap<usize, u64>,
}

impl Writers {
    /// Adds a pair. Fails if the put or the version is already in a different pair.
    fn learn(&mut self, put: usize, version: u64) -> Result<(), String> {
        let known = *self.by_put.entry(put).or_insert(version);
        if known != version {
            return Err(format!("put {put} has two versions, {known} and {version}"));
        }
        let other = *self.by_version.entry(version).or_insert(put);
        if other != put {
            return Err(format!("version {version} was given to put {other} and to put {put}"));
        }
        Ok(())
    }
}

/// The operation with the latest linearization point so far.
#[derive(Debug, Clone)]
struct Latest {
    at: Duration,
    description: String,
}

impl Latest {
    /// Orders an operation after this one. Fails if it returned too early for that.
    fn then(
        &self,
        invoked: Duration,
        returned: Option<Duration>,
        description: impl Fn() -> String,
    ) -> Result<Self, String> {
        if returned.is_some_and(|returned| returned < self.at) {
            return Err(format!(
                "{} returned before the start of an operation that must precede it: {}",
                description(),
                self.description
            ));
        }
        if invoked > self.at { Ok(Self { at: invoked, description: description() }) } else { Ok(self.clone()) }
    }
}

impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invoked at {:?}, {:?} at {:?}", self.invoked, self.outcome, self.returned)
    }
}

impl fmt::Display for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { invoked, returned, seen, through } = self;
        match seen {
            Some(seen) => write!(f, "a read of put {} as version {}", seen.put, seen.version)?,
            None => write!(f, "a read of a missing key")?,
        }
        write!(f, " through {through} (invoked at {invoked:?}, returned at {returned:?})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history of one key. Times are in milliseconds.
    #[derive(Default)]
    struct Script(History);

    impl Script {
        fn put(mut self, invoked: u64, returned: u64, outcome: Outcome) -> Self {
            let put = self.0.invoke("k", Duration::from_millis(invoked));
            self.0.settle(put, Duration::from_millis(returned), outcome);
            self
        }

        fn read(mut self, invoked: u64, returned: u64, seen: Option<(usize, u64)>) -> Self {
            let interval = (Duration::from_millis(invoked), Duration::from_millis(returned));
            self.0.read("k", interval, seen.map(|(put, version)| Seen { put, version }), "node-1");
            self
        }

        fn verdict(self) -> Option<String> {
            self.0.violations().pop().map(|violation| violation.to_string())
        }
    }

    fn acknowledged_at(version: u64) -> Outcome {
        Outcome::Acknowledged(version)
    }

    #[test]
    fn concurrent_operations_may_take_effect_in_any_order() {
        let script = Script::default().put(0, 10, acknowledged_at(1)).put(5, 9, acknowledged_at(2));
        assert_eq!(script.read(1, 8, None).read(2, 9, Some((0, 1))).read(11, 12, Some((1, 2))).verdict(), None);
    }

    #[test]
    fn detects_a_lost_write() {
        let verdict = Script::default().put(0, 1, acknowledged_at(1)).read(2, 3, None).verdict();
        assert!(verdict.expect("a violation").contains("put 0 as version 1"));
    }

    #[test]
    fn detects_stale_reads() {
        let two = || Script::default().put(0, 1, acknowledged_at(1)).put(2, 9, acknowledged_at(2));
        assert!(two().read(10, 11, Some((0, 1))).verdict().is_some());
        assert!(two().read(3, 4, Some((1, 2))).read(5, 6, Some((0, 1))).verdict().is_some());
        assert_eq!(two().read(3, 5, Some((1, 2))).read(4, 6, Some((0, 1))).verdict(), None);
    }

    #[test]
    fn a_write_with_unknown_outcome_takes_effect_at_most_once() {
        let unknown = || Script::default().put(0, 1, acknowledged_at(1)).put(2, 3, Outcome::Unknown);
        assert_eq!(unknown().read(50, 51, Some((0, 1))).verdict(), None);
        assert_eq!(unknown().read(4, 5, Some((0, 1))).read(50, 51, Some((1, 7))).verdict(), None);
        assert!(unknown().read(4, 5, Some((1, 7))).read(50, 51, Some((0, 1))).verdict().is_some());
        assert!(unknown().read(4, 5, Some((1, 7))).read(6, 7, Some((1, 8))).verdict().is_some());
    }

    #[test]
    fn detects_rejected_writes_unknown_values_and_duplicate_versions() {
        assert!(Script::default().put(0, 1, Outcome::Refused).read(2, 3, Some((0, 1))).verdict().is_some());
        assert!(Script::default().read(2, 3, Some((7, 1))).verdict().is_some());
        let twice = Script::default().put(0, 1, acknowledged_at(1)).put(2, 3, acknowledged_at(1));
        assert!(twice.verdict().expect("a violation").contains("given to put 0 and to put 1"));
        let lower = Script::default().put(0, 1, acknowledged_at(5)).put(2, 3, acknowledged_at(4));
        assert!(lower.verdict().is_some());
    }
}
