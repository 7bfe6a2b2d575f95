//! Reads from the device while any member has slow reads, so that members can compare their disks.

use std::time::Duration;

use annulus_storage::WeakVolume;

use super::clock::Clock;
use super::store_health::StoreHealth;

const PAUSE: Duration = Duration::from_millis(250);

/// Runs as long as the volume is open.
pub(super) fn run(volume: &WeakVolume, health: &StoreHealth, clock: Clock) {
    while let Some(volume) = volume.upgrade() {
        if health.monitor().needs_probes(clock.now()) {
            // Only the time counts. Lanes and checks report a disk that can't be read.
            let _ = health.reads.measure(0, || volume.probe());
        }
        drop(volume);
        std::thread::sleep(PAUSE);
    }
}
