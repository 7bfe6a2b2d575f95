//! Ids of clusters, members, groups, partitions and requests.

pub use annulus_types::id::*;
