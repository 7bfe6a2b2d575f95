//! Reports diverged logs, and sets the volume aside if the store continues without its writes.
//!
//! ```text
//!  outvoted ─▶ the status has `yields` ─▶ all members work, and none with a lower id yields ─▶ quarantine
//! ```
//!
//! # Why members yield one at a time
//!
//! Two members can be outvoted in different partitions, and be the majority of a third one. A member that has yielded stays in the
//! map until its replicas are copied, and its id no longer responds. So the next one waits for that.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::check::LostWrites;
use annulus_core::replica::Divergences;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::quarantine;
use crate::admin_calls::identify;
use crate::config::OnDamage;
use crate::runtime::Shared;
use crate::security::Security;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a member announces that it yields. Another one that has read an earlier status has stopped by then.
const ANNOUNCED_FOR: Duration = identify::TIMEOUT.saturating_add(Duration::from_secs(1));
/// Maximum number of groups that a reason names.
const MAX_NAMED: usize = 8;

/// Returns the current divergence, or else the one for which a volume was set aside.
pub(super) fn status(shared: &Shared, set_aside: Option<(PathBuf, String)>, on_damage: OnDamage) -> Option<LostWrites> {
    current(shared, on_damage).or_else(|| {
        let (folder, reason) = set_aside?;
        Some(LostWrites { reason, folder: Some(folder.display().to_string()), yields: false })
    })
}

fn current(shared: &Shared, on_damage: OnDamage) -> Option<LostWrites> {
    let found: Divergences = shared.gauges.iter().map(|lane| lane.health().divergences).sum();
    let map = shared.map().filter(|_| !found.groups.is_empty())?;
    let name = |id| map.member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
    let others: BTreeSet<String> = found.groups.values().map(|found| name(found.other)).collect();
    let mut groups: Vec<String> = found.groups.keys().take(MAX_NAMED).map(ToString::to_string).collect();
    groups.extend((found.groups.len() > MAX_NAMED).then(|| format!("and {} more", found.groups.len() - MAX_NAMED)));
    let (others, groups) = (Vec::from_iter(others).join(", "), groups.join(", "));
    let reason = format!("the log of {} has diverged from that of {others} in {groups}", name(shared.member));
    Some(LostWrites { reason, folder: None, yields: found.must_yield() && on_damage != OnDamage::Stop })
}

/// Logs a divergence, and ends the process when this member must and may yield.
pub(super) async fn watch(shared: Arc<Shared>, security: Arc<Security>, data: PathBuf, on_damage: OnDamage) {
    let (mut is_logged, mut yields_since) = (false, None);
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(LostWrites { reason, yields, .. }) = current(&shared, on_damage) else {
            (is_logged, yields_since) = (false, None);
            continue;
        };
        if !std::mem::replace(&mut is_logged, true) {
            tracing::error!(reason, "acknowledged writes were lost; see docs/damage.md#lost-writes");
        }
        yields_since = yields.then(|| yields_since.unwrap_or_else(Instant::now));
        if yields_since.is_some_and(|since| since.elapsed() >= ANNOUNCED_FOR) && is_next(&shared, &security).await {
            let data = data.clone();
            let stop = move || quarantine::give_up_lost_writes(&data, on_damage, &reason);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(stop).await {
                tracing::error!(%error, "the volume with the lost writes can't be set aside");
            }
            yields_since = None;
        }
    }
}

/// Whether all other members work, and none of them yields before this one.
async fn is_next(shared: &Shared, security: &Security) -> bool {
    let Some(map) = shared.map() else { return false };
    let others = map.members.iter().filter(|member| member.id != shared.member);
    let permissions = others.map(async |member| {
        let yields = identify::yields(security.admin_tls(), member).await;
        yields.is_some_and(|yields| !yields || member.id > shared.member)
    });
    join_all(permissions).await.into_iter().all(|permits| permits)
}
