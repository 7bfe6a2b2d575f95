//! Measures the CPU time per operation of real processes as a store grows, only if `ANNULUS_GROWTH` is set.

mod machine;
