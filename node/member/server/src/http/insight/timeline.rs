//! `GET /v1/timeline`: the journals of all members, and the changes of the map.

use std::collections::HashMap;
use std::time::Duration;

use annulus_api::plan::ChangeReason;
use annulus_api::timeline::{Event, EventKind, MAX_SINCE, Timeline};
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::{Map, Member};
use annulus_http::response::content;
use annulus_http::{Problem, Response};
use tokio::time::Instant;

use super::gather::{QUICK, ask_each};
use super::question::Question;
use super::view::View;
use crate::activity::journal::load::{self, SAMPLE_MS};
use crate::activity::journal::{Excerpt, Span};
use crate::http::admin::history::describe;
use crate::http::protocol::json::to_json;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};
use crate::runtime::Clock;

const DEFAULT_SINCE: Duration = Duration::from_hours(1);
const MAX_PERIODS: u64 = 360;
/// Members that record the same event within this time have seen it together.
const SAME_EVENT_MS: u64 = 5000;
/// Maximum number of members that a message names as witnesses.
const MAX_WITNESSES: usize = 3;

pub(super) async fn handle<R: Router>(
    edge: &Edge<R>,
    view: &View<'_>,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let [since, step, member, limit] = query::parameters(query, ["since", "step", "member", "limit"])?;
    let millis = |name, value: Option<&str>, default| {
        let time = value.map_or(Ok(default), |value| query::duration(name, value, MAX_SINCE));
        time.map(|time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    };
    let since_ms = millis("since", since, DEFAULT_SINCE)?;
    let step_ms = millis("step", step, Duration::ZERO)?.max(since_ms.div_ceil(MAX_PERIODS)).next_multiple_of(SAMPLE_MS);
    let (limit, map, now_ms) = (query::limit(limit)?, edge.map()?, Clock::wall_ms());
    let member = member.map(|name| find(&map, name)).transpose()?;
    let _turn = edge.resources.insight.timelines.take(Instant::now() + 2 * QUICK).await?;
    let start_ms = now_ms.saturating_sub(since_ms);
    let from_ms = start_ms - start_ms % step_ms;
    let question = |asked: &Member| {
        Question::Timeline(Span { from_ms, step_ms, with_load: member.is_none_or(|name| name == asked.name) })
    };
    let (mut slices, mut recorded) = (Vec::new(), Vec::new());
    let is_selected = |event: &Event| {
        event.time_ms >= start_ms && member.is_none_or(|name| event.members.iter().any(|it| it == name))
    };
    let add = |witness: &Member, excerpt: Result<Excerpt, _>| {
        let Ok(excerpt) = excerpt else { return };
        slices.extend(excerpt.slices);
        recorded.extend(excerpt.events.into_iter().filter(is_selected).map(|event| (event, witness.name.clone())));
    };
    let (coverage, changes) = tokio::join!(ask_each(edge, &map, question, QUICK, add), changes_of_map(edge, &map));
    let mut events = merge(recorded);
    events.extend(changes.iter().flatten().filter(|event| is_selected(event)).cloned());
    events.sort_by_key(|event| event.time_ms);
    events.reverse();
    let omitted_events = events.len().saturating_sub(limit) as u64;
    events.truncate(limit);
    let mut periods = load::periods(slices);
    periods.iter_mut().for_each(|period| drop(period.busiest.take_if(|_| !view.sees_all)));
    let timeline = Timeline { coverage, step_ms, periods, events, omitted_events, lacks_moves: changes.is_none() };
    Ok(content("application/json", edge.resources.memory.hold(to_json(&timeline))?))
}

fn find<'a>(map: &'a Map, name: &str) -> Result<&'a str, Problem> {
    let name = query::bytes("member", name)?;
    let found = map.members.iter().find(|member| member.name.as_bytes() == name);
    found.map(|member| &*member.name).ok_or_else(|| query::invalid("member", "the store has no member with this name"))
}

/// Keeps one of the events that several members have recorded. A lost link names its witnesses, because either end can be the cause.
fn merge(mut recorded: Vec<(Event, String)>) -> Vec<Event> {
    recorded.sort_by_key(|(event, _)| event.time_ms);
    let (mut merged, mut latest) = (Vec::<(Event, Vec<String>)>::new(), HashMap::<_, usize>::new());
    for (event, witness) in recorded {
        // The figures in a message about a member differ between its witnesses.
        let is_figure = |character: char| character.is_ascii_digit() && !event.members.is_empty();
        let key = (event.members.clone(), event.message.replace(is_figure, ""));
        match latest.get(&key).map(|at| &mut merged[*at]) {
            Some((first, witnesses))
                if event.time_ms - first.time_ms <= SAME_EVENT_MS && !witnesses.contains(&witness) =>
            {
                witnesses.push(witness);
            }
            _ => {
                latest.insert(key, merged.len());
                merged.push((event, vec![witness]));
            }
        }
    }
    let name_witnesses = |(event, mut witnesses): (Event, Vec<String>)| {
        witnesses.sort_unstable();
        let message = match EventKind::parse(&event.kind) {
            Some(EventKind::MemberDown) if witnesses.len() > MAX_WITNESSES => {
                format!("{} to {} members", event.message, witnesses.len())
            }
            Some(EventKind::MemberDown) => format!("{} to {}", event.message, witnesses.join(", ")),
            _ => return event,
        };
        Event { message, ..event }
    };
    merged.into_iter().map(name_witnesses).collect()
}

async fn changes_of_map<R: Router>(edge: &Edge<R>, map: &Map) -> Option<Vec<Event>> {
    if edge.router.leadership(map, GroupId::MAP) == Leadership::Leaderless {
        return None;
    }
    let Reply::History(changes) = edge.router.submit(GroupId::MAP, Operation::ReadHistory { epoch: None }, QUICK).await
    else {
        return None;
    };
    let events = changes.into_iter().map(|change| {
        let (reason, message) = describe(change.reason);
        let is_move = matches!(reason, ChangeReason::Moves | ChangeReason::Balance);
        let kind = if is_move { EventKind::Move } else { EventKind::Membership }.name().to_owned();
        let is_named = |name: &&String| message.split([' ', ',', ';', ':', '`', '(', ')']).any(|word| word == *name);
        let members = map.members.iter().map(|member| &member.name).filter(is_named).cloned().collect();
        Event { time_ms: change.at_ms, kind, members, message }
    });
    Some(events.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_of_several_witnesses_is_listed_once_and_its_repetition_again() {
        let seen = |(time_ms, witness): (u64, &str)| {
            let (kind, members) = (EventKind::MemberDown.name().to_owned(), vec!["c".to_owned()]);
            (Event { time_ms, kind, members, message: "c is silent".to_owned() }, witness.to_owned())
        };
        let merged = merge([(2000, "a"), (1000, "b"), (3000, "b"), (20_000, "a")].map(seen).into());
        let shown = Vec::from_iter(merged.iter().map(|event| (event.time_ms, &*event.message)));
        assert_eq!(shown, [(1000, "c is silent to a, b"), (3000, "c is silent to b"), (20_000, "c is silent to a")]);
    }
}
