//! The transport of the etcd API: malformed calls, limits, and failures of the partition.

use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{self, Header, KEYSPACE_LEVEL, Output};
use annulus_etcd::Format;
use annulus_etcd::messages::{Lease, PutRequest, RangeRequest};
use annulus_http::Body;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::*;

const KEEP_ALIVE: &str = "Lease/LeaseKeepAlive";

struct Grpc(SendRequest<Body>);

impl Grpc {
    async fn connect(server: &Server) -> Self {
        Self::with_window(server, None).await
    }

    /// The server may send `window` bytes of each response before the test reads it.
    async fn with_window(server: &Server, window: Option<u32>) -> Self {
        server.fake.set_level(KEYSPACE_LEVEL);
        let stream = TokioIo::new(TcpStream::connect(server.address).await.unwrap());
        let mut builder = Builder::new(TokioExecutor::new());
        let (sender, connection) = builder.initial_stream_window_size(window).handshake(stream).await.unwrap();
        spawn_local(connection);
        Self(sender)
    }

    async fn start(&self, method: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Response<Incoming> {
        let request =
            Request::post(format!("http://test/etcdserverpb.{method}")).header("content-type", "application/grpc");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.0.clone().send_request(request.body(body.into()).unwrap()).await.unwrap()
    }

    async fn call(&self, method: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> String {
        status(self.start(method, headers, body).await).await
    }
}

/// Returns the code and the text at the end of a call.
async fn status(response: Response<Incoming>) -> String {
    let (head, body) = response.into_parts();
    let fields = body.collect().await.unwrap().trailers().cloned().unwrap_or(head.headers);
    let text = |name| fields.get(name).map_or("", |value| value.to_str().unwrap());
    format!("{} {}", text("grpc-status"), text("grpc-message"))
}

fn put() -> Bytes {
    Format::Grpc.single(&PutRequest { key: "a".into(), ..PutRequest::default() })
}

/// Returns a body that does not end after these bytes.
fn open(bytes: impl Into<Bytes>) -> Body {
    Body::stream(stream::iter([Ok(bytes.into())]).chain(stream::pending()))
}

fn reply(output: Output) -> Reply {
    Reply::Keyspace(keyspace::Response {
        header: Header { id: 1, revision: 2, compacted: 0, term: 3 },
        result: Ok(output),
    })
}

#[test]
fn malformed_calls_get_an_error_and_change_nothing() {
    let limits = Limits { body_timeout: Duration::from_millis(500), ..Limits::default() };
    with_limits(Port::Client, limits, |server| async move {
        let grpc = Grpc::connect(&server).await;
        for (body, start) in [
            (Body::empty(), "3 the body ended"),
            (put().slice(..6).into(), "3 the body ended"),
            (open(put().repeat(2)), "3 this call accepts only one"),
            (Bytes::from(vec![0, 0, 0, 0, 2, 10, 9]).into(), "3 failed to decode"),
            (open(vec![1, 0, 0, 0, 1, 9]), "12 the only compression"),
            (open("{\"key\""), "3 the body is not a gRPC frame"),
            (open(vec![0, 255, 255, 255, 255]), "8 grpc: received message larger"),
            (open(put().slice(..6)), "14 the body stalled"),
        ] {
            let status = grpc.call("KV/Put", &[], body).await;
            assert!(status.starts_with(start), "{status}");
        }
        for (name, start) in
            [("grpc-timeout", "3 `grpc-timeout`"), ("annulus-fence", "3 `Annulus-Fence`"), ("token", "16 ")]
        {
            assert!(grpc.call("KV/Put", &[(name, "x")], put()).await.starts_with(start), "{name}");
        }
        assert!(server.fake.submitted.borrow().is_empty());
        assert_eq!(server.resources.memory.quota.used(), 0);
    });
}

#[test]
fn a_write_with_an_unknown_outcome_is_unavailable_and_not_repeated() {
    client_port(|server| async move {
        let grpc = Grpc::connect(&server).await;
        server.fake.script(annulus_core::routing::reply_for_lost_link(true));
        assert_eq!(grpc.call("KV/Put", &[("grpc-timeout", "900m")], put()).await, "14 etcdserver: request timed out");
        assert!(matches!(server.fake.submitted.borrow()[..], [(_, _, timeout)] if timeout.as_millis() <= 900));

        server.fake.script(reply(Output::Txn(keyspace::Outcome { revision: 3, ..keyspace::Outcome::default() })));
        server.fake.script(Reply::Refused(Refusal::Busy));
        assert!(grpc.call("KV/Put", &[], put()).await.starts_with("14 the write was accepted"));
    });
}

#[test]
fn an_overload_has_the_code_that_clients_retry_unless_the_call_writes_keys() {
    client_port(|server| async move {
        let grpc = Grpc::connect(&server).await;
        let (lease, retried) =
            (Format::Grpc.single(&Lease { id: 1 }), "14 too many requests; nothing was changed; retry later");
        for (method, body, expected) in [
            ("KV/Put", put(), "8 etcdserver: too many requests"),
            ("KV/Range", put(), retried),
            ("Lease/LeaseRevoke", lease.clone(), retried),
            (KEEP_ALIVE, lease, retried),
            ("Watch/Watch", Bytes::new(), retried),
        ] {
            server.fake.script(Reply::Refused(Refusal::Busy));
            assert_eq!(grpc.call(method, &[], body).await, expected, "{method}");
        }
    });
}

#[test]
fn a_serializable_read_asks_the_leader_only_while_the_replica_lacks_a_returned_revision() {
    client_port(|server| async move {
        let grpc = Grpc::connect(&server).await;
        let at = |revision| {
            let header = Header { id: 1, revision, compacted: 0, term: 3 };
            Reply::Keyspace(keyspace::Response { header, result: Err(keyspace::Failure::KeyNotFound) })
        };
        server.fake.script(at(5));
        grpc.call("KV/Put", &[], put()).await;
        let read =
            Format::Grpc.single(&RangeRequest { key: "a".into(), serializable: true, ..RangeRequest::default() });
        for (revisions, expected) in [
            (&[5][..], &[Consistency::Stale][..]),
            (&[4, 6], &[Consistency::Stale, Consistency::Linearizable]),
            (&[5, 6], &[Consistency::Stale, Consistency::Linearizable]),
            (&[6], &[Consistency::Stale]),
        ] {
            server.fake.submitted.borrow_mut().clear();
            revisions.iter().for_each(|revision| server.fake.script(at(*revision)));
            grpc.call("KV/Range", &[], read.clone()).await;
            let submitted = server.fake.submitted.borrow();
            assert_eq!(
                Vec::from_iter(submitted.iter().filter_map(|(_, operation, _)| operation.consistency())),
                expected
            );
        }
    });
}

#[test]
fn renewals_that_arrive_together_share_an_entry() {
    client_port(|server| async move {
        server.fake.script(reply(Output::KeptAlive(vec![5000; 3])));
        let body = Bytes::from(Format::Grpc.single(&Lease { id: 1 }).repeat(3));
        assert_eq!(Grpc::connect(&server).await.call(KEEP_ALIVE, &[], body).await, "0 ");
        assert_eq!(server.fake.submitted.borrow().len(), 1);
    });
}

#[test]
fn a_connection_with_too_many_streams_still_serves_calls() {
    client_port(|server| async move {
        let grpc = Grpc::connect(&server).await;
        let idle = || Body::stream(stream::pending());
        assert_eq!(grpc.call(KEEP_ALIVE, &[("grpc-timeout", "20m")], idle()).await, "4 context deadline exceeded");
        let mut streams = join_all((0..2048).map(|_| grpc.start(KEEP_ALIVE, &[], idle()))).await;
        assert!(grpc.call(KEEP_ALIVE, &[], idle()).await.starts_with("14 the limit is 2048"));
        server.fake.script(reply(Output::Txn(keyspace::Outcome::default())));
        assert_eq!(grpc.call("KV/Put", &[], put()).await, "0 ");
        server.shutdown.send(true).unwrap();
        assert_eq!(status(streams.pop().unwrap()).await, "14 etcdserver: server stopped");
    });
}

#[test]
fn rejected_json_calls_name_the_remedy_and_keep_the_connection() {
    client_port(|server| async move {
        let mut client = server.connect().await;
        for (request, status, part) in [
            ("POST /v3beta/kv/put", 503, "all members run a release"),
            ("POST /v3/cluster/member/add", 501, "`annulus members`"),
            ("POST /v3/maintenance/hash", 501, "`annulus check`"),
            ("GET /v3/kv/put", 501, "only POST"),
            ("POST /v3/kv/get", 404, "unknown"),
            ("POST /etcdserverpb.KV/Put", 400, "gRPC needs HTTP/2"),
        ] {
            let response = client.call(request, &[], b"{}").await;
            assert!(
                response.status == status && response.json()["error"].as_str().unwrap().contains(part),
                "{request}"
            );
        }
        assert_eq!(server.get("/health").await.json()["health"], "true");
        server.fake.not_ready.borrow_mut().push("starting".to_owned());
        assert_eq!(server.get("/health").await.status, 503);
    });
}

#[test]
fn a_call_that_requires_a_leader_fails_without_one() {
    client_port(|server| async move {
        let grpc = Grpc::connect(&server).await;
        // The fake has no leader for the first partition.
        let assignments = map().assignments[..1].to_vec();
        *server.fake.map.borrow_mut() = Some(Arc::new(Map { level: KEYSPACE_LEVEL, assignments, ..map() }));
        assert_eq!(grpc.call("KV/Put", &[("hasleader", "true")], put()).await, "14 etcdserver: no leader");
        assert!(server.fake.submitted.borrow().is_empty());
    });
}

#[test]
fn requests_wait_while_their_connection_has_many_unread_responses() {
    client_port(|server| async move {
        let grpc = Grpc::with_window(&server, Some(4)).await;
        server.fake.put("a", "a longer value");
        let get = || grpc.0.clone().send_request(Request::get("http://test/v1/kv/a").body(Body::empty()).unwrap());
        let mut unread = join_all((0..256).map(|_| get())).await;
        server.fake.script(reply(Output::Txn(keyspace::Outcome::default())));
        let mut waiting = FuturesUnordered::from_iter([grpc.call("KV/Put", &[], put())]);
        // A stream needs no turn. When its deadline has passed, the server has also received the put.
        let idle = Body::stream(stream::pending());
        tokio::select! {
            biased;
            status = waiting.next() => panic!("the put has not waited: {status:?}"),
            status = grpc.call(KEEP_ALIVE, &[("grpc-timeout", "200m")], idle) => assert!(status.starts_with("4 ")),
        }
        assert_eq!(server.fake.submitted.borrow().len(), 256);
        assert_eq!(unread.pop().unwrap().unwrap().collect().await.unwrap().to_bytes(), "a longer value");
        assert_eq!(waiting.next().await.unwrap(), "0 ");
    });
}

#[test]
fn waiting_requests_do_not_block_the_bodies_of_others() {
    client_port(|server| async move {
        let grpc = Grpc::connect(&server).await;
        let body = Format::Grpc.single(&PutRequest {
            key: "a".into(),
            value: vec![0; 20_000].into(),
            ..PutRequest::default()
        });
        (0..600).for_each(|_| server.fake.script(reply(Output::Txn(keyspace::Outcome::default()))));
        assert_eq!(join_all((0..600).map(|_| grpc.call("KV/Put", &[], body.clone()))).await, ["0 "; 600]);
    });
}

#[test]
fn the_health_service_of_grpc_reports_readiness() {
    client_port(|server| async move {
        let mut grpc = Grpc::connect(&server).await;
        for status in [1, 2] {
            let request =
                Request::post("http://test/grpc.health.v1.Health/Check").header("content-type", "application/grpc");
            let response = grpc.0.send_request(request.body(Bytes::from(vec![0; 5]).into()).unwrap()).await.unwrap();
            assert_eq!(response.collect().await.unwrap().to_bytes(), [0, 0, 0, 0, 2, 8, status][..]);
            server.fake.not_ready.borrow_mut().push("starting".to_owned());
        }
    });
}
