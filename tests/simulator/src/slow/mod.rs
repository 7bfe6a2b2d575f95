//! Members that are slow and links that are down: the faults, the measurements of a process, and the checks of progress.

pub mod episode;
pub mod fault;
pub mod sensors;
