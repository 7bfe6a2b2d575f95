//! Fault injection for requests and watches of the simulated server.

use std::collections::BTreeMap;

use crate::request::{Call, Verb};
use crate::resources::Kind;

/// Effect of a rule on a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The request is rejected with this status and has no effect.
    Refuse {
        /// The HTTP status.
        code: u16,
        /// The machine-readable reason, such as `InternalError` or `Conflict`.
        reason: &'static str,
    },
    /// The resource does not exist, as if its definition were missing.
    Missing,
    /// The connection closes before the request arrives.
    LoseRequest,
    /// The request takes effect, but the connection closes before the response.
    LoseAnswer,
    /// A read returns an older state. The real server does this only for `resourceVersion=0`.
    Stale {
        /// Number of recent writes that the read misses.
        writes: u64,
        /// Whether reads of the latest version are stale too.
        even_latest: bool,
    },
}

impl Fault {
    /// Rejects the request with 500.
    pub fn internal_error() -> Self {
        Self::Refuse { code: 500, reason: "InternalError" }
    }

    /// Rejects the request with 409.
    pub fn conflict() -> Self {
        Self::Refuse { code: 409, reason: "Conflict" }
    }

    /// Rejects the request with 403, as for a missing permission.
    pub fn forbidden() -> Self {
        Self::Refuse { code: 403, reason: "Forbidden" }
    }

    /// Returns the name under which this fault is counted.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Refuse { .. } => "refuse",
            Self::Missing => "missing",
            Self::LoseRequest => "lose-request",
            Self::LoseAnswer => "lose-answer",
            Self::Stale { .. } => "stale",
        }
    }
}

/// A fault and the requests that it affects.
#[derive(Clone, Debug)]
pub struct Rule {
    fault: Fault,
    verbs: Vec<Verb>,
    kind: Option<Kind>,
    subresource: Option<String>,
    name: Option<String>,
    skipped: u64,
    times: Option<u64>,
    one_in: u64,
}

impl Rule {
    /// Creates a rule that affects every request until it is lifted.
    pub fn new(fault: Fault) -> Self {
        Self { fault, verbs: Vec::new(), kind: None, subresource: None, name: None, skipped: 0, times: None, one_in: 1 }
    }

    /// Restricts the rule to these verbs.
    #[must_use]
    pub fn verbs(mut self, verbs: &[Verb]) -> Self {
        self.verbs = verbs.to_vec();
        self
    }

    /// Restricts the rule to writes.
    #[must_use]
    pub fn writes(self) -> Self {
        self.verbs(&[Verb::Create, Verb::Update, Verb::Patch, Verb::Delete, Verb::DeleteCollection])
    }

    /// Restricts the rule to one resource.
    #[must_use]
    pub fn of<K: kube::Resource<DynamicType = ()>>(mut self) -> Self {
        self.kind = Some(Kind::of::<K>());
        self
    }

    /// Restricts the rule to one subresource.
    #[must_use]
    pub fn subresource(mut self, name: &str) -> Self {
        self.subresource = Some(name.to_owned());
        self
    }

    /// Restricts the rule to objects with this name.
    #[must_use]
    pub fn name(mut self, name: &str) -> Self {
        self.name = Some(name.to_owned());
        self
    }

    /// Skips the first `requests` matching requests.
    #[must_use]
    pub fn after(mut self, requests: u64) -> Self {
        self.skipped = requests;
        self
    }

    /// Removes the rule after `times` faults.
    #[must_use]
    pub fn times(mut self, times: u64) -> Self {
        self.times = Some(times);
        self
    }

    /// Affects each request with probability 1/`requests`, determined by the seed.
    #[must_use]
    pub fn one_in(mut self, requests: u64) -> Self {
        self.one_in = requests.max(1);
        self
    }

    fn matches(&self, call: &Call) -> bool {
        (self.verbs.is_empty() || self.verbs.contains(&call.verb))
            && self.kind.is_none_or(|kind| kind == call.kind)
            && self.name.as_ref().is_none_or(|name| *name == call.name)
            && self.subresource.as_ref().is_none_or(|name| Some(name) == call.subresource.as_ref())
            && match self.fault {
                Fault::Stale { even_latest, .. } => {
                    matches!(call.verb, Verb::Get | Verb::List)
                        && (even_latest || call.query.get("resourceVersion") == "0")
                }
                _ => true,
            }
    }
}

/// Handle for lifting an injected rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId(u64);

/// Active rules, and a count for each fault.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    rules: BTreeMap<RuleId, Rule>,
    given: u64,
    counts: BTreeMap<&'static str, u64>,
}

impl Faults {
    pub(crate) fn inject(&mut self, rule: Rule) -> RuleId {
        self.given += 1;
        let id = RuleId(self.given);
        self.rules.insert(id, rule);
        id
    }

    pub(crate) fn lift(&mut self, id: RuleId) {
        self.rules.remove(&id);
    }

    pub(crate) fn lift_all(&mut self) {
        self.rules.clear();
    }

    pub(crate) fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    pub(crate) fn counted(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    /// Returns the fault of the oldest matching rule.
    pub(crate) fn strike(&mut self, call: &Call, mut random: impl FnMut() -> u64) -> Option<Fault> {
        let struck = self.rules.iter_mut().find_map(|(id, rule)| {
            if !rule.matches(call) || rule.times == Some(0) {
                return None;
            }
            if rule.skipped > 0 {
                rule.skipped -= 1;
                return None;
            }
            if rule.one_in > 1 && !random().is_multiple_of(rule.one_in) {
                return None;
            }
            rule.times = rule.times.map(|times| times - 1);
            Some((*id, rule.fault.clone(), rule.times == Some(0)))
        });
        let (id, fault, spent) = struck?;
        if spent {
            self.rules.remove(&id);
        }
        self.count(fault.name());
        Some(fault)
    }
}

/// Ways to interrupt a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEnd {
    /// The server closes the stream cleanly.
    Closed,
    /// The connection breaks.
    Broken,
    /// The stream ends in the middle of a line.
    Torn,
    /// The server sends a 410, and the watcher must list again.
    Expired,
}

/// Delay of watch events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WatchDelay {
    #[default]
    None,
    /// Each event waits for this number of later writes.
    Writes(u64),
    /// Events after this version are withheld.
    HeldAt(u64),
}

impl WatchDelay {
    /// Returns the newest version that watchers may see.
    pub(crate) fn visible(self, newest: u64) -> u64 {
        match self {
            Self::None => newest,
            Self::Writes(writes) => newest.saturating_sub(writes),
            Self::HeldAt(version) => version.min(newest),
        }
    }
}
