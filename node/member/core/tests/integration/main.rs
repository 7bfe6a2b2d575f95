//! The core through its public interface: golden traces, random runs, and stored formats.

mod balance;
mod clones;
mod codec;
// The operator's tests also use this model.
#[path = "../groups/mod.rs"]
mod groups;
mod hostile;
mod keyspace_backups;
mod keyspace_formats;
mod keyspace_watches;
mod maps;
mod old_formats;
mod outcome_batches;
mod regular_checks;
mod ring_changes;
mod ring_solver;
mod scripts;
mod transactions;
mod usage;
mod values;
mod watch_sources;
