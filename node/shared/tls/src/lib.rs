//! TLS 1.3 and 1.2 for members and clients.
//!
//! ```text
//!  files ─▶ reload (at most once per second) ─┬─▶ Connector: connections of clients
//!                                             ├─▶ ServerTls: metrics of the operator and of sidecars
//!                                             └─▶ MemberTls: connections to and from a member ─▶ Peer: member, operator or user
//! ```
//!
//! A changed file affects only new connections. Files that can't be used never replace the ones in use. This crate identifies the other
//! side of a connection, and never decides what it may do.

mod acceptor;
mod certificate;
mod connector;
mod error;
#[cfg(feature = "issue")]
pub mod issue;
mod member;
mod opening;
mod pem;
mod reload;
mod server;

pub use certificate::{Certificate, unix_time};
pub use connector::{Connector, Options};
pub use error::{Error, explain};
pub use member::{DEFAULT_MEMBER_NAME, InUse, MemberFiles, MemberTls, Peer, Role, operator_name};
pub use opening::{Replayed, detect};
pub use pem::{Pem, provider};
pub use server::ServerTls;
pub use tokio_rustls::client::TlsStream as ClientStream;
pub use tokio_rustls::server::TlsStream as ServerStream;
