//! The default memory limit for request and response bodies.

use annulus_http::MemoryLimit;

/// The default if the container has no memory limit.
const UNLIMITED: usize = 64 * 1024 * 1024;
/// Smallest setting: one value of the default size.
pub const MIN_MEMORY: usize = 1024 * 1024;

/// Returns the default memory for bodies: half of the container's limit, or 64 MiB if it has none.
pub fn default_memory() -> usize {
    share(MemoryLimit::of_process())
}

fn share(limit: Option<MemoryLimit>) -> usize {
    let half = limit.map_or(UNLIMITED, |limit| usize::try_from(limit.bytes / 2).unwrap_or(usize::MAX));
    let is_of_group = limit.is_some_and(|limit| limit.is_of_group);
    if is_of_group { half.max(MIN_MEMORY) } else { half.clamp(MIN_MEMORY, UNLIMITED) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_may_use_half_of_the_container() {
        let limit = |bytes, is_of_group| Some(MemoryLimit { bytes, is_of_group });
        for (limit, expected) in [
            (limit(64 << 20, true), 32 << 20),
            (limit(1 << 30, true), 512 << 20),
            (limit(1000, true), MIN_MEMORY),
            (limit(32 << 30, false), UNLIMITED),
            (limit(64 << 20, false), 32 << 20),
            (None, UNLIMITED),
        ] {
            assert_eq!(share(limit), expected, "{limit:?}");
        }
    }
}
