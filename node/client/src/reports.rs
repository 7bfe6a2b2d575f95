//! Reads the reports about a store as JSON. Releases add fields to them often, so they have no types here.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};

use crate::call::Call;
use crate::client::Client;
use crate::directory::Target;
use crate::error::Result;
use crate::rejection::{read_refusal, write_refusal};
use crate::request::path_of;
use crate::response_memory::ResponseMemory;
use crate::transport::{Message, Reply};
use crate::verdict::Safety;

const MAX_RESPONSE_BYTES: usize = 64 << 20;

impl Client {
    /// Returns the JSON of `/v1/top`, `/v1/usage`, `/v1/slow`, `/v1/audit` or `/v1/overview` from any member. `path` includes the
    /// query. `needs` is the time for which a member may work on it, and is added to the deadline.
    pub async fn report(&self, path: &str, needs: Duration) -> Result<Vec<u8>> {
        let reply = self.call_any_member(Method::GET, path, Safety::Read, needs).await?;
        if reply.status == StatusCode::OK { Ok(reply.body.to_vec()) } else { Err(read_refusal(&reply)) }
    }

    /// Sends `DELETE` for a watch or a lease that a report has listed, and returns the JSON of the response. The arguments are those of
    /// [`Self::report`]. It is not repeated after an unknown outcome, because a client can use the id of a lease again.
    pub async fn delete_reported(&self, path: &str, needs: Duration) -> Result<Vec<u8>> {
        let reply = self.call_any_member(Method::DELETE, path, Safety::Once, needs).await?;
        if reply.status == StatusCode::OK { Ok(reply.body.to_vec()) } else { Err(write_refusal(&reply)) }
    }

    async fn call_any_member(&self, method: Method, path: &str, safety: Safety, needs: Duration) -> Result<Reply> {
        let call = Call {
            target: Target::AnyMember,
            message: Message { method, path: path_of(path.to_owned())?, headers: HeaderMap::new(), body: Bytes::new() },
            complete: None,
            safety,
            earlier_store: None,
            time: self.deadline().saturating_add(needs),
            attempt_timeout: Some(needs.saturating_add(self.deadline() / 4)),
            max_attempts: self.max_attempts(),
            response_memory: ResponseMemory::uncounted(MAX_RESPONSE_BYTES),
        };
        self.call(call).await
    }
}
