//! Keeps the member's copy of the policy current.
//!
//! ```text
//!  every 250 ms: stamp ─▶ leader of the map group ─┬─ the same
//!                                                  ├─ a higher version ─▶ in effect ─▶ file
//!                                                  └─ a lower version: a recovery has lost one ─▶ this member writes its copy back
//! ```
//!
//! # Why members poll
//!
//! Pushing the policy would be faster, but would need separate code for restarts, network faults and leader changes.
//! Polling covers all of them.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_access::MemberTlsStep;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::map::policy::{POLICY_LEVEL, Record, Replace, Stamp};
use annulus_storage::Disk;
use tokio::sync::watch;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use super::Security;
use crate::map_file;
use crate::router::Router;

const INTERVAL: Duration = Duration::from_millis(250);
/// Time after the start until a member without a majority uses its copy.
const USE_COPY_AFTER: Duration = Duration::from_secs(2);
/// Time for the largest policy on a slow link.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs as long as the member. `stored` is the record on the volume.
pub(crate) async fn run<R: Router>(
    security: Arc<Security>,
    router: Rc<R>,
    mut maps: watch::Receiver<Option<Arc<Map>>>,
    disk: Arc<dyn Disk>,
    mut stored: Option<Stamp>,
) {
    let (mut has_failed, mut had_problem, mut writing) = (false, false, None);
    if stored.is_some() {
        let security = Arc::clone(&security);
        spawn_local(async move {
            sleep(USE_COPY_AFTER).await;
            security.knows_policy.store(true, Ordering::Release);
        });
    }
    while router.map().is_none_or(|map| map.level < POLICY_LEVEL) {
        // Below this level, the store has no policy.
        security.knows_policy.fetch_or(router.map().is_some(), Ordering::Release);
        let _ = timeout(TIMEOUT, maps.changed()).await;
    }
    loop {
        // Without a response, the copy stays in effect. The status shows its version.
        let _ = refresh(&security, &*router).await;
        // This reloads changed TLS files, also while no client connects.
        let problem = security.status().problem;
        if !std::mem::replace(&mut had_problem, problem.is_some()) && had_problem {
            tracing::warn!(problem, "check the TLS files of this member");
        }
        let record = security.in_effect().record.clone();
        if writing.is_none() && stored != Some(record.stamp()) && security.has_refreshed.load(Ordering::Acquire) {
            let disk = Arc::clone(&disk);
            writing = Some(spawn_blocking(move || map_file::write_policy(&*disk, &record).map(|()| record.stamp())));
        }
        // A member whose disk hangs still forwards requests, so it must get new access rules.
        if let Some(written) = writing.take_if(|writing| writing.is_finished()) {
            match written.await {
                Ok(Ok(stamp)) => (stored, has_failed) = (Some(stamp), false),
                Ok(Err(error)) if !std::mem::replace(&mut has_failed, true) => {
                    tracing::error!(%error, "the policy is in effect, but could not be saved; a restart loads the previous version");
                }
                _ => {}
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Puts the store's current policy into effect. The error is the reply that prevented it.
pub(crate) async fn refresh<R: Router>(security: &Arc<Security>, router: &R) -> Result<(), Reply> {
    // After a `Replace`, the second read finds this member's record, or that of a member that was first.
    for _ in 0..3 {
        let own = security.in_effect();
        let read = Operation::ReadPolicy { known: own.record.stamp() };
        let found = match router.submit(GroupId::MAP, read, TIMEOUT).await {
            Reply::Policy(found) => found,
            reply => return Err(reply),
        };
        let base = found.as_ref().map_or(own.version(), |record| record.stamp().version);
        let record = if base < own.version() {
            own.record.clone()
        } else if base == 0 && own.tls.members == MemberTlsStep::Required {
            // Members that join later must get these settings, whatever their own are.
            Record::new(1, security.document(&own))
        } else {
            return install(security, found).await;
        };
        let replace = Operation::ReplacePolicy(Replace { fence: None, base, record });
        match router.submit(GroupId::MAP, replace, TIMEOUT).await {
            Reply::PolicyReplaced(_) => {}
            // The caller's own request has changed nothing.
            _ => break,
        }
    }
    Err(Reply::Refused(Refusal::Busy))
}

async fn install(security: &Arc<Security>, record: Option<Record>) -> Result<(), Reply> {
    if let Some(record) = record {
        let security = Arc::clone(security);
        let installed = spawn_blocking(move || security.install(record).map_err(|error| tracing::error!(%error)));
        if !matches!(installed.await, Ok(Ok(()))) {
            return Err(Reply::Refused(Refusal::Busy));
        }
    }
    security.knows_policy.store(true, Ordering::Release);
    security.has_refreshed.store(true, Ordering::Release);
    Ok(())
}
