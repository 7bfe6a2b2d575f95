//! Measures the free space of the volume, and logs when it runs out or recovers. Also probes its speed while a member has slow reads.

use std::time::Duration;

use annulus_core::lane::DiskState;
use annulus_storage::WeakVolume;

use super::clock::Clock;
use super::store_health::StoreHealth;

/// Interval between measurements. Large writes also measure the space.
const PAUSE: Duration = Duration::from_millis(250);

/// Runs as long as the volume is open.
pub(super) fn watch(volume: &WeakVolume, health: &StoreHealth, clock: Clock) {
    let mut known = DiskState::Enough;
    while let Some(volume) = volume.upgrade() {
        volume.tend();
        let state = volume.state();
        if health.monitor().needs_probes(clock.now()) {
            // Only the time counts. Lanes and checks report a disk that can't be read.
            let _ = health.reads.measure(0, || volume.probe());
        }
        drop(volume);
        if state != known {
            report(state);
            known = state;
        }
        std::thread::sleep(PAUSE);
    }
}

fn report(state: DiskState) {
    match state {
        DiskState::Enough => tracing::info!("the disk has enough space again"),
        DiskState::Low => tracing::warn!("less than a tenth of the disk is free; when it is full, writes are refused"),
        DiskState::Full => tracing::error!(
            "the disk is full: writes are refused with 507 until keys are deleted, other files are removed or the volume is enlarged"
        ),
    }
}
