//! The steps of a [recovery](annulus_core::recovery) on one member, in the order that survives a crash.
//!
//! ```text
//!  Pause  ─▶ phase on disk ─▶ lanes reject requests ─▶ lanes pause ─▶ WAL durable ─▶ survey
//!  Finish ─▶ map on disk ─▶ lanes rebase ─▶ WAL durable ─▶ phase on disk ─▶ lanes resume
//! ```

use std::sync::Arc;
use std::time::Duration;

use annulus_core::map::Map;
use annulus_core::recovery::{Phase, Plan, Rejection, Request, Step, Survey};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{BUSY_PAUSE, Membership, with_causes};
use crate::node::map_file;
use crate::runtime::{LaneInput, RecoveryStep};

/// Time for followers to receive the last entries.
const QUIESCE_FOR: Duration = Duration::from_millis(500);

pub(super) fn why_not_ready(phase: Phase) -> Option<String> {
    match phase {
        Phase::Normal => None,
        Phase::Paused(_) => {
            Some("this member is paused for a recovery; if that was interrupted, run it again".to_owned())
        }
        Phase::GivenUp => Some(Rejection::GivenUp.to_string()),
    }
}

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

    /// Whether this member may follow a newer map. Stops it permanently if the store was recovered without it.
    pub(super) async fn may_follow(&self, known: &Map, received: &Map) -> bool {
        let shared = &self.inner.shared;
        let phase = shared.phase().after_map(shared.member, known, received);
        if phase != shared.phase() {
            tracing::error!(epoch = received.epoch, "{}", Rejection::GivenUp);
            // The lanes stop first, because they must not serve even if the disk is full.
            shared.set_phase(phase);
            if let Err(error) = self.step_lanes(RecoveryStep::Pause).await.and(self.store_phase(phase).await) {
                tracing::error!(error, "the volume can't be marked as removed by a recovery");
            }
        }
        phase == Phase::Normal
    }

    async fn store_phase(&self, phase: Phase) -> Result<(), String> {
        let disk = Arc::clone(&self.inner.disk);
        let written = tokio::task::spawn_blocking(move || map_file::write_phase(&*disk, phase)).await;
        written.map_err(|error| error.to_string())?.map_err(|error| with_causes(&error))?;
        self.inner.shared.set_phase(phase);
        Ok(())
    }

    async fn step_lanes(&self, step: RecoveryStep) -> Result<(), String> {
        self.query_lanes(|done| LaneInput::Recovery(step.clone(), done)).await.map(drop)
    }

    async fn query_lanes<T>(&self, input: impl Fn(oneshot::Sender<T>) -> LaneInput) -> Result<Vec<T>, String> {
        let mut replies = Vec::new();
        for lane in &self.inner.lanes {
            replies.push(loop {
                let (sender, reply) = oneshot::channel();
                match lane.send(input(sender)) {
                    Ok(()) => break reply,
                    Err(_) => sleep(BUSY_PAUSE).await,
                }
            });
        }
        futures_util::future::try_join_all(replies).await.map_err(|_| "this member is stopping".to_owned())
    }
}
