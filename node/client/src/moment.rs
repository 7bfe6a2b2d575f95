//! Moments: snapshots of the whole store that stay readable while writes continue.

use std::time::Duration;

use annulus_api::Id;
use annulus_api::backup::{self, Keep};
use annulus_api::route::Route;
use annulus_types::id::MomentId;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, StatusCode};

use crate::client::Client;
use crate::directory::Target;
use crate::error::{Result, unexpected_read};
use crate::options::{GetOptions, Item, millis};
use crate::rejection::read_refusal;
use crate::request::{json, path_of};
use crate::scan::{Pages, Scan};
use crate::transport::{Message, post};
use crate::verdict::Safety;

/// A snapshot of all keys (see [`Client::moment`]). After its end, reads fail with the problem `moment-ended`.
#[derive(Debug, Clone)]
pub struct Moment {
    client: Client,
    id: MomentId,
}

impl Client {
    /// Creates a snapshot that has all acknowledged writes, and each transaction completely or not at all. The store keeps
    /// it for `keep`, or until [`Moment::end`].
    pub async fn moment(&self, keep: Duration) -> Result<Moment> {
        let body = Keep { keep_ms: Some(millis(keep)) };
        let message = post(PathAndQuery::from_static(Route::Moments.path()), json(&body));
        // A moment whose response is lost only expires.
        let reply = self.run(Target::AnyMember, message, Safety::Read, None).await?;
        if reply.status != StatusCode::OK {
            return Err(read_refusal(&reply));
        }
        let backup::Moment { id: Id(id), .. } =
            serde_json::from_slice(&reply.body).map_err(|error| unexpected_read(&error.to_string()))?;
        Ok(self.moment_with_id(id))
    }

    /// Returns a moment that another client has created.
    pub fn moment_with_id(&self, id: MomentId) -> Moment {
        Moment { client: self.clone(), id }
    }
}

impl Moment {
    /// Returns the id, with which other clients can read the moment.
    pub fn id(&self) -> MomentId {
        self.id
    }

    /// Reads a key. Its remaining time is that at the moment.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Item>> {
        self.client.get_from(key.as_ref(), &GetOptions::default(), Some(self.id)).await
    }

    /// Lists keys. All pages show the same state. `scan` must not have a consistency level.
    pub fn pages(&self, scan: Scan) -> Pages {
        self.client.pages(scan).in_moment(self.id)
    }

    /// Ends the moment early, which frees its disk space.
    pub async fn end(self) -> Result<()> {
        let path = path_of(Route::Moment.path_with(self.id))?;
        let message = Message { method: Method::DELETE, path, headers: HeaderMap::new(), body: Bytes::new() };
        let reply = self.client.run(Target::AnyMember, message, Safety::Idempotent, None).await?;
        if reply.status.is_success() { Ok(()) } else { Err(read_refusal(&reply)) }
    }
}
