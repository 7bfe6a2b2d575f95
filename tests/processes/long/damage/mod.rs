//! Damaged disks: no wrong response, no incomplete copy, and a repair without a person.

mod campaign;
mod copies;
mod flips;
mod repairs;
mod runs;
pub(crate) mod scene;
