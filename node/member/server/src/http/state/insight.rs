//! Limits the work that requests for `top`, `usage` and similar routes cause, however many clients send them.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::activity::{SlowRequests, Top, TopSort};
use annulus_api::overview::Overview;
use annulus_http::{Kind, Problem};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// Age up to which the reports of the members are reused.
const MAX_AGE: Duration = Duration::from_millis(900);

/// The state of one member. All its I/O threads share it.
#[derive(Debug)]
pub(crate) struct InsightState {
    /// One for each order.
    pub(crate) top: [Cached<Top>; TopSort::ALL.len()],
    pub(crate) slow: Cached<SlowRequests>,
    pub(crate) overview: Cached<Overview>,
    /// Whether a restore is unfinished.
    pub(crate) restoring: Cached<Option<bool>>,
    pub(crate) timelines: Turns,
    pub(crate) surveys: Turns,
    /// Those of administrators, which no team can delay.
    pub(crate) admin_surveys: Turns,
    pub(crate) audit_requests: Turns,
    /// Searches in this member's files.
    pub(crate) searches: Turns,
    /// Lists of watches, leases and locks: those of teams, and those of administrators.
    pub(crate) owner_lists: [Turns; 2],
}

/// A result that all requests within a second share.
#[derive(Debug, Default)]
pub(crate) struct Cached<T>(Mutex<Option<(Instant, Arc<T>)>>);

/// Lets few requests run at the same time.
#[derive(Debug)]
pub(crate) struct Turns(Arc<Semaphore>, usize);

impl Default for InsightState {
    fn default() -> Self {
        let (top, slow, overview, restoring) = Default::default();
        let [timelines, surveys, admin_surveys, audit_requests, searches] =
            [2, 2, 2, 2, 1].map(|count| Turns(Arc::new(Semaphore::new(count)), count));
        let owner_lists = [2, 2].map(|count| Turns(Arc::new(Semaphore::new(count)), count));
        Self {
            top,
            slow,
            overview,
            restoring,
            timelines,
            surveys,
            admin_surveys,
            audit_requests,
            searches,
            owner_lists,
        }
    }
}

impl<T> Cached<T> {
    pub(crate) async fn get(&self, compute: impl Future<Output = Result<T, Problem>>) -> Result<Arc<T>, Problem> {
        let mut cached = self.0.lock().await;
        if let Some((_, result)) = cached.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return Ok(Arc::clone(result));
        }
        let result = Arc::new(compute.await?);
        *cached = Some((Instant::now(), Arc::clone(&result)));
        Ok(result)
    }
}

impl Turns {
    /// Work on another thread must own the turn, because it continues when its client disconnects.
    pub(crate) async fn take(&self, deadline: Instant) -> Result<OwnedSemaphorePermit, Problem> {
        let permit = timeout_at(deadline, Arc::clone(&self.0).acquire_owned()).await.map_err(|_| {
            let detail = format!("this member runs at most {} such requests at the same time; retry later", self.1);
            Problem::temporary(Kind::Overloaded, detail).with("limit", self.1)
        })?;
        Ok(permit.expect("the semaphore is never closed"))
    }
}
