//! The consistent-hash ring, which maps keys to partitions and partitions to members.
//!
//! `position(key)` is the first 8 bytes of SHA-256(key), big-endian. The ring is divided into P equal arcs, the
//! partitions. P is a power of two and never changes, so a key's partition is the top log2(P) bits of its position. The
//! [`solver`], a pure function, assigns partitions to members. This module does not depend on the map or the network.

pub mod solver;

pub use annulus_types::ring::{partition_of, position};
