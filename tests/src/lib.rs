//! Support for system tests: real processes with fault injection.

pub mod processes;
