//! Sends a question to one member, or to all.

use std::time::Duration;

use annulus_api::activity::Coverage;
use annulus_core::map::{Map, Member};
use futures_util::StreamExt;
use futures_util::stream::iter;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::question::{Addressed, Question, answer};
use crate::http::protocol::deadline::time_left;
use crate::http::protocol::json::to_json;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Time for a member to respond from its memory. A frozen member delays each report by this time, until its link is down.
pub(super) const QUICK: Duration = Duration::from_millis(1500);
/// Number of members that are asked at the same time.
const CONCURRENCY: usize = 32;
/// Number of items that all members return together, unless each would have fewer than [`MIN_ITEMS`].
const ALL_ITEMS: usize = 4096;
const MIN_ITEMS: usize = 16;

/// Returns the number of items to request from each member.
pub(super) fn share(map: &Map) -> usize {
    (ALL_ITEMS / map.members.len().max(1)).max(MIN_ITEMS)
}

/// Returns a member's response, or a message about the failure.
pub(super) async fn ask<T: DeserializeOwned, R: Router>(
    edge: &Edge<R>,
    member: &Member,
    question: &Question,
    timeout: Duration,
) -> Result<T, String> {
    let json = if member.id == edge.member() {
        answer(edge, question.clone()).await.map_err(|problem| problem.detail().to_owned())?
    } else if edge.router.is_linked(member.id) {
        let map = edge.router.map();
        let relay = edge.router.relay(member.id).and_then(|relay| map.as_ref()?.member(relay));
        let relay_timeout_ms = relay.map(|_| u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX));
        let body = to_json(&Addressed { to: member.id.to_string(), question, relay_timeout_ms });
        edge.router.ask(&relay.unwrap_or(member).admin_address, body, timeout).await?
    } else {
        return Err("this member has no connection to it".to_owned());
    };
    serde_json::from_slice(&json).map_err(|error| format!("its response can't be read: {error}"))
}

/// Asks all members, and passes each result to `add` when it arrives. Each has `timeout`, and all together have three times that.
pub(super) async fn ask_all<T: DeserializeOwned, R: Router>(
    edge: &Edge<R>,
    map: &Map,
    question: &Question,
    timeout: Duration,
    add: impl FnMut(&Member, Result<T, String>),
) -> Coverage {
    ask_each(edge, map, |_| question.clone(), timeout, add).await
}

/// Like [`ask_all`], with a question for each member.
pub(super) async fn ask_each<T: DeserializeOwned, R: Router>(
    edge: &Edge<R>,
    map: &Map,
    question: impl Fn(&Member) -> Question,
    timeout: Duration,
    mut add: impl FnMut(&Member, Result<T, String>),
) -> Coverage {
    let (deadline, question) = (Instant::now() + timeout * 3, &question);
    let asking = iter(&map.members).map(|member| async move {
        (member, ask(edge, member, &question(member), timeout.min(time_left(deadline))).await)
    });
    let (mut results, mut missing) = (std::pin::pin!(asking.buffer_unordered(CONCURRENCY)), Vec::new());
    while let Some((member, result)) = results.next().await {
        missing.extend(result.is_err().then(|| member.name.clone()));
        add(member, result);
    }
    missing.sort_unstable();
    Coverage { members: map.members.len(), missing }
}
