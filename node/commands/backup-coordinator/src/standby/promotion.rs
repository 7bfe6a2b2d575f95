//! Applies a promotion that the log has. If its command has stopped, the follower does this.

use annulus_api::role::{RoleChange, RoleState, Step};
use annulus_backup::{Promotion, RoleLog};
use annulus_client::standby::Section;

use crate::error::Error;
use crate::role::Run;

/// Returns the promotion of this standby, if the log has it and the store does not.
pub(super) fn unfinished<'a>(log: &'a RoleLog, state: &RoleState) -> Option<&'a Promotion> {
    let (own, point) = (state.cluster.0.to_string(), state.point.as_ref()?);
    let (_, promotion) = log.replacement(&point.store.0.to_string(), point.version)?;
    // The store may have had this promotion earlier, and have become a standby again.
    let is_new =
        promotion.version > state.promoted_version || promotion.version == state.promoted_version && !state.is_uniform;
    (promotion.successor == own && is_new).then_some(promotion)
}

/// Stores the locks of the hand-over in all partitions, before any of them can grant one.
pub(super) async fn finish(run: &mut Run<'_>, log: &RoleLog, promotion: &Promotion) -> Result<(), Error> {
    if let Some(number) = promotion.hand_over {
        for locks in log.locks(number).await? {
            run.admin.write_standby_records(run.number, Section::Locks, &locks).await?;
        }
    }
    run.change(&RoleChange { version: Some(promotion.version), ..RoleChange::new(run.number, Step::Promote) }).await
}
