//! Measures the cost per operation as a store grows.
//!
//! - [`simulated`]: counts work in the simulator, with the same result on every machine.
//! - [`machine`]: measures the CPU time of real processes, only if `ANNULUS_GROWTH` is set.

mod machine;
mod simulated;
