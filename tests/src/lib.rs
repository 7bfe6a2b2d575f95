//! Support for system tests: simulated stores in virtual time, and real processes with fault injection.

pub mod processes;
pub mod simulator;
