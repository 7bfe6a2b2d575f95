//! Facts from Linux: the machine, and the CPU time and memory of processes.

use std::fs;
use std::time::Duration;

use rustix::param::{clock_ticks_per_second, page_size};

use crate::error::Error;

/// The type that statfs(2) reports for a file system in memory.
const TMPFS_MAGIC: i128 = 0x0102_1994;

/// Returns the number of cores, the processor, and a warning if the temporary folder is not on a disk.
pub fn describe_machine() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let processors = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    let model = model.map_or(std::env::consts::ARCH, |(_, name)| name.trim());
    let is_in_memory =
        rustix::fs::statfs(std::env::temp_dir()).is_ok_and(|disk| i128::from(disk.f_type) == TMPFS_MAGIC);
    let warning = if is_in_memory { ", with the data in memory (set TMPDIR to a folder on a disk)" } else { "" };
    format!("{cores} {} ({model}){warning}", if cores == 1 { "core" } else { "cores" })
}

/// Resources that the members of a store use.
pub(crate) struct Usage {
    /// User and system time of all members since their start.
    pub(crate) cpu_time: Duration,
    pub(crate) largest_resident_bytes: u64,
}

impl Usage {
    pub(crate) fn read(pids: &[u32]) -> Result<Self, Error> {
        let (mut all_ticks, mut most_pages) = (0, 0);
        for &pid in pids {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            let (ticks, pages) = parse_stat(&stat).ok_or(Error::ReadUsage { pid })?;
            all_ticks += ticks;
            most_pages = most_pages.max(pages);
        }
        Ok(Self {
            cpu_time: Duration::from_millis(all_ticks * 1000 / clock_ticks_per_second()),
            largest_resident_bytes: most_pages * page_size() as u64,
        })
    }
}

/// Returns the CPU time in ticks and the resident pages of a running process. proc_pid_stat(5) numbers the fields.
fn parse_stat(stat: &str) -> Option<(u64, u64)> {
    // Field 2 is the name, which can contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let has_exited = fields[0] == "Z";
    (!has_exited).then_some((field(14)? + field(15)?, field(24)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_process_has_a_usage() {
        let stat = |state| format!("7 (a) b) {state} 1 7 7 0 -1 0 10 0 0 0 300 45 1 2 20 0 9 0 88 4096000 512 0");
        assert_eq!(parse_stat(&stat("S")), Some((345, 512)));
        assert_eq!(parse_stat(&stat("Z")), None);
        assert_eq!(parse_stat(""), None);
    }
}
