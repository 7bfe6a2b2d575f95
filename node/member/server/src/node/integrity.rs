//! The damage and the checks of this member, for its status and its metrics.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use annulus_api::check::{ClonedMember, Damage, Integrity, MAX_LISTED, Quarantine};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::lost_writes;
use super::polled::Polled;
use super::quarantine::{self, SetAside};
use crate::config::{Config, OnDamage};
use crate::runtime::{Clock, LaneGauges, LaneHealth, Shared};

/// Longest reason in a status, in characters. Other members read a status only up to a limit.
const MAX_REASON_CHARS: usize = 400;

/// Reads the summaries of the lanes, and the quarantined volumes.
#[derive(Debug, Clone)]
pub struct IntegrityReader {
    shared: Arc<Shared>,
    clock: Clock,
    set_aside: Polled<Option<SetAside>>,
    with_lost_writes: Polled<Option<(PathBuf, String)>>,
    on_damage: OnDamage,
    check_interval: Duration,
}

impl IntegrityReader {
    pub(super) fn new(config: &Config, shared: &Arc<Shared>, clock: Clock) -> Self {
        let (shared, data) = (Arc::clone(shared), config.data.clone());
        let set_aside = Polled::start(move || quarantine::latest(&data));
        let data = config.data.clone();
        let with_lost_writes = Polled::start(move || quarantine::with_lost_writes(&data));
        Self {
            shared,
            clock,
            set_aside,
            with_lost_writes,
            on_damage: config.on_damage,
            check_interval: config.check_interval.get(),
        }
    }

    /// Returns the part of the member's status.
    pub fn status(&self) -> Integrity {
        let mut integrity = self.read();
        integrity.damage.truncate(MAX_LISTED);
        integrity.disputed.truncate(MAX_LISTED);
        integrity
    }

    fn clones(&self) -> Vec<ClonedMember> {
        let Some(map) = self.shared.map() else { return Vec::new() };
        let processes = self.shared.processes();
        let clones = processes.clones(self.clock.now()).filter_map(|(member, address)| {
            Some(ClonedMember { name: map.member(member)?.name.clone(), peer_address: shortened(address) })
        });
        clones.take(MAX_LISTED).collect()
    }

    fn read(&self) -> Integrity {
        let lanes: Vec<LaneHealth> = self.shared.gauges.iter().map(LaneGauges::health).collect();
        let damage = lanes.iter().flat_map(|lane| &lane.damage).map(|(group, (damage, repaired))| Damage {
            partition: group.partition().map(|partition| partition.0),
            reason: shortened(&damage.reason),
            found_ms: damage.found_ms,
            repaired: *repaired,
        });
        let mut damage: Vec<Damage> = damage.collect();
        damage.sort_by_key(|damage| (damage.repaired, std::cmp::Reverse(damage.found_ms)));
        let disputed = lanes.iter().flat_map(|lane| &lane.disputed).filter_map(|group| Some(group.partition()?.0));
        let mut disputed: Vec<u32> = disputed.collect();
        disputed.sort_unstable();
        Integrity {
            checked_ms: lanes.iter().filter_map(|lane| lane.checked_ms).min().flatten(),
            damaged: damage.iter().map(|damage| u32::from(!damage.repaired)).sum(),
            damage,
            disputed,
            clones: self.clones(),
            lost_writes: lost_writes::status(&self.shared, self.with_lost_writes.get(), self.on_damage),
            quarantine: self.set_aside.get().map(|SetAside { folder, reason, found }| Quarantine {
                folder: folder.display().to_string(),
                reason: shortened(&reason),
                found_ms: found.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() * 1000),
                rejoins: self.on_damage == OnDamage::Repair,
            }),
        }
    }
}

fn shortened(reason: &str) -> String {
    reason.chars().take(MAX_REASON_CHARS).collect()
}

impl Collector for IntegrityReader {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Integrity { checked_ms, damaged, damage, disputed, quarantine, .. } = self.read();
        let is_unchecked = self.shared.gauges.iter().any(|lane| lane.health().checked_ms == Some(None));
        let gauges = [
            ("damaged_replicas", "Replicas that are damaged and not repaired yet", Some(u64::from(damaged))),
            ("last_check_timestamp_seconds", "Time of the last complete check", checked_ms.map(|ms| ms / 1000)),
            (
                "first_check_pending",
                "Whether a partition of this member has never had a complete check",
                Some(u64::from(is_unchecked)),
            ),
            (
                "partitions_disputed",
                "Partitions of this member whose replicas differ without a majority",
                Some(disputed.len() as u64),
            ),
            ("check_interval_seconds", "Time between two regular checks, or 0", Some(self.check_interval.as_secs())),
            (
                "volume_quarantine_timestamp_seconds",
                "Time at which this member last set its volume aside",
                quarantine.map(|quarantine| quarantine.found_ms / 1000),
            ),
        ];
        for (name, help, value) in gauges {
            if let Some(value) = value {
                ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
            }
        }
        let help = "Time at which the latest damage of a replica was found";
        let mut family =
            encoder.encode_descriptor("replica_damage_timestamp_seconds", help, None, MetricType::Gauge)?;
        for Damage { partition, found_ms, repaired, .. } in damage {
            let partition = partition.map_or_else(|| "map".to_owned(), |partition| partition.to_string());
            let labels = [("partition", partition), ("repaired", repaired.to_string())];
            ConstGauge::new(found_ms / 1000).encode(family.encode_family(&labels)?)?;
        }
        let help = "A partition whose replicas differ without a majority, always 1";
        let mut family = encoder.encode_descriptor("disputed_partition", help, None, MetricType::Gauge)?;
        for partition in disputed {
            ConstGauge::new(1_u64).encode(family.encode_family(&[("partition", partition.to_string())])?)?;
        }
        let checked: u64 = self.shared.gauges.iter().map(|lane| lane.checked_bytes.load(Ordering::Relaxed)).sum();
        let help = "Size of the records that checks have read";
        ConstCounter::new(checked).encode(encoder.encode_descriptor(
            "checked_bytes",
            help,
            None,
            MetricType::Counter,
        )?)
    }
}
