//! This member's part of `overview` and `health`.

use std::cmp::Reverse;

use annulus_api::check::MAX_LISTED;
use annulus_api::overview::{FullKeyspaces, MemberReport};
use annulus_health::is_nearly_full;

use super::usage::keyspace_usage;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::runtime::Clock;

pub(super) fn report<R: Router>(edge: &Edge<R>) -> MemberReport {
    let (status, resources) = (edge.router.status(), &edge.resources);
    let (requests, errors, latency_counts) = resources.activity.totals.read();
    let not_ready = resources.activity.journal.note_readiness(status.not_ready.is_empty());
    let security = resources.security.status();
    MemberReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ready: status.not_ready.is_empty(),
        not_ready: status.not_ready,
        uptime_seconds: status.uptime.as_secs(),
        disk_bytes_free: status.disk.map(|disk| disk.free_bytes),
        disk_bytes_total: status.disk.map(|disk| disk.total_bytes),
        data_bytes: status.disk.map(|disk| disk.data_bytes),
        certificate_expires_ms: security.expires_at.map(|seconds| seconds.saturating_mul(1000)),
        integrity: edge.router.integrity(),
        last_backup: resources.activity.last_backup.backup(),
        last_point: resources.activity.last_backup.point(),
        role: edge.router.role(),
        time_ms: Clock::wall_ms(),
        requests,
        errors,
        limited: resources.limiter.rejections.total(),
        latency_counts,
        not_ready_ms: not_ready.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        certificate_issued_ms: resources.security.certificate_issued_s().map(|seconds| seconds.saturating_mul(1000)),
        certificate_problem: security.problem,
        recent: resources.activity.journal.recent_requests(Clock::wall_ms()),
        recent_starts: Some(resources.activity.journal.recent_starts(Clock::wall_ms())),
        full_keyspaces: Some(full_keyspaces(edge)),
    }
}

fn full_keyspaces<R: Router>(edge: &Edge<R>) -> FullKeyspaces {
    let all = edge.router.led_keyspaces().into_iter().map(|(_, status)| keyspace_usage(&status));
    let mut fullest = Vec::from_iter(all.filter(|keyspace| is_nearly_full(keyspace.bytes, keyspace.max_bytes)));
    fullest.sort_by_key(|keyspace| Reverse(keyspace.bytes.saturating_mul(100).checked_div(keyspace.max_bytes)));
    let count = fullest.len();
    fullest.truncate(MAX_LISTED);
    FullKeyspaces { fullest, count }
}
