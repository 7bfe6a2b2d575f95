//! `kube console`: serves the web console of a store on this machine.
//!
//! ```text
//!  browser ──HTTP, with the secret of this run──▶ this command ──port forwarding, TLS, with the token──▶ a member
//! ```
//!
//! A browser can't verify the certificate of a member, so this command does. The token of the admin ServiceAccount stays here.
//!
//! # Invariants
//!
//! - Only a request with the secret gets that token. Without the secret, only the files of the page and requests that a member will
//!   authenticate are forwarded. So other users of this machine, and other sites, gain no rights.
//! - Other users can read command lines. So the browser is started with a file that only its owner can read, and that redirects.

use std::cell::Cell;
use std::convert::Infallible;
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::pin::pin;
use std::process::Stdio;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_crds::security::Clients;
use bytes::Bytes;
use constant_time_eq::constant_time_eq;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, LOCATION};
use http::{Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::args::Console;
use crate::connect::Server;
use crate::members::{CLIENT_PORT, Members, SHORT_TIMEOUT};
use crate::port_error::Error;
use crate::ports;

const MAX_CONNECTIONS: usize = 64;
const MAX_TRIED_MEMBERS: usize = 3;

type Body = Either<Incoming, Full<Bytes>>;

struct Proxy<'a> {
    server: &'a Server,
    cluster: &'a str,
    members: Members<'a>,
    port: u16,
    secret: String,
    /// Whether the store requires credentials.
    is_authenticated: bool,
    /// Number of failed members, so that the next connection starts with another one.
    failures: Cell<usize>,
}

/// A connection to a member, and whether it has TLS.
type Upstream = (SendRequest<Incoming>, bool);

/// Runs until Ctrl-C.
pub(crate) async fn run(server: &Server, arguments: &Console) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, arguments.port.unwrap_or(0))).await;
    let listener = listener
        .map_err(|error| Failure::system("the local port can't be opened; choose another with --port", &error))?;
    let (port, secret) = (listener.local_addr()?.port(), format!("{:032x}", rand::random::<u128>()));
    let is_authenticated = cluster.security().is_some_and(|security| security.clients == Clients::Authenticated);
    let (address, members) = (format!("http://127.0.0.1:{port}/ui/#token={secret}"), Members::of(server, &cluster));
    let proxy =
        Proxy { server, cluster: &cluster.name, members, port, secret, is_authenticated, failures: Cell::new(0) };
    proxy.connect().await.map_err(|error| match error {
        Error::Forbidden { .. } => Failure::Refused(error.to_string()),
        Error::Failed(reason) => Failure::Unavailable(format!("no member responds; {reason}")),
    })?;
    writeln!(io::stdout(), "{address}")?;
    eprintln!("The console of {} is at this address until you press Ctrl-C. Don't share the address.", cluster.name);
    // The file is deleted when this function returns.
    let redirect = (!arguments.no_browser).then(|| open_browser(&address));
    if let Some(Err(error)) = &redirect {
        eprintln!("No browser could be started ({error}). Open the address yourself.");
    }
    let mut interrupt = pin!(tokio::signal::ctrl_c());
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => connections.push(proxy.serve(accepted?.0)),
            Some(()) = connections.next() => {}
            _ = &mut interrupt => return Ok(()),
        }
    }
}

