//! Recovery of a store that has permanently lost the majority of some groups. Only a user starts it.
//!
//! ```text
//!  coordinator (any member)            each member that is left
//!    Survey ─────────────────────────▶ reports its map and its copies
//!    the user confirms the lost members
//!    Pause(number) ──────────────────▶ stores the number, stops Raft, reports its copies again
//!    Plan::new
//!    Finish(plan) ───────────────────▶ stores the map, rebases or removes each copy, continues
//! ```
//!
//! Each group continues from its newest log. Copies whose logs end at the same position are equal, and become the voters. The other
//! copies are removed, and ordinary moves create them again. Rebasing a copy applies its whole log and starts an empty log at
//! a much higher position. Versions and tokens are log indexes, so they jump with it.
//!
//! All groups take part, also those with a quorum. The map may be older than their configurations, or may still change, so a plan for
//! running groups could remove a replica that they need. Such a group loses nothing: the newest log of a majority has every committed entry.
//!
//! # Invariants
//!
//! - No log of a paused member changes, also after a restart.
//! - A member accepts only the plan for its latest pause. An interrupted recovery is repeated with a higher number.
//! - The upper half of a map's epoch is the number of its recovery. Lost members therefore never have a newer map than the store.
//! - No member follows the map of a recovery in which it took no part.

mod phase;
mod plan;
mod step;
mod survey;

pub use phase::{Phase, Rejection, number_of};
pub use plan::{JUMP, Loss, Plan, Remains, newest_map, next_number, remains};
pub use step::{Request, Step};
pub use survey::{GroupCopy, Survey, Surveys};
