//! Metrics of lanes, links, keyspaces and the disk. They are read on each scrape.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_api::role::Role;
use annulus_core::partition::keyspace::Status;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

use super::membership::MemberInfo;
use crate::runtime::{Clock, LaneGauges, Links, Shared};

/// Reads the gauges of lanes and links.
#[derive(Debug)]
pub(super) struct NodeCollector {
    pub(super) shared: Arc<Shared>,
    pub(super) links: Links,
    pub(super) info: MemberInfo,
}

type LaneMetric = (&'static str, &'static str, fn(&LaneGauges) -> u64);

const GAUGES: [LaneMetric; 16] = [
    ("lane_replicas", "Groups that this lane holds a replica of", |lane| lane.replicas.load(Ordering::Relaxed) as u64),
    ("lane_moves_in", "Replicas in this lane that are still catching up", |lane| {
        lane.moves_in.load(Ordering::Relaxed) as u64
    }),
    (
        "lane_move_rate_bytes_per_second",
        "Current rate limit for sending snapshots, adapted to the latency of client writes",
        |lane| lane.move_rate.load(Ordering::Relaxed),
    ),
    ("lane_leaders", "Groups that this lane leads", |lane| lane.leaders.load(Ordering::Relaxed) as u64),
    ("lane_settled", "Groups that have a leader and are not behind its term", |lane| {
        lane.settled.load(Ordering::Relaxed) as u64
    }),
    ("locks", "Held locks in groups that this lane leads", |lane| lane.locks.load(Ordering::Relaxed)),
    ("lock_waiters", "Requests that wait for locks in groups that this lane leads", |lane| {
        lane.lock_waiters.load(Ordering::Relaxed)
    }),
    ("txns_open", "Transactions that are open in partitions that this lane leads", |lane| {
        lane.open_txns.load(Ordering::Relaxed)
    }),
    ("txns_oldest_open_seconds", "Age of the oldest open transaction", |lane| {
        lane.oldest_txn_seconds.load(Ordering::Relaxed)
    }),
    ("moments", "Snapshots of the store that have not ended", |lane| lane.moments.load(Ordering::Relaxed)),
    ("moments_saved_bytes", "Size of the earlier values that this lane keeps for moments", |lane| {
        lane.moment_bytes.load(Ordering::Relaxed)
    }),
    ("lane_overlay_bytes", "Size of the changes that the lane has applied since its last checkpoint started", |lane| {
        lane.overlay_bytes.load(Ordering::Relaxed) as u64
    }),
    (
        "lane_log_bytes",
        "Memory of log entries that are not in the state yet, or that followers may still need",
        |lane| lane.log_bytes.load(Ordering::Relaxed) as u64,
    ),
    (
        "lane_stored_log_bytes",
        "Size of the log entries that the lane keeps on the disk for lagging followers",
        |lane| lane.stored_log_bytes.load(Ordering::Relaxed),
    ),
    ("lane_runs", "Sorted runs in the lane's database file", |lane| lane.runs.load(Ordering::Relaxed)),
    (
        "lane_run_records",
        "Records of sorted runs: changes, and a few for filters. The records that the changes replace still take disk space",
        |lane| lane.run_records.load(Ordering::Relaxed),
    ),
];

const COUNTERS: [LaneMetric; 7] = [
    ("lane_checkpoint_bytes", "Size of the pages that checkpoints have written to the database file", |lane| {
        lane.checkpoint_bytes.load(Ordering::Relaxed)
    }),
    ("lane_blocking_reads", "Reads of the disk for which a whole round has waited", |lane| {
        lane.blocking_reads.load(Ordering::Relaxed)
    }),
    ("lane_dropped_requests", "Requests that the lane has rejected or dropped without running them", |lane| {
        lane.dropped_requests.load(Ordering::Relaxed)
    }),
    ("lane_written_rounds", "Rounds that wrote to the write-ahead log", |lane| {
        lane.written_rounds.load(Ordering::Relaxed)
    }),
    ("lane_syncs", "Syncs of the write-ahead log", |lane| lane.syncs.load(Ordering::Relaxed)),
    (
        "lane_snapshots_overtaken",
        "Snapshots that were restarted because the log after them could not be kept",
        |lane| lane.snapshots_overtaken.load(Ordering::Relaxed),
    ),
    ("lane_checkpoints", "Checkpoints that have become durable", |lane| lane.checkpoints.load(Ordering::Relaxed)),
];