fn open_browser(address: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("annulus-console-").suffix(".html").tempfile()?;
    writeln!(file, r#"<!doctype html><title>Annulus</title><meta http-equiv="refresh" content="0; url={address}">"#)?;
    let mut command = tokio::process::Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" });
    command
        .arg(file.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    Ok(file)
}

impl Proxy<'_> {
    async fn serve(&self, stream: TcpStream) {
        let upstream = Mutex::new(None);
        let respond = |request| async { Ok::<_, Infallible>(self.respond(&mut *upstream.lock().await, request).await) };
        // The browser reports a broken connection itself.
        let _ = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(stream), service_fn(respond))
            .await;
    }

    async fn respond(&self, upstream: &mut Option<Upstream>, request: Request<Incoming>) -> Response<Body> {
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        if !["127.0.0.1", "localhost"].iter().any(|name| host == format!("{name}:{}", self.port)) {
            return problem(StatusCode::FORBIDDEN, "use the address that `kubectl annulus console` has printed");
        }
        let path = request.uri().path();
        if path == "/" {
            let response = Response::builder().status(StatusCode::SEE_OTHER).header(LOCATION, "/ui/");
            return response.body(Either::Right(Full::default())).expect("the head is constant");
        }
        let is_page = path == "/ui" || path.starts_with("/ui/");
        if !(is_page || self.is_authenticated || self.has_secret(request.headers().get(AUTHORIZATION))) {
            return problem(StatusCode::UNAUTHORIZED, "open the address that `kubectl annulus console` has printed");
        }
        match self.forward(upstream, request).await {
            Ok(response) => response.map(Either::Left),
            Err(error) => {
                problem(StatusCode::BAD_GATEWAY, &format!("`kubectl annulus console` reaches no member: {error}"))
            }
        }
    }

    fn has_secret(&self, authorization: Option<&HeaderValue>) -> bool {
        authorization
            .is_some_and(|sent| constant_time_eq(sent.as_bytes(), format!("Bearer {}", self.secret).as_bytes()))
    }

    async fn forward(
        &self,
        upstream: &mut Option<Upstream>,
        mut request: Request<Incoming>,
    ) -> Result<Response<Incoming>, Error> {
        if let Some((sender, _)) = upstream
            && sender.ready().await.is_err()
        {
            *upstream = None;
        }
        let (sender, has_tls) = match upstream {
            Some(open) => open,
            None => upstream.insert(self.connect().await?),
        };
        if let Some(sent) = request.headers_mut().remove(AUTHORIZATION).filter(|_| *has_tls) {
            let authorization =
                if self.has_secret(Some(&sent)) { self.members.credentials().await?.authorization } else { sent };
            request.headers_mut().insert(AUTHORIZATION, authorization);
        }
        // A browser that gives up on a frozen member drops this future.
        self.failures.update(|failures| failures.wrapping_add(1));
        let response = sender.send_request(request).await.map_err(Error::failed)?;
        self.failures.update(|failures| failures.wrapping_sub(1));
        Ok(response)
    }

    /// Connects to a member. It reads the list again, because members can be replaced while the console is open.
    async fn connect(&self) -> Result<Upstream, Error> {
        let cluster =
            self.server.cluster(Some(self.cluster)).await.map_err(|failure| Error::Failed(failure.to_string()))?;
        let mut candidates = Vec::from_iter(cluster.members());
        let first = self.failures.get() % candidates.len().max(1);
        candidates.rotate_left(first);
        candidates.sort_by_key(|member| !member.ready);
        let mut last = "the store has no members yet".to_owned();
        for pod in candidates.iter().take(MAX_TRIED_MEMBERS).map(|member| member.name.as_str()) {
            let opening = async {
                let needs_tls = Members::of(self.server, &cluster).needs_credentials(CLIENT_PORT);
                let credentials = if needs_tls { Some(self.members.credentials().await?) } else { None };
                Ok((ports::open(self.server, pod, CLIENT_PORT, credentials.as_ref()).await?, needs_tls))
            };
            match timeout(SHORT_TIMEOUT, opening).await {
                Ok(Err(Error::Failed(reason))) => last = format!("{pod}: {reason}"),
                Err(_) => last = format!("{pod}: no response within {} s", SHORT_TIMEOUT.as_secs()),
                Ok(result) => return result,
            }
        }
        Err(Error::Failed(last))
    }
}

fn problem(status: StatusCode, detail: &str) -> Response<Body> {
    let body = json!({"title": status.canonical_reason(), "status": status.as_u16(), "detail": detail}).to_string();
    let response = Response::builder().status(status).header(CONTENT_TYPE, "application/problem+json");
    response.body(Either::Right(body.into())).expect("the head is constant")
}
