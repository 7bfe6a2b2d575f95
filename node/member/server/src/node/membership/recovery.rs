//! The steps of a [recovery](annulus_core::recovery) on one member, in the order that survives a crash.
//!
//! ```text
//!  Pause  ─▶ phase on disk ─▶ lanes reject requests ─▶ lanes pause ─▶ WAL durable ─▶ survey
//!  Finish ─▶ map on disk ─▶ lanes rebase ─▶ WAL durable ─▶ phase on disk ─▶ lanes resume
//! ```

use std::sync::Arc;
use std::time::Duration;

use annulus_core::map::Map;
use annulus_core::recovery::{Phase, Plan, Request, Step, Survey};
use tokio::time::sleep;

use super::Membership;
use crate::runtime::{LaneInput, RecoveryStep};

/// Time for followers to receive the last entries.
const QUIESCE_FOR: Duration = Duration::from_millis(500);

impl Membership {
    /// Executes a step, and returns the survey after it. The step continues if the caller is dropped.
    pub async fn recovery_step(&self, request: Request) -> Result<Survey, String> {
        let this = self.clone();
        let step = tokio::task::spawn_local(async move { this.run_step(request).await });
        step.await.map_err(|error| error.to_string())?
    }

    async fn run_step(&self, Request { member, step }: Request) -> Result<Survey, String> {
        let shared = &self.inner.shared;
        if member != shared.member {
            return Err(format!("the request is for member {member}, and this is member {}", shared.member));
        }
        let _guard = self.inner.changing.lock().await;
        let mut map = shared.map().ok_or("this member belongs to no store")?;
        match step {
            Step::Survey => {}
            Step::Pause(number) => {
                self.store_phase(shared.phase().pause(&map, number).map_err(|error| error.to_string())?).await?;
                tracing::warn!(number, "this member pauses for a recovery");
                self.step_lanes(RecoveryStep::Quiesce).await?;
                sleep(QUIESCE_FOR).await;
                self.step_lanes(RecoveryStep::Pause).await?;
            }
            Step::Finish(plan) => {
                shared.phase().check_finish(&map, &plan.map).map_err(|error| error.to_string())?;
                if plan.map.cluster != map.cluster {
                    return Err(format!(
                        "the plan is for store {}, and this is store {}",
                        plan.map.cluster, map.cluster
                    ));
                }
                map = Arc::clone(&plan.map);
                self.finish(Arc::new(plan)).await?;
            }
        }
        let copies = self.query_lanes(LaneInput::Survey).await?.into_iter().flatten().collect();
        Ok(Survey { phase: shared.phase(), map: Map::clone(&map), copies })
    }

    async fn finish(&self, plan: Arc<Plan>) -> Result<(), String> {
        self.write(&plan.map).await?;
        self.inner.shared.set_map(Arc::clone(&plan.map));
        self.step_lanes(RecoveryStep::Rebase(Arc::clone(&plan))).await?;
        self.store_phase(Phase::Normal).await?;
        tracing::warn!(epoch = plan.map.epoch, result = plan.message, "this member continues after a recovery");
        self.step_lanes(RecoveryStep::Resume).await
    }
}
