//! The routes that a member serves alone: the ring, probes, the API description and the console.

pub(super) mod console;
pub(super) mod openapi;
pub(super) mod probes;
pub(super) mod ring;
