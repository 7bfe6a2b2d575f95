//! Reads the events of a watch as an `EventSource` does, but never reconnects.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// The response body of a watch.
#[derive(Debug)]
pub struct Events {
    body: Incoming,
    unread: Vec<u8>,
    /// Number of unread bytes that have no end of an event.
    searched: usize,
    /// The id of the last block, also of one without an event.
    last_id: String,
}

/// A server-sent event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Event {
    pub name: String,
    pub data: Value,
    pub id: String,
}

impl Events {
    /// Reads from the body of a response.
    pub fn new(body: Incoming) -> Self {
        Self { body, unread: Vec::new(), searched: 0, last_id: String::new() }
    }

    /// Starts a watch over HTTP/1.1.
    pub async fn open(address: &str, query: &str, last_id: Option<&str>) -> Self {
        Self::open_with(address, query, &Vec::from_iter(last_id.map(|id| ("last-event-id", id)))).await
    }

    /// Like [`Self::open`], with these headers.
    pub async fn open_with(address: &str, query: &str, headers: &[(&str, &str)]) -> Self {
        let stream = TcpStream::connect(address).await.expect("the member listens");
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await.expect("a connection");
        tokio::spawn(connection);
        let request = Request::get(format!("/v1/watch?{query}")).header("host", "test");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let request = request.body(Empty::<Bytes>::new()).expect("a valid request");
        let response = sender.send_request(request).await.expect("a response");
        if response.status() != 200 {
            panic!("{query}: {:?}", response.collect().await.map(|body| body.to_bytes()));
        }
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self::new(response.into_body())
    }

    /// Returns the next event, or `None` at the end of the response.
    pub async fn try_next(&mut self) -> Option<Event> {
        loop {
            let Some(at) = self.unread[self.searched..].windows(2).position(|pair| pair == b"\n\n") else {
                self.searched = self.unread.len().saturating_sub(1);
                let frame = timeout(WAIT_LIMIT, self.body.frame()).await.expect("the watch sends something");
                self.unread.extend(frame?.ok()?.into_data().unwrap_or_default());
                continue;
            };
            let block: Vec<u8> = self.unread.drain(..std::mem::take(&mut self.searched) + at + 2).collect();
            let mut event = Event::default();
            for line in std::str::from_utf8(&block).expect("events are UTF-8").lines() {
                match line.split_once(": ") {
                    Some(("event", name)) => event.name = name.to_owned(),
                    Some(("data", data)) => event.data = serde_json::from_str(data).expect("the data is JSON"),
                    Some(("id", id)) => event.id = id.to_owned(),
                    _ => {}
                }
            }
            assert!(self.last_id.is_empty() || !event.id.is_empty(), "a block has no id: {event:?}");
            self.last_id.clone_from(&event.id);
            if !event.name.is_empty() {
                return Some(event);
            }
        }
    }

    /// Returns the next event.
    pub async fn next(&mut self) -> Event {
        self.try_next().await.expect("the watch continues")
    }

    /// Returns the next event that is not `progress`.
    pub async fn change(&mut self) -> Event {
        let next = async {
            loop {
                match self.next().await {
                    event if event.name == "progress" => {}
                    event => return event,
                }
            }
        };
        timeout(WAIT_LIMIT, next).await.expect("the watch reports a change")
    }

    /// Reads a whole reset, and returns its reason and its sorted keys.
    pub async fn reset(&mut self) -> (String, Vec<String>) {
        let reset = self.change().await;
        assert_eq!(reset.name, "reset", "{reset:?}");
        let mut keys = Vec::new();
        loop {
            let event = self.next().await;
            if event.name == "progress" {
                keys.sort();
                return (reset.text("reason").to_owned(), keys);
            }
            keys.push(event.text("key").to_owned());
        }
    }
}

impl Event {
    /// Returns a field of the data.
    pub fn text(&self, field: &str) -> &str {
        self.data[field].as_str().unwrap_or_else(|| panic!("`{field}` is missing: {self:?}"))
    }
}
