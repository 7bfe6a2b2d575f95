//! Writes the limits and the audited prefixes of a store.
//!
//! They have their own request, so that members of an older release still get all other parts of the policy.

use annulus_access::{AuditRules, LimitRules};

use super::blocker::{Blocker, Reason};
use crate::stores::{NodeAddress, Stores};

/// For a part that is `None`, the store keeps what it has.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) limits: Option<LimitRules>,
    pub(super) audit: Option<AuditRules>,
}

impl Wanted {
    /// Updates the store, and returns the version of its policy.
    pub(super) async fn write(&self, stores: &dyn Stores, at: &[NodeAddress], fence: u64) -> Result<u64, Blocker> {
        let mut full = stores.full_policy(at.to_vec()).await?;
        let Some((limits, audit)) = full.limits.as_ref().zip(full.audit.as_ref()) else {
            if self.limits.iter().all(LimitRules::is_empty) && self.audit.iter().all(AuditRules::is_empty) {
                return Ok(full.version);
            }
            return Err(Reason::ImageTooOld.because(
                "limits and audited prefixes are not in effect until all members run a release with format level 15: change \
                 spec.image of the StorageCluster",
            ));
        };
        if self.limits.iter().all(|wanted| wanted == limits) && self.audit.iter().all(|wanted| wanted == audit) {
            return Ok(full.version);
        }
        (full.limits, full.audit) = (self.limits.clone(), self.audit.clone());
        Ok(stores.put_full_policy(at.to_vec(), fence, full).await?)
    }
}
