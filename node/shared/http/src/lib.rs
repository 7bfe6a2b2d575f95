//! The HTTP server code that members, sidecars and the operator share.
//!
//! ```text
//!  listener ─▶ server: accept, quota ─▶ connection: deadlines, framing ─▶ hyper ─▶ exchange ─▶ the server's own handler
//!                                                                                    │ upload: reads the body within limits
//!                                                                                    └ problem: errors as JSON, counted by `reported`
//! ```
//!
//! A handler gets a parsed request and returns a response or a [`Problem`]. Everything between the socket and the handler is here:
//! dual-stack and Unix sockets, HTTP/1.1 and HTTP/2 on one port, timeouts, and limits on connections and memory. [`annulus_api`]
//! declares the routes and bodies.
//!
//! This crate knows nothing about keys, locks or clusters, and it never retries or forwards a request.

pub mod authority;
pub mod batch;
mod body;
mod closable;
pub mod connection;
pub mod cross_site;
pub mod event_stream;
mod exchange;
mod frame;
mod framing;
mod gathered;
mod handover;
mod http2;
mod intake;
pub mod listener;
mod malformed;
mod memory;
mod memory_limit;
pub mod metrics;
mod part;
mod patience;
#[cfg(feature = "tls")]
pub mod probes;
pub mod problem;
mod quota;
mod reported;
mod request_body;
pub mod response;
pub mod server;
mod sink;
#[cfg(feature = "tls")]
mod tls;
mod unread_parts;
pub mod upload;
#[cfg(feature = "websocket")]
pub mod websocket;

pub use body::{Body, Trailers};
pub use closable::{Closable, Sockets};
pub use connection::{Connection, Stream, Timeouts};
pub use exchange::Exchange;
pub use framing::Fault;
pub use listener::Listener;
pub use memory::Memory;
pub use memory_limit::MemoryLimit;
pub use patience::Patience;
pub use problem::{Kind, Problem};
pub use quota::{Quota, Reservation};
pub use reported::ReportedProblems;
pub use request_body::{BodyError, RequestBody};
pub use response::Response;
pub use sink::{Backlog, Sink};
