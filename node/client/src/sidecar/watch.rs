//! Serves a watch to the application. The sidecar reconnects to the store by itself, so the application's connection stays open.

use std::pin::pin;
use std::time::Duration;

use annulus_api::header::LAST_EVENT_ID;
use annulus_http::{Patience, Reservation, Response, Sink, event_stream};
use bytes::Bytes;
use http::header::ACCEPT;
use http::request::Parts;
use http::uri::PathAndQuery;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::edge::Edge;
use super::problem::{Kind, Problem};
use super::{query, relay};
use crate::long_body::READ_BUFFER_BYTES;
use crate::options::ttl_text;
use crate::watch::reader::{Block, OpenError, PROGRESS, Reader};

/// The shortest interval of progress events that members accept.
const MIN_PROGRESS: Duration = Duration::from_secs(1);

/// A working store sends progress events more often than this.
const LOGGED_SILENCE: Duration = Duration::from_secs(8);

/// Handles `GET /v1/watch`.
pub(super) async fn start(edge: &Edge, parts: Parts) -> Result<Response, Problem> {
    let slot = edge.resources.admit_watch()?;
    let time = relay::time(edge, parts.uri.query());
    let (path, progress) = upstream_path(parts.uri.path(), parts.uri.query());
    let path = PathAndQuery::try_from(path).map_err(|_| Problem::new(Kind::HeadTooLarge, "the query is too long"))?;
    let has_start = query::parameter(parts.uri.query(), "from").is_some();
    let requested_id = event_stream::requested_id(&parts).into();
    let mut headers = relay::message(parts, Bytes::new())?.headers;
    // The sidecar needs the status of a temporary rejection, to try another member.
    let is_event_source = headers.remove(ACCEPT).is_some_and(|accepted| event_stream::is_only_events(&accepted));
    let last_id = headers.remove(LAST_EVENT_ID).filter(|id| !id.is_empty());
    let reader = Reader::new(edge.client.clone(), path, headers, last_id, edge.resources.response_memory());
    let reader = match reader.with_start_in_path(has_start).open(time).await {
        Ok(reader) => reader,
        Err(OpenError::Rejected(reply)) if is_event_source && reply.retry_after().is_some() => {
            let problem = reply.problem();
            let kind = Kind::ALL.iter().copied().find(|kind| problem.is(*kind)).unwrap_or(Kind::NoLeader);
            return Err(Problem::temporary(kind, problem.detail));
        }
        Err(OpenError::Rejected(reply)) => return Ok(relay::response(*reply)),
        Err(OpenError::Failed(error)) => return Err(error.into()),
    };
    let (places, memory) = (edge.resources.watches.clone(), edge.resources.memory.quota.clone());
    let (sink, body) = Sink::new(Patience { places, memory });
    tokio::spawn(run(reader, Output { sink, last_id: requested_id, progress }, edge.stopping(), slot));
    Ok(event_stream::response(body))
}

/// Returns the request for members, and its interval of progress events. The sidecar needs frequent events to notice a frozen
/// member. Invalid parameters are left for the member to reject.
fn upstream_path(path: &str, query: Option<&str>) -> (String, Duration) {
    let mut others = query::without(query, if query::is_timed(query) { "timeout" } else { "" });
    let progress = match query::parameter(query, "progress").map(query::duration) {
        None => PROGRESS,
        Some(Some(progress)) if progress >= MIN_PROGRESS => progress.min(PROGRESS),
        Some(_) => return (format!("{path}{others}"), PROGRESS),
    };
    others = query::without(others.strip_prefix('?'), "progress");
    let sign = if others.is_empty() { '?' } else { '&' };
    (format!("{path}{others}{sign}progress={}", ttl_text(progress)), progress)
}

/// The stream to the application.
struct Output {
    sink: Sink,
    /// The application's id: that of the last block, or else that of its request.
    last_id: Vec<u8>,
    /// Longest time without a block.
    progress: Duration,
}

/// Forwards events until the application is gone, the sidecar stops, or an error is permanent.
async fn run(mut reader: Reader, mut output: Output, mut stopping: watch::Receiver<bool>, _slot: Reservation) {
    let sink = output.sink.clone();
    let serving = async {
        let stopped = async { drop(stopping.wait_for(|stop| *stop).await) };
        let problem = tokio::select! {
            problem = output.forward(&mut reader) => problem,
            () = stopped => Problem::temporary(Kind::NotReady, "the sidecar is stopping; reconnect with the last id"),
        };
        sink.send(event_stream::error(&problem, &output.last_id)).await;
    };
    tokio::select! {
        () = serving => {}
        () = sink.closed() => {}
    }
}

impl Output {
    async fn forward(&mut self, reader: &mut Reader) -> Problem {
        self.sink.send(event_stream::opening(&self.last_id)).await;
        loop {
            // The previous event keeps its memory until it is written.
            self.sink.ready().await;
            let block = match self.next_block(reader).await {
                Ok(block) => block,
                Err(error) => return error.into(),
            };
            if block.0.len() >= READ_BUFFER_BYTES {
                self.sink.send(block.0).await;
            } else {
                let mut text = block.0.to_vec();
                while let Some(block) = reader.next_buffered() {
                    text.extend_from_slice(&block.0);
                }
                self.sink.send(text.into()).await;
            }
            if let Some(id) = reader.last_id() {
                id.clone_into(&mut self.last_id);
            }
        }
    }

    /// Waits for the next block. Meanwhile keeps the application's connection alive, and logs a long silence once.
    async fn next_block(&self, reader: &mut Reader) -> crate::error::Result<Block> {
        let (mut next, since, mut is_logged) = (pin!(reader.next()), Instant::now(), false);
        loop {
            if let Ok(block) = timeout(self.progress, &mut next).await {
                if is_logged && block.is_ok() {
                    tracing::info!(waited = ?since.elapsed(), "a watch receives events again");
                }
                return block;
            }
            if !is_logged && since.elapsed() >= LOGGED_SILENCE {
                is_logged = true;
                tracing::warn!("a watch has received nothing for {LOGGED_SILENCE:?}; it waits for the store");
            }
            self.sink.send(event_stream::keep_alive(&self.last_id)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_frequent_progress_and_leaves_invalid_parameters() {
        let path = |query| upstream_path("/v1/watch", query).0;
        assert_eq!(path(None), "/v1/watch?progress=2s");
        assert_eq!(path(Some("prefix=a&timeout=3s&progress=1m")), "/v1/watch?prefix=a&progress=2s");
        assert_eq!(path(Some("progress=1s")), "/v1/watch?progress=1s");
        assert_eq!(path(Some("progress=5ms&timeout=x")), "/v1/watch?progress=5ms&timeout=x");
    }
}
