//! Locks and transactions with real processes and disks, while members are killed and paused.
//!
//! - [`bank`]: the total balance never changes, and no committed transfer is lost.
//! - [`locks`]: a lock never has two holders, and writes of former holders are rejected.

mod bank;
mod locks;
