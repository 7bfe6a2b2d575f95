//! Changes the replication factor: lowers it before members leave, and raises it after enough members have joined.

use annulus_client::MemberState;
use annulus_client::admin::PlannedMember;
use annulus_crds::annotations;

use super::changes::{Step, Wait};
use super::damage::Damaged;
use super::gate::Gate;
use super::room::room_for_more;
use crate::clusters::model::Observed;
use crate::stores::StoreView;

/// Returns the step to the desired replication factor, or the reason to wait.
pub(super) fn step(observed: &Observed, view: &StoreView) -> Result<Option<Step>, Wait> {
    let (now, wanted) = (view.replication_factor(), wanted(observed));
    if now == wanted {
        return Ok(None);
    }
    if let Some(refused) = observed.refused(Step::SET_REPLICATION_FACTOR).next() {
        let wait = Wait::refused(refused, &[], &format!("changing spec.replicationFactor from {now} to {wanted}"));
        return Err(wait);
    }
    if wanted > now {
        let holds = |member: &&PlannedMember| matches!(member.state, MemberState::Active | MemberState::Joining);
        let (drained, holders): (Vec<&PlannedMember>, Vec<&PlannedMember>) =
            view.plan.members.iter().filter(holds).partition(|member| observed.cluster.drain.contains(&member.name));
        if holders.len() < wanted as usize {
            return too_few(observed, view, wanted, holders.len(), &drained);
        }
        room_for_more(observed, view, now, wanted)?;
    } else {
        Damaged::of(observed, view).check_all("lowering spec.replicationFactor")?;
    }
    Ok(Some(Step::SetReplicationFactor { epoch: view.plan.epoch, from: now, to: wanted }))
}

/// Returns whether the replication factor must decrease. That must happen before members leave.
pub(super) fn is_lower(observed: &Observed, view: &StoreView) -> bool {
    wanted(observed) < view.replication_factor()
}

fn wanted(observed: &Observed) -> u32 {
    u32::try_from(observed.cluster.spec.replication_factor).unwrap_or_default()
}

/// Reports drained members that block a higher replication factor. Missing members are reported elsewhere.
fn too_few(
    observed: &Observed,
    view: &StoreView,
    wanted: u32,
    holders: usize,
    to_be_drained: &[&PlannedMember],
) -> Result<Option<Step>, Wait> {
    let is_drained = |member: &&PlannedMember| member.state == MemberState::Draining;
    let drained = view.plan.members.iter().filter(is_drained).chain(to_be_drained.iter().copied());
    let drained: Vec<&str> = drained.map(|member| member.name.as_str()).collect();
    let Some(first) = drained.first() else { return Ok(None) };
    let message = format!(
        "spec.replicationFactor is {wanted}, but only {holders} members can hold replicas: remove {} from the \
         annotation {}, or raise spec.replicas above {}",
        drained.join(", "),
        annotations::DRAIN,
        observed.cluster.spec.replicas
    );
    Err(Wait::new(Gate::DrainRefused, Some(first), message))
}
