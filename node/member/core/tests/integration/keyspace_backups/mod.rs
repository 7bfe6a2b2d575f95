//! Keyspaces in the moments and restores of one partition.

mod loads;
mod moments;
mod store;
