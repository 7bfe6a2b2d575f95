//! Keyspaces in the moments and restores of one partition.

mod compacted;
mod loads;
mod moments;
mod names;
mod store;
