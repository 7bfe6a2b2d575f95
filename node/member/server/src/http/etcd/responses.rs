//! Sends streams of responses.

use std::sync::Arc;

use annulus_etcd::{Code, Format, Status, success_trailers};
use annulus_http::response::content;
use annulus_http::{Kind, Patience, Problem, Response, Sink, Trailers};
use bytes::Bytes;
use futures_util::future::OptionFuture;
use tokio::sync::{Notify, oneshot};

use super::call::Call;
use crate::activity::watches::{ENDED, Listed};
use crate::client_tasks;
use crate::router::Router;

/// The sending side of a stream. Only one part is unsent at a time, and the caller counts the memory of a large one.
pub(super) struct Responses {
    sink: Sink,
    check_access: Box<dyn Fn() -> Result<(), Status>>,
}

impl Responses {
    /// Waits until the previous part is written to the socket.
    pub(super) async fn ready(&self) {
        self.sink.ready().await;
    }

    /// Sends encoded responses, or a part of one, if the caller still has access.
    pub(super) async fn send_part(&self, part: Bytes) -> Result<(), Status> {
        self.send_start(part, 0).await
    }

    /// Sends a part, and announces the length of the rest of its response.
    pub(super) async fn send_start(&self, part: Bytes, following_bytes: usize) -> Result<(), Status> {
        self.ready().await;
        (self.check_access)()?;
        self.sink.send_start(part, following_bytes).await;
        Ok(())
    }
}

/// Runs `produce` in a task, and sends its result as the status of the call. Drops it if the client disconnects, or if the call is
/// interrupted.
pub(super) fn stream<R: Router, F>(call: &Call<R>, produce: impl FnOnce(Responses) -> F) -> Result<Response, Status>
where
    F: Future<Output = Result<(), Status>> + 'static,
{
    start(call, |responses| (produce(responses), None))
}

/// Like [`stream`], for a stream that is in the member's list of watches. An administrator can end it.
pub(super) fn watch<R: Router, F>(
    call: &Call<R>,
    produce: impl FnOnce(Responses, Listed) -> F,
) -> Result<Response, Status>
where
    F: Future<Output = Result<(), Status>> + 'static,
{
    start(call, |responses| {
        let listed = call.edge.resources.open_watches.add(call.owner(), responses.sink.backlog());
        let ended = Arc::clone(listed.wake());
        (produce(responses, listed), Some(ended))
    })
}

/// `produce` can also return a signal that ends the stream.
fn start<R: Router, F>(
    call: &Call<R>,
    produce: impl FnOnce(Responses) -> (F, Option<Arc<Notify>>),
) -> Result<Response, Status>
where
    F: Future<Output = Result<(), Status>> + 'static,
{
    let (resources, format) = (&call.edge.resources, call.format);
    let streams = &resources.etcd.streams;
    let full = || {
        let limit = streams.limit();
        let detail = format!("the limit is {limit} streams for one member; use another member, or give it more memory");
        call.problem(&Problem::temporary(Kind::TooManyWatches, detail))
    };
    let places = (call.occupy()?, streams.take(1).ok_or_else(full)?);
    let (sink, body) =
        Sink::new(Patience { places: resources.watches.open.clone(), memory: resources.watches.memory.clone() });
    let (call, checked, (trailers, later)) = (call.clone(), call.clone(), oneshot::channel());
    let responses = Responses { sink: sink.clone(), check_access: Box::new(move || checked.check_access()) };
    let (producing, ended) = produce(responses);
    // Boxed, because the task would otherwise store it twice.
    let producing = Box::pin(producing);
    client_tasks::spawn(async move {
        let result = tokio::select! {
            biased;
            () = sink.closed() => return,
            status = call.interrupted() => Err(status),
            Some(()) = OptionFuture::from(ended.as_deref().map(Notify::notified)) => {
                Err(Status::new(Code::Unavailable, ENDED))
            }
            result = producing => result,
        };
        match (format, result.map_err(|status| call.report(status))) {
            (Format::Grpc, Ok(())) => drop(trailers.send(success_trailers())),
            (Format::Grpc, Err(status)) => drop(trailers.send(status.to_trailers())),
            (Format::Json, Ok(())) => {}
            (Format::Json, Err(status)) => sink.send(status.to_json_line()).await,
        }
        drop(places);
    });
    let body = if format == Format::Grpc { body.with_trailers(Trailers::Later(later)) } else { body };
    Ok(content(format.content_type(), body))
}
