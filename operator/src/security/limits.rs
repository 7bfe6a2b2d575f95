//! Decides which limits a namespace may set, and adds the ceilings of the store's owner. Pure.
//!
//! # Invariants
//!
//! - A ceiling applies also if the namespace sets no limits. Its rule has no slash in its name, so no resource can replace it.
//! - The rates of the ServiceAccounts that a namespace names add up to at most its ceiling.
//! - A namespace whose ceiling has quotas grants write only under their prefixes.
//! - No resource of a listed namespace lowers a rate of another namespace, or limits keys that belong to another one.

use std::collections::{BTreeMap, BTreeSet};

use annulus_access::{
    Can, LimitIndex, LimitRule, LimitRules, MAX_QUOTA_PREFIX_BYTES, MAX_QUOTA_PREFIXES, Quota, Rule, Subject,
};
use annulus_crds::limits::Limits;
use annulus_crds::{StorageClusterSpec, quantity};

use super::blocker::{Blocker, Reason};
use super::verdict::{Rejection, Verdict, grantable};

/// Start of the names of the rules that enforce ceilings.
const CEILING_PREFIX: &str = "ceiling:";

/// The limits that the owner has set for the listed namespaces.
pub(super) struct Ceilings<'a> {
    store_namespace: &'a str,
    /// The valid ceilings. Their rules have no subjects.
    rules: BTreeMap<&'a str, LimitRule>,
    /// The prefixes on which each listed namespace can grant write.
    writable: Vec<(&'a str, String)>,
    listed_count: usize,
    /// Number and bytes of the prefixes with quotas that the ceilings leave to all resources.
    room: [usize; 2],
    /// The ceilings that have no effect.
    pub(super) problems: Vec<Blocker>,
}

/// The use of a namespace's accepted resources.
#[derive(Default)]
pub(super) struct Used {
    prefixes: BTreeSet<String>,
    accounts: BTreeSet<String>,
}

impl<'a> Ceilings<'a> {
    pub(super) fn of(spec: &'a StorageClusterSpec, store_namespace: &'a str) -> Self {
        let listed = BTreeSet::from_iter(spec.access.namespaces.iter().filter(|name| *name != store_namespace));
        let (mut rules, mut problems) = (BTreeMap::new(), Vec::new());
        for (namespace, limits) in spec.access.ceilings.iter().filter(|(_, limits)| **limits != Limits::default()) {
            let rule = match listed.contains(namespace) {
                true => convert(limits, &[Subject::user("any")]),
                false => Err("it is not another namespace in spec.access.namespaces".to_owned()),
            };
            match rule {
                Ok(rule) => {
                    drop(rules.insert(&**namespace, LimitRule::new(Vec::new(), rule.requests_per_second, rule.quotas)))
                }
                Err(reason) => problems.push(
                    Reason::InvalidSpec.because(format!("spec.access.ceilings.{namespace} has no effect: {reason}")),
                ),
            }
        }
        let mut writable = Vec::new();
        for namespace in &listed {
            let grants = grantable(spec, namespace);
            let prefixes = grants.iter().filter_map(|grant| grant.prefix_for(Can::Write));
            writable.extend(prefixes.map(|prefix| (namespace.as_str(), prefix.to_owned())));
        }
        let lengths = Vec::from_iter(rules.values().flat_map(|rule| &rule.quotas).map(|quota| quota.keys.len()));
        let room = [
            MAX_QUOTA_PREFIXES.saturating_sub(lengths.len()),
            MAX_QUOTA_PREFIX_BYTES.saturating_sub(lengths.iter().sum()),
        ];
        Self { store_namespace, rules, writable, listed_count: listed.len(), room, problems }
    }

    /// Whether the ceiling of any namespace limits requests. Its rule then repeats subjects.
    pub(super) fn have_rates(&self) -> bool {
        self.rules.values().any(|rule| rule.requests_per_second.is_some())
    }

    pub(super) fn has(&self, namespace: &str) -> bool {
        self.rules.contains_key(namespace)
    }

    fn rate(&self, namespace: &str) -> Option<u32> {
        self.rules.get(namespace)?.requests_per_second
    }

    fn quotas(&self, namespace: &str) -> &[Quota] {
        self.rules.get(namespace).map_or(&[], |rule| &rule.quotas)
    }

