//! The etcd port with members that respond to pings, but to no call.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use annulus_etcd::Format;
use bytes::Bytes;
use http::uri::Authority;
use http::{HeaderMap, Request, Response};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Config, Sidecar};
use crate::link::{Call, Link, Pings};

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const PUT: &str = "/v3/kv/put";
const REPEATABLE: [&str; 3] = ["/v3/kv/range", "/v3/lock/lock", "/v3/election/observe"];

#[derive(Clone, Default)]
struct Member {
    is_ready: watch::Sender<bool>,
    paths: Arc<Mutex<Vec<String>>>,
}

impl Member {
    async fn listen(&self) -> Authority {
        let (listener, member) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), self.clone());
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let service = service_fn(move |request| member.clone().respond(request));
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service.clone()),
                );
            }
        });
        address.to_string().parse().unwrap()
    }

    async fn respond(self, request: Request<Incoming>) -> Result<Response<Empty<Bytes>>, Infallible> {
        self.paths.lock().unwrap().push(request.uri().path().to_owned());
        if request.uri().path() != "/readyz" {
            return std::future::pending().await;
        }
        let status = if *self.is_ready.borrow() { 200 } else { 503 };
        Ok(Response::builder().status(status).body(Empty::new()).unwrap())
    }

    fn count(&self, path: &str) -> usize {
        self.paths.lock().unwrap().iter().filter(|received| *received == path).count()
    }

    async fn until_received(&self, path: &str, count: usize) {
        let began = Instant::now();
        while self.count(path) < count {
            assert!(began.elapsed() < WAIT_LIMIT, "no request for {path}");
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
async fn repeatable_calls_leave_an_unready_member_when_another_one_is_ready() {
    let (first, second, (_stop, stopped)) = (Member::default(), Member::default(), watch::channel(false));
    let (listen, keyspace) = ("127.0.0.1:0".parse().unwrap(), "default".parse().unwrap());
    let endpoints = vec![first.listen().await, second.listen().await];
    let sidecar =
        Sidecar::bind(Config { listen, keyspace, endpoints, tls: None, token_file: None, memory: 64 << 20 }).unwrap();
    let address = sidecar.address().to_string().parse().unwrap();
    let application = async {
        let pings = Pings { interval: WAIT_LIMIT, timeout: WAIT_LIMIT, while_idle: false };
        for path in REPEATABLE.into_iter().chain([PUT]) {
            let link = Link::open(&address, None, pings).await.unwrap();
            let call = Call { path: path.to_owned(), format: Format::Json, headers: HeaderMap::new() };
            tokio::spawn(async move { link.send(&call, "{}".into()).await });
            first.until_received(path, 1).await;
        }
        second.until_received("/readyz", 3).await;
        assert_eq!(REPEATABLE.map(|path| second.count(path)), [0; 3], "no member is ready");
        second.is_ready.send_replace(true);
        for path in REPEATABLE {
            second.until_received(path, 1).await;
        }
        second.until_received("/readyz", second.count("/readyz") + 2).await;
        assert_eq!((first.count(PUT), second.count(PUT)), (1, 0));
    };
    tokio::select! {
        () = sidecar.run(stopped) => panic!("the sidecar has stopped"),
        () = application => {}
    }
}
