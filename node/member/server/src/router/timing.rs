//! Collects the phases of the request that the current task serves. Only slow steps report any.
//!
//! # Why a task-local value
//!
//! A request reaches the router through listings, fences and coordinators. None of them has any other use for the phases.

use std::cell::Cell;

use annulus_core::phases::Phases;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static PHASES: Cell<Phases>;
}

/// Runs a future with its own phases.
pub(crate) fn scope<F: Future>(future: F) -> TaskLocalFuture<Cell<Phases>, F> {
    PHASES.scope(Cell::default(), future)
}

/// Adds to the phases of the current scope, if there is one.
pub(crate) fn add(phases: Phases) {
    let _ = PHASES.try_with(|sum| {
        let mut new = sum.get();
        new.add(phases);
        sum.set(new);
    });
}

/// Returns the phases of the current scope.
pub(crate) fn current() -> Phases {
    PHASES.try_with(Cell::get).unwrap_or_default()
}
