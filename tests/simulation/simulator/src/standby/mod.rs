//! Two stores that follow, promote and hand over to each other, while clients use both.
//!
//! ```text
//!  archive a point ─▶ follow ─▶ … ─▶ hand over ─▶ cancel, or promote ─▶ the roles are swapped ─▶ …
//!                                 └─▶ the primary is lost ─▶ promote ─┘
//! ```
//!
//! The state machines of the partitions and the coordinator are production code. A partition is one replica, because the other
//! runs check Raft. The archive is a list of complete states. Before each command, clients send requests, time passes, partitions
//! restart, and delayed commands of earlier runs arrive. A coordinator can crash before each command, or lose its run to another one.

mod clients;
mod commands;
mod store;

use annulus_core::bugs::with_small_limits;
use annulus_core::partition::standby::Reason;
use annulus_core::standby::Goal;

use crate::error::{RunError, catch_panic};
pub use commands::{Counts, Crashes};
use commands::{Crash, World};

/// Number of changes of the primary in one run.
const SWITCHOVERS: usize = 3;
/// Number of attempts after which an operation counts as stuck.
const MAX_ATTEMPTS: usize = 400;

/// Runs one seed.
///
/// # Errors
/// Fails if a check fails, or an operation does not finish.
pub fn run(seed: u64, crashes: Crashes) -> Result<Counts, RunError> {
    catch_panic(|| with_small_limits(|| Ok(play(World::new(seed, crashes)))))
}

fn play(mut world: World) -> Counts {
    for _ in 0..SWITCHOVERS {
        for _ in 0..world.rng.within(2..=4) {
            world.archive_point();
            repeat(&mut world, World::follow);
        }
        if world.rng.chance(300) {
            repeat(&mut world, |world| world.change_primary(&Goal::Close(Reason::HandingOver)));
            repeat(&mut world, |world| world.change_primary(&Goal::Open));
            world.counts.cancellations += 1;
        }
        if world.rng.chance(600) {
            switch_over(&mut world)
        } else {
            lose_primary(&mut world)
        }
        world.swap_roles();
    }
    world.counts
}

fn switch_over(world: &mut World) {
    repeat(world, |world| world.change_primary(&Goal::Close(Reason::HandingOver)));
    let locks = world.held_locks();
    world.archive_point();
    repeat(world, World::follow);
    repeat(world, |world| world.promote(&locks));
    repeat(world, |world| world.change_primary(&Goal::Close(Reason::HandedOver)));
    world.counts.switchovers += 1;
    world.counts.carried_locks += locks.len() as u64;
}

/// The follower stops inside its last point, as if the rest of that point were damaged.
fn lose_primary(world: &mut World) {
    world.archive_point();
    world.follow_partly();
    world.lose_primary();
    repeat(world, |world| world.promote(&[]));
    repeat(world, |world| world.change_primary(&Goal::Close(Reason::Replaced)));
    world.counts.disasters += 1;
}

/// Repeats an operation after each crash, as a supervisor or a user does.
fn repeat(world: &mut World, operation: impl Fn(&mut World) -> Result<(), Crash>) {
    assert!((0..MAX_ATTEMPTS).any(|_| operation(world).is_ok()), "an operation does not finish");
}
