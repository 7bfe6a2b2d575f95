//! Collects the phases of the request that the current task serves. Only slow steps report any.
//!
//! # Why a task-local value
//!
//! A request reaches the router through listings, fences and coordinators. None of them has any other use for the phases.

use std::cell::RefCell;
use std::time::Duration;

use annulus_core::phases::Phases;
use tokio::task::futures::TaskLocalFuture;

/// Shortest wait for another member that is recorded.
const MIN_WAIT: Duration = Duration::from_millis(10);

tokio::task_local! {
    static TIMES: RefCell<Times>;
}

/// The times of one request.
#[derive(Debug, Default)]
pub(crate) struct Times {
    phases: Phases,
    /// The longest wait for another member, and its name.
    longest_wait: Option<Box<(Duration, String)>>,
}

/// Runs a future with its own times.
pub(crate) fn scope<F: Future>(future: F) -> TaskLocalFuture<RefCell<Times>, F> {
    TIMES.scope(RefCell::default(), future)
}

/// Adds to the phases of the current scope, if there is one.
pub(crate) fn add(phases: Phases) {
    let _ = TIMES.try_with(|times| times.borrow_mut().phases.add(phases));
}

/// Records a wait for the member with this name.
pub(crate) fn add_wait(took: Duration, name: impl FnOnce() -> Option<String>) {
    if took >= MIN_WAIT {
        let _ = TIMES.try_with(|times| {
            let longest = &mut times.borrow_mut().longest_wait;
            if longest.as_ref().is_none_or(|longest| longest.0 < took) {
                *longest = name().map(|name| Box::new((took, name)));
            }
        });
    }
}

/// Returns the phases of the current scope.
pub(crate) fn current() -> Phases {
    TIMES.try_with(|times| times.borrow().phases).unwrap_or_default()
}

/// Returns the other member for which the current scope has waited longest, if that was at least `least`.
pub(crate) fn slowest_member(least: Duration) -> Option<String> {
    let (took, name) = *TIMES.try_with(|times| times.borrow().longest_wait.clone()).ok()??;
    (took >= least).then_some(name)
}
