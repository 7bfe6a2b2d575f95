//! Metrics of limits, slow requests and backups.

use std::fmt;
use std::sync::Weak;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::activity::last_backup::LastBackupFile;
use crate::http::state::resources::Resources;
use crate::limiting::rejections::Limit;

/// Reads the state of a member at each scrape.
#[derive(Debug)]
pub(crate) struct InsightMetrics(pub(crate) Weak<Resources>);

impl Collector for InsightMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(resources) = self.0.upgrade() else { return Ok(()) };
        let help = "Requests that took longer than slow_request_threshold";
        resources.activity.slow.count.encode(encoder.encode_descriptor(
            "slow_requests",
            help,
            None,
            MetricType::Counter,
        )?)?;
        let help = "Requests that a quota or a limit on requests has rejected";
        let mut family = encoder.encode_descriptor("limit_rejections", help, None, MetricType::Counter)?;
        for limit in Limit::ALL {
            resources.limiter.rejections.of(limit).encode(family.encode_family(&[("limit", limit.name())])?)?;
        }
        encode_backups(&resources.activity.last_backup, &mut encoder)?;
        let (mut limits, mut uses) = (Vec::new(), Vec::new());
        for quota in resources.security.in_effect().limits.quotas() {
            let (keys, bytes) =
                resources.limiter.ledger().used(&quota.keys).map(|used| (used.keys, used.bytes)).unzip();
            for (resource, max, used) in [(Limit::Bytes, quota.max_bytes, bytes), (Limit::Keys, quota.max_keys, keys)] {
                let labels = [("prefix", quota.keys.clone()), ("resource", resource.name().to_owned())];
                limits.extend(max.map(|max| (labels.clone(), max)));
                uses.extend(used.map(|used| (labels, used)));
            }
        }
        for (name, help, series) in [
            ("quota_limit", "Quota of a prefix in bytes or keys; all members report the same", limits),
            ("quota_used", "Bytes or keys under a prefix that has a quota; all members report the same", uses),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, value) in series {
                ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// Encodes 0 for a time that this member does not know. A query can then distinguish that from a failed scrape.
fn encode_backups(known: &LastBackupFile, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let (backup_ms, point_ms) = (known.backup().map(|it| it.finished_ms), known.point().map(|it| it.time_ms));
    for (name, help, ms) in [
        ("last_backup_timestamp_seconds", "Time at which the newest known backup was complete, or 0", backup_ms),
        ("last_point_timestamp_seconds", "Time of the newest known point of a continuous archive, or 0", point_ms),
    ] {
        let seconds = ConstGauge::new(ms.unwrap_or_default() / 1000);
        seconds.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
    }
    Ok(())
}
