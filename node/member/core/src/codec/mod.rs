//! Binary encoding shared by peer frames, log entries, WAL records and stored records.
//!
//! Integers are little-endian and have a fixed width. Byte strings have a 32-bit length prefix. Every variant has a
//! stable id byte that is never reused. Decoding never panics, limits allocations by the length of the input, and
//! rejects unknown ids. `docs/storage.md` specifies the stored formats.
//!
//! Modules declare their ids and fields with `encodings!`, which derives both directions of a [`Codec`]. Only irregular
//! layouts and records with several versions call the [`Writer`] and the [`Reader`] directly.
//!
//! # Why not a crate
//!
//! Byte strings must share the buffer of their frame, but `borsh`, `binrw` and `deku` read from a stream and copy them.
//! The formats of `serde` number the variants by their position. Also, some of our types have several encodings, and
//! some variants have several ids.

mod buffer;
mod declare;
#[cfg(test)]
pub(crate) mod pinned;
mod types;

pub use buffer::{Error, Reader, Result, Writer};
pub use declare::Codec;
pub(crate) use declare::{Fixed, JointCodec, RecordFormat, encodings};
pub(crate) use types::{Copied, Except, Omitted, Present};
