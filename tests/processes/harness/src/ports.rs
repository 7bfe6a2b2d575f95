//! Loopback ports for the processes of a test.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

/// Number of ports that stay reserved after they were returned. This is enough for many more stores than run at a time.
const RESERVED_PORTS: usize = 2000;

/// The ports that were returned last. They may be unbound, because their member is killed or has not started yet.
static RESERVED: Mutex<VecDeque<u16>> = Mutex::new(VecDeque::new());

/// Returns a base port for which the ports at all offsets are free. They are below the ephemeral range, so only a test
/// in another process can take them before they are bound.
pub fn free_ports(offsets: &[u16]) -> u16 {
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_free = |port| !reserved.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok();
    let first = (0..1000)
        .map(|_| rand::random_range(20_000..32_000))
        .find(|first| offsets.iter().all(|offset| is_free(first + offset)))
        .expect("a machine has free ports");
    reserved.extend(offsets.iter().map(|offset| first + offset));
    let expired = reserved.len().saturating_sub(RESERVED_PORTS);
    reserved.drain(..expired);
    first
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn unbound_ports_are_not_returned_twice() {
        let offsets: Vec<u16> = (0..48).collect();
        let firsts = (0..30).map(|_| free_ports(&offsets));
        let ports: BTreeSet<u16> = firsts.flat_map(|first| first..first + 48).collect();
        assert_eq!(ports.len(), 30 * 48);
    }
}
