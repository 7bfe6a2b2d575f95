//! The memory that this process may use: the lowest limit of its control groups, or the memory of the machine.
//!
//! ```text
//! /proc/self/cgroup     the process's group in each hierarchy ─┐
//! /proc/self/mountinfo  where the hierarchies are mounted ─────┴─▶ limit of the group and of each group above it
//! /proc/meminfo         memory of the machine
//! ```

use std::fs;
use std::path::{Path, PathBuf};

/// The memory that a process may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: u64,
    /// Whether a control group (of a container, for example) sets it, and not the machine.
    pub is_of_group: bool,
}

impl MemoryLimit {
    /// The limit of this process. `None` if the system does not report it.
    pub fn of_process() -> Option<Self> {
        Self::lowest(&|path| fs::read_to_string(path).ok())
    }

    /// The lowest limit in the files of the system. A group without a limit has `max` (version 2) or a number that is larger than any
    /// machine's memory (version 1).
    fn lowest(read: &dyn Fn(&Path) -> Option<String>) -> Option<Self> {
        let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
        let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
        let files = mounts.lines().filter_map(Mount::read).flat_map(|mount| mount.limit_files(&groups));
        let limits = files.filter_map(|file| read(&file)?.trim().parse().ok());
        let of_groups = limits.map(|bytes| Self { bytes, is_of_group: true });
        let of_machine = machine_memory(read).map(|bytes| Self { bytes, is_of_group: false });
        of_machine.into_iter().chain(of_groups).filter(|limit| limit.bytes > 0).min_by_key(|limit| limit.bytes)
    }
}

fn machine_memory(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let kib = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim().strip_suffix("kB")?;
    kib.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// A mounted hierarchy of control groups that can limit memory.
struct Mount<'a> {
    /// The group that is visible at the mount point.
    root: &'a str,
    point: &'a str,
    is_version_2: bool,
}

impl<'a> Mount<'a> {
    /// Reads a line of `/proc/self/mountinfo`: `36 35 98:0 /root /point options - type source options`.
    fn read(line: &'a str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (root, point) = (fields.next()?, fields.next()?);
        let mut fields = filesystem.split(' ');
        let is_version_2 = match fields.next()? {
            "cgroup2" => true,
            "cgroup" if fields.nth(1)?.split(',').any(|option| option == "memory") => false,
            _ => return None,
        };
        Some(Self { root, point, is_version_2 })
    }

    /// Files with the limits of the process's group and of all visible groups above it. `groups` has lines such as
    /// `4:memory:/path` (version 1) or `0::/path` (version 2).
    fn limit_files(&self, groups: &str) -> Vec<PathBuf> {
        let path = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_this = if self.is_version_2 {
                controllers.is_empty()
            } else {
                controllers.split(',').any(|controller| controller == "memory")
            };
            is_this.then_some(path)
        });
        // In a container the mount point can already be the process's group.
        let below = path.and_then(|path| Path::new(path).strip_prefix(self.root).ok()).unwrap_or(Path::new(""));
        let file = if self.is_version_2 { "memory.max" } else { "memory.limit_in_bytes" };
        below.ancestors().map(|group| Path::new(self.point).join(group).join(file)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:        1000 kB\nMemFree:  1 kB\n");
    const VERSION_1: &str = "33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                             36 32 0:33 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n";
    const VERSION_2: &str = "29 23 0:26 / /sys/fs/cgroup rw,relatime shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        let read =
            |path: &Path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned());
        let limit = MemoryLimit::lowest(&read)?;
        assert_eq!(limit.is_of_group, limit.bytes != 1_024_000);
        Some(limit.bytes)
    }

    #[test]
    fn the_lowest_limit_of_all_parent_cgroups_applies() {
        let version_2 = |process, pod| {
            limit(&[
                MACHINE,
                ("/proc/self/mountinfo", VERSION_2),
                ("/proc/self/cgroup", "0::/pod/container\n"),
                ("/sys/fs/cgroup/pod/container/memory.max", process),
                ("/sys/fs/cgroup/pod/memory.max", pod),
            ])
        };
        assert_eq!(version_2("4096\n", "8192\n"), Some(4096));
        assert_eq!(version_2("max\n", "8192\n"), Some(8192));
        assert_eq!(version_2("max\n", "max\n"), Some(1_024_000));
        assert_eq!(version_2("0\n", "99999999999\n"), Some(1_024_000));
    }

    #[test]
    fn version_1_and_both_versions_together_are_read() {
        let both = format!("{VERSION_1}42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n");
        let files = [
            MACHINE,
            ("/proc/self/mountinfo", &both),
            ("/proc/self/cgroup", "4:cpu,memory:/a\n0::/b\n"),
            ("/sys/fs/cgroup/memory/a/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "5000\n"),
        ];
        assert_eq!(limit(&files), Some(5000));
        assert_eq!(limit(&[&files[..], &[("/sys/fs/cgroup/unified/b/memory.max", "4000\n")]].concat()), Some(4000));
    }

    #[test]
    fn a_container_whose_mount_point_is_its_own_group_has_its_limit() {
        // Docker with version 1, and a container with its own namespace of control groups.
        let docker = "36 32 0:33 /docker/7 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let own = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n");
        for (mounts, group) in
            [(docker, "4:memory:/docker/7\n"), (docker, "4:memory:/other\n"), (VERSION_1, "4:memory:/\n")]
        {
            let files = [MACHINE, ("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", group), own];
            assert_eq!(limit(&files), Some(4096), "{group}");
        }
    }

    #[test]
    fn a_system_that_reports_nothing_has_no_limit() {
        assert_eq!(limit(&[]), None);
        assert_eq!(limit(&[MACHINE]), Some(1_024_000));
        assert_eq!(
            limit(&[("/proc/self/mountinfo", "nonsense\n - \n1 2 - cgroup2\n"), ("/proc/self/cgroup", ":")]),
            None
        );
    }
}
