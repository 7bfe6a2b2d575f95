//! Sends streams of responses, and errors.

use annulus_etcd::{Format, Method, Status};
use annulus_http::response::content;
use annulus_http::{Body, Kind, Patience, Problem, Response, Sink, Trailers};
use bytes::Bytes;
use http::StatusCode;
use http::header::{HeaderMap, HeaderValue};
use tokio::sync::oneshot;

use super::call::{Call, GRPC_STATUS, success_trailers};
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
        self.ready().await;
        (self.check_access)()?;
        self.sink.send(part).await;
        Ok(())
    }
}

/// Runs `produce` in a task, and sends its result as the status of the call. Drops it if the client disconnects, or if the call is
/// interrupted.
pub(super) fn stream<R: Router, F>(call: &Call<R>, produce: impl FnOnce(Responses) -> F) -> Result<Response, Status>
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
    // Boxed, because the task would otherwise store it twice.
    let producing = Box::pin(produce(responses));
    tokio::task::spawn_local(async move {
        let result = tokio::select! {
            biased;
            () = sink.closed() => return,
            status = call.interrupted() => Err(status),
            result = producing => result,
        };
        match (format, result) {
            (Format::Grpc, Ok(())) => drop(trailers.send(success_trailers())),
            (Format::Grpc, Err(status)) => drop(trailers.send(error_trailers(&status))),
            (Format::Json, Ok(())) => {}
            (Format::Json, Err(status)) => sink.send(status.to_json_line()).await,
        }
        drop(places);
    });
    let body = if format == Format::Grpc { body.with_trailers(Trailers::Later(later)) } else { body };
    Ok(content(format.content_type(), body))
}

/// Returns the response of a call that fails before its first message.
pub(super) fn failure(format: Format, method: Method, status: &Status) -> Response {
    let mut response = content(format.content_type(), Body::empty());
    if format == Format::Grpc {
        response.headers_mut().extend(error_trailers(status));
    } else {
        *response.body_mut() = if method.is_stream() { status.to_json_line() } else { status.to_json() }.into();
        *response.status_mut() = StatusCode::from_u16(status.code.http().0).expect("each code has a valid status");
    }
    response
}

fn error_trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert(&GRPC_STATUS, HeaderValue::from(status.code as u16));
    trailers.insert("grpc-message", status.grpc_message().try_into().expect("the text is percent-encoded"));
    trailers
}
