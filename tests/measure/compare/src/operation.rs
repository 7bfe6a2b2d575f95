//! The operations that are compared.

use clap::ValueEnum;

/// An operation that a client repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Operation {
    /// Put a random key
    Put,
    /// Get a random key, with a linearizable read
    Get,
    /// Acquire and release a free lock
    Lock,
    /// Put two random keys in one transaction
    Txn,
    /// Read two of 16 keys, and put both if they are unchanged; retry with the same keys until that commits
    Update,
}

impl Operation {
    /// All operations, in the order of the table.
    pub const ALL: [Self; 5] = [Self::Put, Self::Get, Self::Lock, Self::Txn, Self::Update];

    /// Name in the table and the chart.
    pub fn title(self) -> &'static str {
        match self {
            Self::Put => "Put",
            Self::Get => "Linearizable get",
            Self::Lock => "Lock and unlock",
            Self::Txn => "Put two keys in a transaction",
            Self::Update => "Update two of 16 contended keys",
        }
    }
}
