//! Locks and transactions with real processes and disks, while members are killed and paused.
//!
//! - [`bank`]: the total balance never changes, and no committed transfer is lost.
//! - [`locks`]: a lock never has two holders, and writes of former holders are rejected.
//!
//! Only one store runs at a time. The tests use `ANNULUS_BIN`, or else the binary in their target directory.

mod bank;
mod locks;
