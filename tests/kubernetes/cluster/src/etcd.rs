//! An application of etcd. It counts in one key, holds a lease, watches both, and prints its observations once a second.
//!
//! Like etcd's Go client, it reads its CA only at its start, and its certificate for each connection.

use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;

use annulus_etcd::messages::{
    HeaderResponse, Lease, LeaseGrantRequest, LeaseResponse, PutRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use annulus_etcd::{Format, Message, Method, Status};
use annulus_etcd_client::{Call, Channel, Failure, Link, Pings, Responses, parse_endpoint};
use annulus_http::Quota;
use annulus_tls::{Connector, Options, Pem};
use bytes::Bytes;
use serde::Serialize;
use tokio::time::{sleep, timeout};

const PINGS: Pings = Pings { interval: Duration::from_secs(1), timeout: Duration::from_secs(2), while_idle: true };
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(15);

/// The counts since the start.
#[derive(Default, Serialize)]
struct Seen {
    puts: u64,
    failed_puts: u64,
    events: u64,
    /// Events whose revision did not follow the previous one.
    gaps: u64,
    compactions: u64,
    broken_watches: u64,
    lost_leases: u64,
    last_error: String,
}

pub(crate) struct Application {
    channel: Channel,
    memory: Quota,
    seen: RefCell<Seen>,
}

impl Application {
    /// `secret` is the folder of a keyspace's Secret. Without it, the application uses its sidecar.
    pub(crate) fn new(secret: Option<&Path>) -> Result<Self, String> {
        let (mut endpoint, mut tls) = ("127.0.0.1:2379".to_owned(), None);
        if let Some(folder) = secret {
            let read = |name| std::fs::read_to_string(folder.join(name)).map_err(|error| format!("{name}: {error}"));
            let identity = Some((Pem::File(folder.join("tls.crt")), Pem::File(folder.join("tls.key"))));
            let options = Options { ca: Some(Pem::Text(read("ca.crt")?)), identity, server_name: None };
            (endpoint, tls) =
                (read("endpoints")?, Some(Connector::for_http2(options).map_err(|error| error.to_string())?));
        }
        let channel = Channel::new(vec![parse_endpoint(&endpoint)?.0], tls, PINGS);
        Ok(Self { channel, memory: Quota::new(1 << 30, Default::default()), seen: RefCell::default() })
    }

    /// Sends one request as JSON, and returns the response or the error.
    pub(crate) async fn call(&self, path: &str, body: Bytes) -> String {
        let calling = async {
            let link = self.channel.link().await?;
            let piece = self.start(&link, &format!("/v3/{path}"), Format::Json, body).await?.next().await?;
            Ok::<_, Failure>(String::from_utf8_lossy(&piece.ok_or(Status::UNEXPECTED_OUTPUT)?.bytes).into_owned())
        };
        calling.await.unwrap_or_else(|failure| failure.to_string())
    }

    pub(crate) async fn run(&self, lease_s: i64) {
        let report = async {
            loop {
                println!("{}", serde_json::json!(*self.seen.borrow()));
                sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::join!(self.count(lease_s), self.watch(), report);
    }

    async fn count(&self, lease_s: i64) {
        let mut lease = 0;
        loop {
            sleep(PAUSE).await;
            let renewed: Option<LeaseResponse> = match lease {
                0 => self.ask(Method::Grant, &LeaseGrantRequest { ttl: lease_s, id: 0 }).await,
                id => self.ask(Method::KeepAlive, &Lease { id }).await,
            };
            let Some(LeaseResponse { id, ttl, .. }) = renewed else { continue };
            self.seen.borrow_mut().lost_leases += u64::from(ttl <= 0);
            lease = if ttl > 0 { id } else { 0 };
            let value = self.seen.borrow().puts.to_string().into();
            let put = self
                .ask::<HeaderResponse>(
                    Method::Put,
                    &PutRequest { key: "count".into(), value, lease, ..PutRequest::default() },
                )
                .await;
            let seen = &mut *self.seen.borrow_mut();
            *if put.is_some() { &mut seen.puts } else { &mut seen.failed_puts } += 1;
        }
    }

    async fn watch(&self) {
        let mut next = 0;
        loop {
            if let Err(failure) = self.watch_from(&mut next).await {
                let seen = &mut *self.seen.borrow_mut();
                (seen.broken_watches, seen.last_error) =
                    (seen.broken_watches + u64::from(seen.events > 0), failure.to_string());
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns after a compaction.
    async fn watch_from(&self, next: &mut i64) -> Result<(), Failure> {
        let create =
            WatchCreateRequest { range_end: "\0".into(), start_revision: *next, ..WatchCreateRequest::default() };
        let request = Format::Grpc.single(&WatchRequest { create_request: Some(create), ..WatchRequest::default() });
        let mut responses =
            self.start(&self.channel.link().await?, Method::Watch.grpc_path(), Format::Grpc, request).await?;
        loop {
            let response: WatchResponse = responses.message().await?.ok_or(Status::STOPPED)?;
            let seen = &mut *self.seen.borrow_mut();
            if response.compact_revision > 0 {
                (seen.compactions, *next) = (seen.compactions + 1, 0);
                return Ok(());
            }
            for revision in response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)) {
                (seen.events, seen.gaps) = (seen.events + 1, seen.gaps + u64::from(*next > 0 && revision != *next));
                *next = revision + 1;
            }
        }
    }

    async fn ask<M: prost::Message + Default>(&self, method: Method, request: &dyn Message) -> Option<M> {
        let link = self.channel.link().await;
        let asking = async {
            let link = link.as_ref().map_err(Clone::clone)?;
            self.start(link, method.grpc_path(), Format::Grpc, Format::Grpc.single(request)).await?.message().await
        };
        match timeout(TIMEOUT, asking).await.unwrap_or(Err(Status::TIMED_OUT.into())) {
            Ok(response) => response,
            Err(failure) => {
                link.iter().for_each(|link| _ = self.channel.abandon(link));
                self.seen.borrow_mut().last_error = failure.to_string();
                None
            }
        }
    }

    async fn start(&self, link: &Link, path: &str, format: Format, body: Bytes) -> Result<Responses, Failure> {
        let response = link.send(&Call { path: path.to_owned(), format, headers: Default::default() }, body).await?;
        Responses::of(link, response, format, &self.memory, usize::MAX).await
    }
}
