//! Fills the member's [journal](crate::activity::journal) once per second.

use std::time::Duration;

use annulus_api::fault::Fault;
use annulus_core::id::PartitionId;
use annulus_core::map::Map;
use tokio::time::{Instant, sleep};

use crate::activity::journal::load::{Busiest, Counts, SAMPLE_MS, Sample};
use crate::activity::journal::observer::{Observation, Observer};
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};
use crate::runtime::Clock;

const INTERVAL_MS: u64 = 1000;

/// Runs until it is dropped.
pub(crate) async fn run<R: Router>(edge: &Edge<R>) {
    let activity = &edge.resources.activity;
    let (journal, mut start_ms) = (&activity.journal, Clock::wall_ms());
    let (mut observer, started) = Observer::start(activity.member.clone(), start_ms, journal.last_sample_ms());
    journal.add_event(started);
    let (mut before, mut started) = (Counts::default(), Instant::now());
    loop {
        sleep(Duration::from_millis(INTERVAL_MS - Clock::wall_ms() % INTERVAL_MS)).await;
        let (status, now_ms) = (edge.router.status(), Clock::wall_ms());
        journal.note_readiness(status.not_ready.is_empty());
        for (id, keyspace) in edge.router.led_keyspaces() {
            journal.note_revision(keyspace.name.as_str(), id, keyspace.revision, now_ms);
        }
        if let Some(map) = edge.router.map() {
            observer.observe(observe(edge, &map, now_ms)).into_iter().for_each(|event| journal.add_event(event));
        }
        if now_ms / SAMPLE_MS == start_ms / SAMPLE_MS {
            continue;
        }
        let ((requests, errors, latencies), limited) =
            (activity.totals.read(), edge.resources.limiter.rejections.total());
        let totals = Counts { requests, errors, limited, latencies };
        let (counts, took_ms) =
            (totals.since(&before), u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX));
        let disk = status.disk.filter(|disk| disk.total_bytes > 0);
        let disk_used = disk.map(|disk| 1.0 - disk.free_bytes as f64 / disk.total_bytes as f64);
        let busiest = busiest(edge).filter(|_| counts.requests > 0);
        journal.add_sample(Sample { start_ms, took_ms, counts, disk_used, busiest });
        (before, start_ms, started) = (totals, now_ms, Instant::now());
    }
}

fn busiest<R>(edge: &Edge<R>) -> Option<Busiest> {
    let row = edge.resources.activity.top.report(Instant::now().into_std(), 1).subjects.pop()?;
    let (requests, bytes, load) = (row.requests_per_second, row.bytes_per_second, row.load());
    Some(Busiest { client: row.client?, requests, bytes, load })
}

fn observe<R: Router>(edge: &Edge<R>, map: &Map, now_ms: u64) -> Observation {
    let (router, own) = (&edge.router, edge.member());
    let leaders = (0..map.partitions()).map(|partition| router.leadership(map, PartitionId(partition).group()));
    let others = map.members.iter().filter(|member| member.id != own);
    let with_members = |fault: Fault| {
        let other = fault.other_member.and_then(|other| map.member(other.0));
        let members = [&fault.name].into_iter().chain(other.map(|other| &other.name)).cloned().collect();
        (fault, members)
    };
    Observation {
        now_ms,
        elections: router.elections(),
        leads: leaders.filter(|leader| *leader == Leadership::Led(own)).count(),
        links: others.map(|member| (member.name.clone(), router.is_linked(member.id))).collect(),
        faults: router.faults().into_iter().map(with_members).collect(),
        integrity: router.integrity().unwrap_or_default(),
    }
}
