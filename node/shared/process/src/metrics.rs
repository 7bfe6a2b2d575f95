//! Metrics of the process, with the standard Prometheus names. Linux only.

use std::fs;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Collector that reads `/proc` on each scrape. Its registry must have no prefix.
#[derive(Debug)]
pub struct Process {
    /// Read once, because a correction of the wall clock would look like a restart.
    boot_time_seconds: Option<u64>,
}

impl Default for Process {
    fn default() -> Self {
        let system = fs::read_to_string("/proc/stat").unwrap_or_default();
        Self { boot_time_seconds: system.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok()) }
    }
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Some(stat) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(Stat::parse) else {
            return Ok(());
        };
        let started = self.boot_time_seconds.map(|boot| boot + stat.start_ticks / clock_ticks_per_second());
        let gauges = [
            ("process_max_fds", "Limit on open file descriptors", getrlimit(Resource::Nofile).current),
            ("process_open_fds", "Open file descriptors", open_files()),
            ("process_resident_memory_bytes", "Resident memory size in bytes", resident_bytes()),
            ("process_start_time_seconds", "Time at which the process started", started),
            ("process_threads", "Threads of the process", Some(stat.threads)),
            ("process_virtual_memory_bytes", "Virtual memory size in bytes", Some(stat.virtual_bytes)),
        ];
        for (name, help, value) in gauges {
            let Some(value) = value else { continue };
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        // Exact for far longer than any process lives.
        let seconds = ConstCounter::new(stat.cpu_ticks as f64 / clock_ticks_per_second() as f64);
        let help = "User and system CPU time in seconds";
        seconds.encode(encoder.encode_descriptor("process_cpu_seconds", help, None, seconds.metric_type())?)
    }
}

fn resident_bytes() -> Option<u64> {
    let pages: u64 = fs::read_to_string("/proc/self/statm").ok()?.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages.saturating_mul(page_size() as u64))
}

/// From Linux 6.2 on, the size of the folder is the number. A listing is slow with many connections.
fn open_files() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        files => Some(files),
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Stat {
    cpu_ticks: u64,
    threads: u64,
    /// Time from the boot to the start of the process.
    start_ticks: u64,
    virtual_bytes: u64,
}

impl Stat {
    /// The fields have the numbers of proc(5). Field 2 is a name in parentheses that can contain any character.
    fn parse(stat: &str) -> Option<Self> {
        let (_, after_name) = stat.rsplit_once(") ")?;
        let field = |number: usize| after_name.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
        let cpu_ticks = field(14)?.saturating_add(field(15)?);
        Some(Self { cpu_ticks, threads: field(20)?, start_ticks: field(22)?, virtual_bytes: field(23)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_parsed_after_any_process_name() {
        let stat = "7 (a) name) 1) S 1 7 7 0 -1 4194560 1000 0 0 0 12 30 0 0 20 0 3 0 100 200 300";
        assert_eq!(Stat::parse(stat), Some(Stat { cpu_ticks: 42, threads: 3, start_ticks: 100, virtual_bytes: 200 }));
        assert_eq!(Stat::parse("7 (annulus) S 1"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn usage_of_this_process_is_plausible() {
        assert!((100_000..100_000_000_000).contains(&resident_bytes().unwrap()));
        assert!((3..1000).contains(&open_files().unwrap()));
    }
}
