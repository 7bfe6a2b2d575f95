//! The moments in which listings with several pages read. A listing with one page needs none.
//!
//! ```text
//!  first page has more ─▶ wait for the next moment ─▶ read each page in it ─▶ all its listings are finished ─▶ it ends
//! ```
//!
//! Each moment pauses the writes briefly, and makes them save old values. So all listings that wait at a member share one, and the store has at
//! most [`MAX_MOMENTS`]. A client need not read its last page, so a new moment can replace one that is idle.
//!
//! The remaining time of a moment shows how long it has been idle. So the members need no other shared state.

use std::rc::Rc;
use std::time::Duration;

use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::moment::{Command, Read, Request, Response};
use annulus_http::{Kind, Problem};
use futures_util::future::join_all;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout_at};

use super::new_moment;
use crate::http::admin::all_partitions::to_all;
use crate::http::protocol::deadline::time_left;
use crate::http::state::edge::Edge;
use crate::http::state::snapshots::{Lifetime, Snapshot};
use crate::router::Router;

const MAX_MOMENTS: u32 = 16;
/// Lifetime of a moment after a page.
const KEEP_MS: u64 = 300_000;
/// If the store has no free moment, one can be replaced after this time without a page. It is shorter if only first pages were read.
const IDLE_MS: u64 = 30_000;
const FIRST_IDLE_MS: u64 = 3_000;
/// Lifetime after the last page, in which a client can repeat that page.
const FINISHED_KEEP_MS: u64 = 10_000;
/// Time in which the last page is sent, before its moment becomes replaceable. If the member fails earlier, the client can repeat the page at another.
const FINISH_DELAY: Duration = Duration::from_millis(100);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a member looks for a free moment.
const POLL: Duration = Duration::from_millis(50);
/// A member waits this many times as long as it has paused the writes, before it pauses them again.
const REST_PER_PAUSE: u32 = 4;

/// Returns a snapshot that has all writes that were acknowledged before this call.
pub(super) async fn begin<R: Router>(edge: &Edge<R>, deadline: Instant) -> Result<Snapshot, Problem> {
    let snapshots = &edge.resources.snapshots;
    let ticket = snapshots.take_ticket();
    let mut rests_until = timeout_at(deadline, snapshots.creating.lock()).await.map_err(|_| busy())?;
    loop {
        if let Some(snapshot) = snapshots.of_ticket(ticket) {
            return Ok(snapshot);
        }
        if let Some(time) = rests_until.take() {
            sleep(time.min(deadline).saturating_duration_since(Instant::now())).await;
        }
        let mut end = 0;
        let new_id = || {
            end = snapshots.tickets();
            MomentId::of_listings(rand::random())
        };
        match new_moment::create(edge, new_id, KEEP_MS - IDLE_MS + FIRST_IDLE_MS, MAX_MOMENTS, deadline).await {
            Ok(new) => {
                snapshots.add(new.created.parts[0].id, end);
                *rests_until = Some(Instant::now() + new.created.pause * REST_PER_PAUSE);
            }
            Err(problem) if problem.kind() != Kind::TooManyMoments => return Err(problem),
            Err(_) if Instant::now() + POLL >= deadline => return Err(busy()),
            Err(_) => end_idle_moment(edge, deadline).await?,
        }
    }
}

/// Ends the moment with the least remaining time if it is idle. Otherwise it waits briefly.
async fn end_idle_moment<R: Router>(edge: &Edge<R>, deadline: Instant) -> Result<(), Problem> {
    let list = Operation::Moment(Request::Read(Read::List));
    if let Reply::Moment(Response::Moments { clock_ms, moments }) =
        edge.router.submit(PartitionId(0).group(), list, time_left(deadline)).await
        && let Some(first) =
            moments.iter().filter(|it| it.id.is_of_listings() && it.is_settled).min_by_key(|it| it.deadline_ms)
        && first.deadline_ms <= clock_ms + KEEP_MS - IDLE_MS
    {
        to_all(edge, deadline, |_| Operation::Moment(Request::Change(Command::End { id: first.id }))).await?;
    } else {
        sleep(POLL).await;
    }
    Ok(())
}

/// Extends or shortens the lifetime of a moment after one of its pages. If that fails, the moment expires.
pub(super) fn note_page<R: Router>(edge: &Edge<R>, snapshot: Snapshot, is_first: bool, is_last: bool) {
    let (delay, keep_ms) = match edge.resources.snapshots.note_page(snapshot, is_first, is_last, Instant::now()) {
        Lifetime::Unchanged => return,
        Lifetime::Extend => (Duration::ZERO, KEEP_MS),
        Lifetime::Finish => (FINISH_DELAY, FINISHED_KEEP_MS),
    };
    let (router, partitions) = (Rc::clone(&edge.router), edge.map().map_or(0, |map| map.partitions()));
    spawn_local(async move {
        sleep(delay).await;
        let keep = || Operation::Moment(Request::Change(Command::Keep { id: snapshot.moment, keep_ms }));
        join_all((0..partitions).map(|number| router.submit(PartitionId(number).group(), keep(), CHANGE_TIMEOUT)))
            .await;
    });
}

/// Returns the problem for a page whose moment has ended.
pub(super) fn ended() -> Problem {
    let detail = "the snapshot of this listing has ended, because its pages were read too slowly, or too much has changed; start \
                  again, or list without a snapshot (`--no-snapshot`, or no `Prefer: snapshot`)";
    Problem::new(Kind::MomentEnded, detail)
}

fn busy() -> Problem {
    let detail = format!(
        "{MAX_MOMENTS} snapshots of other listings are in use; retry, or list without a snapshot (`--no-snapshot`, or no \
         `Prefer: snapshot`)"
    );
    Problem::temporary(Kind::Overloaded, detail)
}