type KeyspaceMetric = (&'static str, &'static str, fn(&Status) -> u64);

const KEYSPACE_GAUGES: [KeyspaceMetric; 5] = [
    ("keyspace_bytes", "Size of the current keys and leases of a keyspace", |status| status.bytes),
    ("keyspace_quota_bytes", "Limit on the size of a keyspace", |status| status.settings.quota_bytes),
    ("keyspace_history_bytes", "Size of the earlier revisions of a keyspace", |status| status.history_bytes),
    ("keyspace_keys", "Number of keys of a keyspace", |status| status.keys),
    ("keyspace_revision", "Current revision of a keyspace", |status| status.revision),
];

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        for (name, help, read) in GAUGES {
            let kind = ConstGauge::new(0_i64).metric_type();
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (lane, gauges) in self.shared.gauges.iter().enumerate() {
                let value = ConstGauge::new(i64::try_from(read(gauges)).unwrap_or(i64::MAX));
                value.encode(family.encode_family(&[("lane", lane.to_string())])?)?;
            }
        }
        for (name, help, read) in COUNTERS {
            let kind = ConstCounter::new(0_u64).metric_type();
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (lane, gauges) in self.shared.gauges.iter().enumerate() {
                ConstCounter::new(read(gauges)).encode(family.encode_family(&[("lane", lane.to_string())])?)?;
            }
        }
        let kind = ConstGauge::new(0_i64).metric_type();
        let mut family = encoder.encode_descriptor("link_up", "Whether the link to a member is up", None, kind)?;
        for (member, up) in self.links.states() {
            let labels = [("member", member.to_string())];
            ConstGauge::new(i64::from(up)).encode(family.encode_family(&labels)?)?;
        }
        self.encode_keyspaces(&mut encoder)?;
        self.encode_role(&mut encoder)?;
        self.encode_member(&mut encoder)
    }
}

impl NodeCollector {
    /// Encodes the keyspaces that this member leads.
    fn encode_keyspaces(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let keyspaces = Vec::from_iter(self.shared.gauges.iter().flat_map(|lane| lane.keyspaces().clone()));
        for (name, help, read) in KEYSPACE_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, ConstGauge::new(0_i64).metric_type())?;
            for (_, status) in &keyspaces {
                let value = ConstGauge::new(i64::try_from(read(status)).unwrap_or(i64::MAX));
                value.encode(family.encode_family(&[("keyspace", status.name.as_str())])?)?;
            }
        }
        Ok(())
    }

    /// Encodes the role in this member's replicas, and the last point of a standby.
    fn encode_role(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Some(role) = self.shared.role() else { return Ok(()) };
        let kind = ConstGauge::new(0_i64).metric_type();
        let help = "1 for the role that the store has in this member's replicas, and 0 for the other roles";
        let mut family = encoder.encode_descriptor("role", help, None, kind)?;
        for name in Role::ALL {
            ConstGauge::new(i64::from(*name == role.name)).encode(family.encode_family(&[("role", name.name())])?)?;
        }
        let Some(point_ms) = role.point_ms else { return Ok(()) };
        for (name, help, ms) in [
            ("standby_point_timestamp", "Time of a standby's last point", point_ms),
            (
                "standby_lag",
                "Age of a standby's last point, including its delay",
                Clock::wall_ms().saturating_sub(point_ms),
            ),
        ] {
            let seconds = ConstGauge::new(Duration::from_millis(ms).as_secs_f64());
            seconds.encode(encoder.encode_descriptor(name, help, Some(&Unit::Seconds), kind)?)?;
        }
        Ok(())
    }

    /// Encodes the identity of the member and its disk space.
    fn encode_member(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let gauge = |value| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        let kind = gauge(0_u64).metric_type();
        let labels = self.info.labels(self.shared.map().as_deref(), self.shared.member);
        let mut family = encoder.encode_descriptor("member", "This member, always 1", None, kind)?;
        gauge(1).encode(family.encode_family(&labels)?)?;
        let Some(disk) = self.info.disk() else { return Ok(()) };
        let figures = [
            ("disk_free", "Available space on the disk of the volume", disk.free_bytes),
            ("disk_total", "Total size of the disk of the volume", disk.total_bytes),
            ("data", "Disk space used by the files of the volume", disk.data_bytes),
        ];
        for (name, help, bytes) in figures {
            let figure = gauge(bytes);
            figure.encode(encoder.encode_descriptor(name, help, Some(&Unit::Bytes), kind)?)?;
        }
        Ok(())
    }
}
