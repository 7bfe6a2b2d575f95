//! Golden trace tests. Commands drive a state machine, and its output is recorded below them.
//!
//! ```text
//! # The purpose of this script.
//! put a 1            commands, one per line
//! ----
//! 2: written…        their output, up to an empty line
//! ```
//!
//! The tests run every `tests/scripts/KIND/*.txt`, where the kinds are [`partition`], [`lane`], [`listing`] and [`map`].
//! `ANNULUS_REWRITE=1 cargo crate annulus-core scripts` records the current output. Review the diff before you
//! commit it.

mod arguments;
mod backups;
mod checks;
mod disk;
mod keyspaces;
mod lane;
mod large_stores;
mod listing;
mod map;
mod partition;
mod random;
mod random_moments;
mod random_recovery;
mod recovery;
mod script;
mod trace;
mod watches;
mod world;

use script::play_folder;

#[test]
fn partition_scripts_play_as_recorded() {
    play_folder("partition", || Box::new(partition::Player::default()));
}

#[test]
fn lane_scripts_play_as_recorded() {
    play_folder("lane", || Box::new(lane::Player::default()));
}

#[test]
fn listing_scripts_play_as_recorded() {
    play_folder("listing", || Box::new(listing::Player::default()));
}

#[test]
fn map_scripts_play_as_recorded() {
    play_folder("map", || Box::new(map::Player::default()));
}
