//! Control groups of version 1 or 2 that limit the memory and the disk of a process, as a container does.
//!
//! This module changes only the groups that it has created.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{major, minor};

use crate::note::print_note;

const MOUNT: &str = "/sys/fs/cgroup";
/// Joins the groups before `--`, and then runs the command after it. A member reads its limit when it starts.
const JOIN: &str = r#"while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs" || exit 1; shift; done; shift; exec "$@""#;

/// A control group with a memory limit and without swap. Drop it after its processes have ended.
#[derive(Debug)]
pub struct Cgroup {
    memory: Folder,
    /// Version 1 has another hierarchy for disks.
    disk: Option<Folder>,
    is_version_2: bool,
}

/// The folder of a group, which is removed on drop.
#[derive(Debug)]
struct Folder(PathBuf);

impl Cgroup {
    /// Creates a group in which the kernel kills a process that needs more than `bytes`.
    ///
    /// # Errors
    /// If this system or user can't create such a group, or can't start a process in it.
    pub fn with_memory(bytes: u64) -> io::Result<Self> {
        let group = if let Some(own) = own_group("memory") {
            let disk = own_group("blkio").and_then(|own| Folder::create(&own).ok());
            Self { memory: Folder::create(&own)?, disk, is_version_2: false }
        } else {
            // In version 2, a group with processes can't limit groups below it. So the parent is usually higher up.
            let own = own_group("").ok_or_else(|| io::Error::other("this process has no control group"))?;
            let limits_memory = |group: &&Path| {
                fs::read_to_string(group.join("cgroup.subtree_control")).is_ok_and(|text| text.contains("memory"))
            };
            let parent = own.ancestors().find(limits_memory);
            let parent = parent.ok_or_else(|| io::Error::other("no control group has the memory controller"))?;
            Self { memory: Folder::create(parent)?, disk: None, is_version_2: true }
        };
        let (limit, swap) = if group.is_version_2 {
            ("memory.max", "memory.swap.max")
        } else {
            ("memory.limit_in_bytes", "memory.swappiness")
        };
        fs::write(group.memory.0.join(limit), bytes.to_string())?;
        // A kernel without swap has no such file.
        if group.memory.0.join(swap).exists() {
            fs::write(group.memory.0.join(swap), "0")?;
        }
        let joined = group.command(&Command::new("true")).output()?;
        if !joined.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&joined.stderr).trim().to_owned()));
        }
        Ok(group)
    }

    /// Returns a command that runs the program of `command` in this group, with the same process id.
    pub(crate) fn command(&self, command: &Command) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", JOIN, "sh"]).arg(&self.memory.0).args(self.disk.iter().map(|disk| &disk.0));
        shell.arg("--").arg(command.get_program());
        shell
    }

    /// Limits the writes to the disk that has `path`. `None` ends the limit.
    ///
    /// # Errors
    /// If the group can't limit disks, or `path` is not on a whole block device.
    pub fn limit_writes(&self, path: &Path, bytes_per_second: Option<u64>) -> io::Result<()> {
        let device = fs::metadata(path)?.dev();
        let device = format!("{}:{}", major(device), minor(device));
        if self.is_version_2 {
            let rate = bytes_per_second.map_or_else(|| "max".to_owned(), |rate| rate.to_string());
            return fs::write(self.memory.0.join("io.max"), format!("{device} wbps={rate}"));
        }
        let disk = self.disk.as_ref().ok_or_else(|| io::Error::other("there is no blkio controller"))?;
        fs::write(disk.0.join("blkio.throttle.write_bps_device"), format!("{device} {}", bytes_per_second.unwrap_or(0)))
    }

    /// Returns the number of processes that the kernel has killed at the memory limit.
    pub fn kills(&self) -> u64 {
        let file = if self.is_version_2 { "memory.events" } else { "memory.oom_control" };
        let text = fs::read_to_string(self.memory.0.join(file)).expect("read the events of a control group");
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
        count.expect("the kernel counts kills")
    }
}

/// Returns the folder of this process's group for a controller of version 1, or with an empty name for version 2.
fn own_group(controller: &str) -> Option<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (controllers == controller).then_some(path.trim_start_matches('/'))
    })?;
    let mount = Path::new(MOUNT).join(controller);
    // In a container, the mount point can already be the process's group.
    Some(if mount.join(path).is_dir() { mount.join(path) } else { mount })
}

impl Folder {
    fn create(parent: &Path) -> io::Result<Self> {
        let path = parent.join(format!("annulus-test-{:08x}", rand::random::<u32>()));
        fs::create_dir(&path).map(|()| Self(path))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            print_note(format!("the control group {} can't be removed: {error}", self.0.display()));
        }
    }
}
