//! The HTTP server, which applies faults and passes requests to `s3s-fs`.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, DATE, IF_NONE_MATCH};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use s3s::access::S3Access;
use s3s::auth::SimpleAuth;
use s3s::dto::{ListObjectsV2Input, Timestamp, TimestampFormat};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Request, S3Result};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use crate::faults::{Action, Ranges, State};

/// The value of `AWS_ACCESS_KEY_ID` that a server accepts.
pub const ACCESS_KEY: &str = "test-access-key";
/// The value of `AWS_SECRET_ACCESS_KEY` that a server accepts.
pub const SECRET_KEY: &str = "test-secret-key";

const CLOCK_DIFFERENCE: Duration = Duration::from_secs(600);

struct Service {
    s3: S3Service,
    root: PathBuf,
    state: Arc<State>,
    /// Makes conditional writes atomic, as they are in S3. `s3s-fs` checks and writes in two steps.
    conditional_write: Mutex<()>,
}

/// Accepts connections until the future is dropped.
pub(crate) async fn run(listener: TcpListener, root: &Path, state: Arc<State>) {
    let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(root).expect("the folder exists"));
    builder.set_auth(SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY));
    builder.set_access(PageLimit(state.clone()));
    let service =
        Arc::new(Service { s3: builder.build(), root: root.to_owned(), state, conditional_write: Mutex::new(()) });
    loop {
        let Ok((socket, _)) = listener.accept().await else { continue };
        let _ = socket.set_nodelay(true);
        let service = service.clone();
        let handler = service_fn(move |request| service.clone().handle(request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), handler));
    }
}

impl Service {
    /// An error closes the connection.
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let faults_changed = self.state.faults_changed.notified();
        let action = self.state.admit(head.method.as_str(), &head.uri.to_string(), body.len() as u64);
        // A separate task finishes the request even if the client disconnects.
        let serve = || tokio::spawn(self.clone().serve(Request::from_parts(head, Body::from(body))));
        match action {
            Action::Serve => serve().await?,
            Action::Reject { status, code } => {
                let text = format!("<Error><Code>{code}</Code><Message>A test set this fault.</Message></Error>");
                Response::builder().status(status).body(Body::from(text)).map_err(io::Error::other)
            }
            Action::Respond { status, body } => {
                Response::builder().status(status).body(Body::from(body.to_owned())).map_err(io::Error::other)
            }
            Action::Close => Err(closed()),
            Action::CloseInResponse => first_half(serve().await??).await,
            Action::Stall => {
                faults_changed.await;
                Err(closed())
            }
        }
    }

    async fn serve(self: Arc<Self>, request: Request<Body>) -> io::Result<Response<Body>> {
        let is_conditional = request.headers().contains_key(IF_NONE_MATCH);
        let _guard = if is_conditional { Some(self.conditional_write.lock().await) } else { None };
        let is_write = [Method::PUT, Method::POST].contains(request.method());
        let file = self.root.join(request.uri().path().trim_start_matches('/'));
        let mut response = self.s3.call(request).await.map_err(|_| closed())?;
        let ranges = self.state.counts().faults.ranges;
        if ranges != Ranges::Standard && response.status() == StatusCode::PARTIAL_CONTENT {
            *response.status_mut() = StatusCode::OK;
            if ranges == Ranges::Ignored {
                response = Response::new(Body::from(std::fs::read(&file)?));
            }
        }
        if self.state.counts().faults.clock_is_off {
            let now = SystemTime::now() - CLOCK_DIFFERENCE;
            if is_write && response.status().is_success() {
                // The parts of an upload have no such file.
                let _ = std::fs::File::open(file).and_then(|file| file.set_modified(now));
            }
            let mut date = Vec::new();
            Timestamp::from(now).format(TimestampFormat::HttpDate, &mut date).map_err(io::Error::other)?;
            response.headers_mut().insert(DATE, HeaderValue::from_bytes(&date).map_err(io::Error::other)?);
        }
        Ok(response)
    }
}

fn closed() -> io::Error {
    io::ErrorKind::ConnectionAborted.into()
}

/// Returns a response that fails after half of its body. A response without a body is lost completely.
async fn first_half(response: Response<Body>) -> io::Result<Response<Body>> {
    let (mut head, body) = response.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    if body.len() < 2 {
        return Err(closed());
    }
    head.headers.insert(CONTENT_LENGTH, body.len().into());
    let half = FailingBody { bytes: Some(body.slice(..body.len() / 2)), is_flushed: false };
    Ok(Response::from_parts(head, Body::http_body(half)))
}

struct FailingBody {
    bytes: Option<Bytes>,
    is_flushed: bool,
}

impl hyper::body::Body for FailingBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Some(bytes) = self.bytes.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        if std::mem::replace(&mut self.is_flushed, true) {
            return Poll::Ready(Some(Err(closed())));
        }
        // Hyper sends its buffer when the body is pending.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Limits the pages of listings. It runs after the signature check, which covers the client's own limit.
struct PageLimit(Arc<State>);

impl S3Access for PageLimit {
    fn list_objects_v2<'this, 'request, 'future>(
        &'this self,
        request: &'request mut S3Request<ListObjectsV2Input>,
    ) -> Pin<Box<dyn Future<Output = S3Result<()>> + Send + 'future>>
    where
        'this: 'future,
        'request: 'future,
        Self: 'future,
    {
        request.input.max_keys = self.0.counts().faults.page_objects.or(request.input.max_keys);
        Box::pin(async { Ok(()) })
    }
}
