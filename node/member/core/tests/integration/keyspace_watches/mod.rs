//! The watches of a keyspace, with the state machines of real partitions as replicas.

mod fixture;
mod random;
mod rules;
