//! Writes the rights on all keyspaces that StorageAccess resources grant.
//!
//! They have their own request, so that members of an older release still get all other parts of the policy.
//!
//! # Invariants
//!
//! Such a right is written only next to the other rights of its resource, under the same name. Members remove it when a client
//! removes those. So an operator of an older release, which can't read the resource, revokes both.

use annulus_access::PrefixRules;

use super::blocker::{Blocker, Reason};
use super::verdict::Verdict;
use crate::stores::{NodeAddress, Stores};

/// Returns the rules of the accepted resources.
pub(super) fn compose(verdicts: &[Verdict]) -> PrefixRules {
    let accepted = verdicts.iter().filter(|verdict| verdict.rule.is_ok());
    accepted.filter_map(|it| Some((it.name.clone(), it.access.spec.all_keyspaces(it.namespace())?))).collect()
}

/// Updates the store, and returns the version of its policy. Rules whose names no resource of `namespace` can have stay.
pub(super) async fn write(
    stores: &dyn Stores,
    at: &[NodeAddress],
    fence: u64,
    namespace: &str,
    wanted: &PrefixRules,
) -> Result<u64, Blocker> {
    let mut full = stores.full_policy(at.to_vec()).await?;
    let Some(current) = full.prefix_rules.take() else {
        if wanted.is_empty() {
            return Ok(full.version);
        }
        return Err(Reason::ImageTooOld
            .because("all members must run a release with format level 16: change spec.image of the StorageCluster"));
    };
    let mut rules = current.clone();
    rules.retain(|name, rule| {
        !rule.is_for_all_keyspaces() || name.split_once('/').is_none_or(|(it, _)| it != namespace)
    });
    for (name, rule) in wanted {
        if full.policy.rules.get(name).is_some_and(|other| other.subjects == rule.subjects) {
            rules.insert(name.clone(), rule.clone());
        }
    }
    if rules == current {
        return Ok(full.version);
    }
    full.prefix_rules = Some(rules);
    Ok(stores.put_full_policy(at.to_vec(), fence, full).await?)
}
