//! Members that are slow and links that are down: the faults, and the checks of progress.

pub mod episode;
pub mod fault;
pub(crate) mod flood;
