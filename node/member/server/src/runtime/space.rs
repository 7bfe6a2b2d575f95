//! Measures the free space of the volume, and logs when it runs out or recovers.

use std::time::Duration;

use annulus_core::lane::DiskState;
use annulus_storage::WeakVolume;

/// Interval between measurements. Large writes also measure the space.
const PAUSE: Duration = Duration::from_millis(250);

/// Runs as long as the volume is open.
pub(super) fn watch(volume: &WeakVolume) {
    let mut known = DiskState::Enough;
    while let Some(volume) = volume.upgrade() {
        volume.tend();
        let state = volume.state();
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
