//! Paths and errors of the requests for one lock.

use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_types::id::ClusterId;
use annulus_types::lock::Name;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::percent_encode;

use crate::client::Client;
use crate::directory::Target;
use crate::error::{Error, Result, invalid};
use crate::fence::require_store;
use crate::holder::Held;
use crate::rejection::write_refusal;
use crate::request::{SEGMENT, path_of};
use crate::transport::{Message, Reply};
use crate::verdict::Safety;

pub(super) fn name_of(name: &[u8]) -> Result<Name> {
    let lossy = || String::from_utf8_lossy(name).into_owned();
    Name::new(Bytes::copy_from_slice(name)).map_err(|error| invalid("lock", &lossy(), &error.to_string()))
}

/// Returns the path of a route for one lock. `query` is empty, or starts with `?`.
pub(crate) fn path(route: Route, name: &Name, query: &str) -> Result<PathAndQuery> {
    path_of(route.path_with(percent_encode(name.bytes(), SEGMENT)) + query)
}

pub(super) async fn release(client: &Client, name: &Name, token: u64, store: Option<ClusterId>) -> Result<()> {
    let path = path(Route::Lock, name, &format!("?token={token}"))?;
    let mut message = Message { method: Method::DELETE, path, headers: HeaderMap::new(), body: Bytes::new() };
    require_store(&mut message.headers, store);
    let reply = client.run(Target::Leader(name.bytes()), message, Safety::Idempotent, None).await?;
    match refusal(&reply) {
        _ if reply.status.is_success() => Ok(()),
        // An earlier attempt released the lock, or the lease has expired since.
        Error::LockNotHeld(_) if reply.after_unknown_attempt => Ok(()),
        error => Err(error),
    }
}

/// Converts an unsuccessful response into an error.
pub(super) fn refusal(reply: &Reply) -> Error {
    match reply.status {
        StatusCode::LOCKED => Error::LockHeld(Box::new(Held::read(&reply.problem()))),
        StatusCode::CONFLICT if reply.problem().is(Kind::LockNotHeld) => Error::LockNotHeld(Box::new(reply.problem())),
        StatusCode::MISDIRECTED_REQUEST => Error::LockNotHeld(Box::new(reply.problem())),
        _ => write_refusal(reply),
    }
}
