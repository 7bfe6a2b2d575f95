//! Generates the ids of transactions.
//!
//! # Why an id starts with the time
//!
//! Partitions store the outcomes sorted by id. Recent ids are then neighbours, so a member reads and writes a few pages
//! of its database instead of one for each transaction. A wrong clock only loses that advantage.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns `txn-` and 32 hexadecimal digits: 8 for the Unix time in seconds, and 24 random ones.
pub(crate) fn new_id() -> String {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    format!("txn-{:08x}{:024x}", seconds & 0xffff_ffff, rand::random::<u128>() >> 32)
}

#[cfg(test)]
mod tests {
    use annulus_types::txn::Name;

    use super::*;

    #[test]
    fn ids_start_with_the_time_and_need_no_additional_partition() {
        let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let (before, id, after) = (now(), new_id(), now());
        assert!((before..=after).contains(&u64::from_str_radix(&id[4..12], 16).unwrap()), "{id}");
        assert_ne!(id[12..], new_id()[12..]);
        assert!(Name::new(id.into()).unwrap().is_random());
    }
}
