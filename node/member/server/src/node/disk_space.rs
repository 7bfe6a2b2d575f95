//! Measures the free disk space and the size of the volume's files.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::router::DiskSpace;

/// Maximum depth of folders to visit. It covers the lanes and their subfolders.
const DEPTH: u32 = 4;
/// Unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Returns the space on the disk of this directory, or `None` if the system does not report it.
pub(super) fn disk_space(data: &Path) -> Option<DiskSpace> {
    let stats = rustix::fs::statvfs(data).ok()?;
    // Like `df`, exclude blocks that are reserved for root.
    let blocks = stats.f_blocks.saturating_sub(stats.f_bfree).saturating_add(stats.f_bavail);
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Some(DiskSpace {
        free_bytes: bytes(stats.f_bavail),
        total_bytes: bytes(blocks),
        data_bytes: disk_usage(data, DEPTH),
    })
}

/// Returns the disk usage of a folder. Files that are deleted during the scan count as 0.
fn disk_usage(folder: &Path, depth: u32) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    let bytes = entries.filter_map(Result::ok).map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() && depth > 0 => disk_usage(&entry.path(), depth - 1),
        Ok(metadata) => metadata.blocks().saturating_mul(BLOCK_BYTES),
        Err(_) => 0,
    });
    bytes.fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_reported_only_for_an_existing_directory() {
        let folder = tempfile::tempdir().unwrap();
        let space = disk_space(folder.path()).unwrap();
        assert!(space.total_bytes > 1 << 20 && space.free_bytes <= space.total_bytes, "{space:?}");
        assert_eq!(space.data_bytes, 0);
        std::fs::create_dir(folder.path().join("lane-0")).unwrap();
        std::fs::write(folder.path().join("lane-0").join("data"), vec![1; 100_000]).unwrap();
        let data_bytes = disk_space(folder.path()).unwrap().data_bytes;
        assert!((90_000..200_000).contains(&data_bytes), "{data_bytes}");
        assert_eq!(disk_space(&folder.path().join("gone")), None);
    }
}