    /// Checks one resource of `namespace`, and returns its limits.
    pub(super) fn check(
        &self,
        namespace: &str,
        rule: &Rule,
        limits: Option<&Limits>,
    ) -> Result<Option<LimitRule>, Rejection> {
        let limits = limits.filter(|limits| **limits != Limits::default()).map(|it| convert(it, &rule.subjects));
        let invalid = |reason| Rejection { reason: "Invalid", message: format!("spec.limits: {reason}") };
        let limits = limits.transpose().map_err(invalid)?;
        if namespace == self.store_namespace {
            return Ok(limits);
        }
        let quotas = self.quotas(namespace);
        let is_unlimited = |prefix: &str| !quotas.is_empty() && !quotas.iter().any(|it| prefix.starts_with(&it.keys));
        if let Some(index) = rule.allow.iter().position(|it| it.prefix_for(Can::Write).is_some_and(is_unlimited)) {
            let prefixes = Vec::from_iter(quotas.iter().map(|quota| &quota.keys));
            return Err(beyond(format!(
                "spec.allow[{index}]: namespace {namespace} can grant write only under the prefixes of its ceiling, {prefixes:?}: \
                 narrow it, or have the store's owner change spec.access.ceilings"
            )));
        }
        let Some(limits) = limits else { return Ok(None) };
        if let Some(index) = limits.subjects.iter().position(|subject| !is_of(subject, namespace)) {
            return Err(beyond(format!(
                "spec.subjects[{index}]: namespace {namespace} can limit only the requests of its own ServiceAccounts: move this \
                 subject to a resource without spec.limits.requestsPerSecond"
            )));
        }
        for (index, quota) in limits.quotas.iter().enumerate() {
            self.check_prefix(namespace, &quota.keys).map_err(|reason| {
                beyond(format!(
                    "spec.limits.quotas[{index}]: {reason}: narrow the prefix, or have the store's owner set this quota"
                ))
            })?;
        }
        Ok(Some(limits))
    }

    /// A key belongs to the namespaces with the longest writable prefix of it. All keys under `prefix` must belong only to
    /// `namespace`.
    fn check_prefix(&self, namespace: &str, prefix: &str) -> Result<(), String> {
        let own = self.writable.iter().filter(|(owner, own)| *owner == namespace && prefix.starts_with(own));
        let Some(own_bytes) = own.map(|(_, own)| own.len()).max() else {
            return Err(format!("namespace {namespace} can't grant write on all keys under {prefix:?}"));
        };
        let overlaps =
            |other: &str| other.starts_with(prefix) || (prefix.starts_with(other) && other.len() >= own_bytes);
        match self.writable.iter().find(|(owner, other)| *owner != namespace && overlaps(other)) {
            Some((owner, _)) => Err(format!("namespace {owner} can also write under {prefix:?}")),
            None => Ok(()),
        }
    }

    /// Counts a resource, if its namespace has room for its prefixes and ServiceAccounts.
    pub(super) fn reserve(
        &self,
        namespace: &str,
        rule: &Rule,
        limits: Option<&LimitRule>,
        used: &mut Used,
    ) -> Result<(), Rejection> {
        let prefixes = limits.iter().flat_map(|it| &it.quotas).map(|quota| quota.keys.clone());
        let prefixes = BTreeSet::from_iter(prefixes.filter(|prefix| !used.prefixes.contains(prefix)));
        // The store's namespace gets one half, and the listed ones divide the other.
        let parts = match self.listed_count {
            0 => 1,
            _ if namespace == self.store_namespace => 2,
            listed => 2 * listed,
        };
        let [max, max_bytes] = self.room.map(|room| room / parts);
        let bytes: usize = used.prefixes.iter().chain(&prefixes).map(String::len).sum();
        if used.prefixes.len() + prefixes.len() > max || bytes > max_bytes {
            let message = format!(
                "namespace {namespace} can have quotas on {max} prefixes, whose lengths add up to {max_bytes} bytes: use fewer or \
                 shorter ones"
            );
            return Err(Rejection { reason: "TooLarge", message });
        }
        if let Some(rate) = self.rate(namespace) {
            let accounts = rule.subjects.iter().filter(|subject| is_of(subject, namespace)).map(Subject::to_string);
            let accounts = BTreeSet::from_iter(accounts.filter(|account| !used.accounts.contains(account)));
            if used.accounts.len() + accounts.len() > rate as usize {
                return Err(beyond(format!(
                    "the ServiceAccounts of namespace {namespace} share {rate} requests per second, and each needs at least one: \
                     use fewer, or have the store's owner change spec.access.ceilings"
                )));
            }
            used.accounts.extend(accounts);
        }
        used.prefixes.extend(prefixes);
        Ok(())
    }

