//! Describes the faults of members and links for the status, the log and the metrics.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::Id;
use annulus_api::fault::{Fault, FaultCause};
use annulus_core::health::{self, Cause};
use annulus_core::map::Member;
use annulus_core::time::Instant;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::runtime::{Clock, Shared};

/// Maximum number of listed faults. A cut between two zones has many links, and other members read a status only up to a limit.
const MAX_LISTED: usize = 32;

/// Returns the faults of this member, of the others, and of links, in that order.
pub(super) fn list(shared: &Shared, now: Instant) -> Vec<Fault> {
    let Some(map) = shared.map() else { return Vec::new() };
    let monitor = shared.health.monitor();
    let members = monitor.faults(now).filter_map(|(id, fault)| Some(of_member(map.member(id)?, fault)));
    let links = monitor.links_down(now).into_iter();
    let links = links.filter_map(|(one, other)| Some(of_link([map.member(one)?, map.member(other)?])));
    members.chain(links).take(MAX_LISTED).collect()
}

fn of_member(member: &Member, fault: health::Fault) -> Fault {
    let cause = match fault.cause {
        Cause::HungDisk => FaultCause::HungDisk,
        Cause::SlowDisk => FaultCause::SlowDisk,
        Cause::SlowReads => FaultCause::SlowReads,
        Cause::SlowRounds => FaultCause::SlowRounds,
        Cause::StarvedCpu => FaultCause::StarvedCpu,
        Cause::Pauses => FaultCause::Pauses,
    };
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Fault {
        member: Id(member.id),
        name: member.name.clone(),
        cause: cause.name().to_owned(),
        other_member: None,
        took_ms: Some(millis(fault.took)),
        probation_ms: fault.probation.map(millis),
        message: describe(&member.name, fault),
    }
}

fn of_link(mut ends: [&Member; 2]) -> Fault {
    ends.sort_by_key(|member| &member.name);
    let [one, other] = ends;
    Fault {
        member: Id(one.id),
        name: one.name.clone(),
        cause: FaultCause::LinkDown.name().to_owned(),
        other_member: Some(Id(other.id)),
        took_ms: None,
        probation_ms: None,
        message: format!(
            "the link between {} and {} is down; a third member relays their messages",
            one.name, other.name
        ),
    }
}

/// Returns a sentence about the fault of the member with this name.
pub(super) fn describe(name: &str, fault: health::Fault) -> String {
    let (problem, measurement) = match fault.cause {
        Cause::HungDisk => ("a hung disk", "a sync or read has not returned for"),
        Cause::SlowDisk => ("a slow disk", "a sync takes"),
        Cause::SlowReads => ("a slow disk", "a read takes"),
        Cause::SlowRounds => ("blocked threads", "a request waits for"),
        Cause::StarvedCpu => ("too little CPU time", "its threads wait for"),
        Cause::Pauses => ("repeated pauses", "the last one took"),
    };
    match fault.probation {
        None => format!("{name} has {problem}: {measurement} {}", time_text(fault.took)),
        Some(left) => format!("{name} had {problem}; it gets its leaderships back in {} s", left.as_secs() + 1),
    }
}

fn time_text(time: Duration) -> String {
    if time.as_secs() < 2 { format!("{} ms", time.as_millis()) } else { format!("{} s", time.as_secs()) }
}

/// Registers the metrics of faults, of the disk and of elections.
pub(super) fn register(registry: &mut Registry, shared: &Arc<Shared>, clock: Clock) {
    let health = &shared.health;
    let (syncs, reads) = (health.syncs.histogram.clone(), health.reads.histogram.clone());
    registry.register_with_unit("wal_sync", "Time to write and sync the write-ahead log", Unit::Seconds, syncs);
    registry.register_with_unit(
        "disk_read",
        "Time of the reads that miss the caches, and of probes",
        Unit::Seconds,
        reads,
    );
    registry.register("elections", "Elections that this member has won, including transfers", health.elections.clone());
    registry.register_collector(Box::new(FaultCollector { shared: Arc::clone(shared), clock }));
}

#[derive(Debug)]
struct FaultCollector {
    shared: Arc<Shared>,
    clock: Clock,
}

impl Collector for FaultCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let help = "A current fault of any member or link that this member knows, always 1";
        let (mut family, map) = (encoder.encode_descriptor("fault", help, None, MetricType::Gauge)?, self.shared.map());
        for fault in list(&self.shared, self.clock.now()).iter().filter(|fault| fault.probation_ms.is_none()) {
            let other = fault.other_member.and_then(|other| map.as_ref()?.member(other.0));
            let labels =
                [("name", &*fault.name), ("cause", &fault.cause), ("other", other.map_or("", |other| &other.name))];
            // The encoder does not escape values.
            let labels = labels.map(|(label, value)| (label, value.replace('\\', r"\\").replace('"', "\\\"")));
            ConstGauge::new(1_u64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
