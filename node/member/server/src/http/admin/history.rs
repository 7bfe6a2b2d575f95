//! `GET /admin/v1/history`: recent changes of the map with their reasons, or the ring at a past epoch.

use annulus_api::plan::{ChangeReason, History, HistoryEvent};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::history::Event;
use annulus_core::map::{Map, Reason};
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use jiff::Timestamp;

use super::map_group;
use crate::http::info::ring;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};

/// Returns the recent changes, or the ring of one epoch.
pub(crate) async fn handle<R: Router>(edge: &Edge<R>, query: Option<&str>) -> Result<Response, Problem> {
    let [epoch] = query::parameters(query, ["epoch"])?;
    let epoch = epoch.map(query::epoch).transpose()?;
    match (epoch, map_group::submit(edge, Operation::ReadHistory { epoch }).await?) {
        (None, Reply::History(events)) => {
            let history = History { events: events.into_iter().map(event_json).collect() };
            Ok(content("application/json", edge.resources.memory.hold(to_json(&history))?))
        }
        (Some(epoch), Reply::PastMap(Some(map))) => {
            let map = Map::decode(map).map_err(|error| {
                Problem::new(Kind::Internal, format!("the map of epoch {epoch} can't be read: {error}"))
            })?;
            ring::respond_with(edge, &map, |partition| Leadership::Led(map.assignments[partition.0 as usize].leader))
        }
        (Some(epoch), Reply::PastMap(None)) => {
            let detail = format!(
                "the map of epoch {epoch} is not stored: the epoch is in the future, within a series of moves, \
                 or too old; `GET /admin/v1/history` lists the stored epochs"
            );
            Err(Problem::new(Kind::UnknownEpoch, detail).with("epoch", epoch))
        }
        (_, reply) => Err(map_group::failure_problem(&reply)),
    }
}

/// Returns the name of a reason, and a message for users.
pub(crate) fn describe(reason: Reason) -> (ChangeReason, String) {
    match reason {
        Reason::Bootstrap => (ChangeReason::Bootstrap, "the store was created".to_owned()),
        Reason::Members(message) => (ChangeReason::Members, message),
        Reason::Drain(member) => (ChangeReason::Drain, format!("draining of {member} was requested")),
        Reason::Undrain(member) => (ChangeReason::Undrain, format!("draining of {member} was cancelled")),
        Reason::Remove(member) => (ChangeReason::Remove, format!("{member} was removed")),
        Reason::Balance(message) => (ChangeReason::Balance, message),
        Reason::Level(level) => (
            ChangeReason::FormatLevel,
            format!("the format level is {level}; members can no longer run releases that do not support it"),
        ),
        Reason::Moves { started, finished, cancelled, message } => {
            let counts = format!("moves: {started} started, {finished} finished, {cancelled} cancelled");
            (ChangeReason::Moves, if message.is_empty() { counts } else { format!("{counts}; {message}") })
        }
    }
}

fn event_json(event: Event) -> HistoryEvent<'static> {
    let (reason, message) = describe(event.reason);
    let Event { epoch, first_epoch, fence, .. } = event;
    HistoryEvent { epoch, first_epoch, at: rfc3339(event.at_ms), fence, reason: reason.into(), message }
}

/// Formats a time in whole seconds of UTC. Returns `None` if it is unknown or out of range.
fn rfc3339(at_ms: u64) -> Option<String> {
    let at = Timestamp::from_millisecond(at_ms.try_into().ok()?).ok()?;
    (at_ms > 0).then(|| format!("{at:.0}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_times_are_formatted_as_rfc_3339() {
        for (at_ms, expected) in [
            (0, None),
            (1, Some("1970-01-01T00:00:00Z")),
            (951_782_400_000, Some("2000-02-29T00:00:00Z")),
            (1_795_575_600_999, Some("2026-11-25T03:00:00Z")),
            (4_107_542_400_000, Some("2100-03-01T00:00:00Z")),
            (253_402_128_000_999, Some("9999-12-30T00:00:00Z")),
            (253_402_300_800_000, None),
            (u64::MAX, None),
        ] {
            assert_eq!(rfc3339(at_ms).as_deref(), expected, "{at_ms}");
        }
    }
}