    /// Returns all limits of the store.
    pub(super) fn compose(&self, verdicts: &[Verdict]) -> LimitRules {
        let mut all =
            LimitRules::from_iter(verdicts.iter().filter_map(|it| Some((it.name.clone(), it.limits.clone()?))));
        // The ServiceAccounts of each namespace, and whether one of its own resources names them.
        let mut accounts = BTreeMap::<&str, BTreeMap<&str, bool>>::new();
        for verdict in verdicts {
            for subject in verdict.rule.iter().flat_map(|rule| &rule.subjects) {
                if let Some((namespace, name)) = subject.namespace.as_deref().zip(subject.service_account.as_deref()) {
                    *accounts.entry(namespace).or_default().entry(name).or_default() |=
                        namespace == verdict.namespace();
                }
            }
        }
        let requested = LimitIndex::new(&all);
        for (namespace, ceiling) in &self.rules {
            let mut rule = LimitRule::new(Vec::new(), None, ceiling.quotas.clone());
            if let Some((total, accounts)) = ceiling.requests_per_second.zip(accounts.get(namespace)) {
                let subjects = |is_own: bool| {
                    let names = accounts.iter().filter(|(_, own)| **own == is_own);
                    Vec::from_iter(names.map(|(name, _)| Subject::service_account(*namespace, *name)))
                };
                rule.subjects = subjects(true);
                let rates = rule.subjects.iter().map(|subject| requested.requests_per_second(&subject.to_string()));
                rule.requests_per_second = (!rule.subjects.is_empty()).then(|| fair_share(total, rates));
                // These take no share, or another namespace could lower the shares by naming ServiceAccounts.
                let guests = Some(subjects(false)).filter(|guests| !guests.is_empty());
                let name = format!("{CEILING_PREFIX}{namespace}:guests");
                all.extend(guests.map(|guests| (name, LimitRule::new(guests, Some(total), Vec::new()))));
            }
            all.extend((!rule.is_empty()).then(|| (format!("{CEILING_PREFIX}{namespace}"), rule)));
        }
        all
    }
}

/// Describes the ceilings that are lower than the limits of a resource. `all` is the result of [`Ceilings::compose`].
pub(super) fn lower_ceilings(verdict: &Verdict, all: &LimitRules) -> Option<String> {
    let (namespace, own) = (verdict.namespace(), verdict.limits.clone().unwrap_or_default());
    let ceiling = all.get(&format!("{CEILING_PREFIX}{namespace}"))?;
    let has_account = verdict.rule.iter().flat_map(|rule| &rule.subjects).any(|subject| is_of(subject, namespace));
    let rate =
        ceiling.requests_per_second.filter(|rate| has_account && own.requests_per_second.is_none_or(|own| own > *rate));
    let mut parts = Vec::from_iter(rate.map(|rate| format!("{rate} requests per second for each ServiceAccount")));
    for Quota { keys, max_bytes, max_keys, .. } in &ceiling.quotas {
        let within = || own.quotas.iter().filter(|quota| quota.keys.starts_with(keys));
        let bytes = max_bytes.filter(|max| within().any(|quota| quota.max_bytes > Some(*max)));
        parts.extend(bytes.map(|max| format!("{} bytes under {keys:?}", quantity::text(max))));
        let count = max_keys.filter(|max| within().any(|quota| quota.max_keys > Some(*max)));
        parts.extend(count.map(|max| format!("{max} keys under {keys:?}")));
    }
    (!parts.is_empty()).then(|| format!("the store's spec.access.ceilings allows only {}", parts.join(", and ")))
}

/// Returns the highest limit with which all rates add up to at most `total`. Lower rates leave their rest to the others.
fn fair_share(total: u32, rates: impl Iterator<Item = Option<u32>>) -> u32 {
    let mut rates = Vec::from_iter(rates.map(|rate| rate.unwrap_or(u32::MAX)));
    rates.sort_unstable();
    let mut rest = total;
    for (sharers, rate) in (1..=u32::try_from(rates.len()).unwrap_or(u32::MAX)).rev().zip(rates) {
        if rate > rest / sharers {
            return (rest / sharers).max(1);
        }
        rest -= rate;
    }
    total
}

fn convert(limits: &Limits, subjects: &[Subject]) -> Result<LimitRule, String> {
    limits.rule(subjects).and_then(|rule| rule.validate().map(|()| rule))
}

fn is_of(subject: &Subject, namespace: &str) -> bool {
    subject.namespace.as_deref() == Some(namespace)
}

fn beyond(message: String) -> Rejection {
    Rejection { reason: "BeyondLimits", message }
}
