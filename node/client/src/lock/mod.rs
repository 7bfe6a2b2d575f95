//! Acquires, renews, releases and lists locks.
//!
//! ```text
//!  Request::acquire ──▶ Lock ──release, drop──▶ free for the next client
//!    retries with one     │ renewed in the background after a third of the lease
//!    idempotency key      └──expired, or rejected by the store──▶ lost permanently
//!    until the wait ends
//! ```
//!
//! A lock is a lease that expires unless it is renewed. The client measures the lease on its monotonic clock, from the
//! time at which it *sent* the request. The store measures from the time at which it received the request. The client
//! also subtracts 1% for clock drift. [`Lock::is_held`] therefore returns false before any other client can get the
//! lock, even if the process was paused or the machine was suspended.
//!
//! Two risks remain. A process can be paused between checking the lock and acting on it, and a hypervisor can pause a
//! virtual machine together with its clocks. A [`Fence`] covers both: a fenced write never overwrites the write of a
//! later holder.
//!
//! ```no_run
//! # async fn example(client: annulus_client::Client) -> Result<(), annulus_client::Error> {
//! use annulus_client::PutOptions;
//! let lock = client.lock("jobs/nightly").wait_forever().acquire().await?;
//! let options = PutOptions { fence: Some(lock.fence()), ..PutOptions::default() };
//! client.put_with("jobs/nightly/last", "begun", &options).await?;
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```

mod acquire;
mod fence;
mod lease;
mod leave;
mod list;

use std::sync::Arc;
use std::time::Duration;

use annulus_clock::{BootInstant, resumed, sleep_until};
use annulus_types::lock::Name;
pub use annulus_types::lock::{MAX_DESCRIPTION_BYTES, MAX_NAME_BYTES, MAX_OWNER_BYTES, Mode};
pub use annulus_types::lock::{MAX_TTL_MS, MIN_TTL_MS};
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_encode;
use serde::Deserialize;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::client::{SEGMENT, invalid, path_of, unexpected_write, write_refusal};
use crate::directory::Target;
use crate::options::millis;
use crate::transport::{Message, Reply};
use crate::verdict::Safety;
use crate::{Client, Error, Result};
pub use acquire::Request;
pub(crate) use acquire::{Granted, Refused};
pub use fence::{Fence, ParseFenceError};
use lease::Lease;
pub use lease::Loss;
pub(crate) use lease::ends;
pub(crate) use list::WireHolder;
pub use list::{Held, Holder, Page, Pages, Place, Scan, View, mode_text};
pub(crate) use list::{mode_of, page, view};

/// Maximum delay after a failed renewal. Short leases use shorter delays.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A lock that this process holds.
///
/// A task on the runtime that acquired the lock renews it, so that runtime must keep running. Dropping the lock
/// releases it in the background if a Tokio runtime is running. Otherwise the lock is freed when its lease expires. Use
/// [`Lock::release`] to wait for the release.
#[derive(Debug)]
pub struct Lock {
    holding: Arc<Holding>,
    renewing: JoinHandle<()>,
    is_released: bool,
}

#[derive(Debug)]
struct Holding {
    client: Client,
    name: Name,
    token: u64,
    owner: String,
    mode: Mode,
    ttl: Duration,
    lease: Lease,
}

impl Lock {
    fn new(holding: Holding) -> Self {
        let holding = Arc::new(holding);
        let renewing = tokio::spawn(renew(Arc::clone(&holding)));
        Self { holding, renewing, is_released: false }
    }

    /// Returns the name of the lock.
    pub fn name(&self) -> &Bytes {
        self.holding.name.bytes()
    }

    /// Returns the fencing token, which is higher than those of all previous holders.
    pub fn token(&self) -> u64 {
        self.holding.token
    }

    /// Returns the name of the holder.
    pub fn owner(&self) -> &str {
        &self.holding.owner
    }

    /// Returns whether the lock is exclusive or shared.
    pub fn mode(&self) -> Mode {
        self.holding.mode
    }

    /// Returns the fence to attach to writes that this lock protects.
    pub fn fence(&self) -> Fence {
        Fence::new(self.holding.name.clone(), self.holding.token)
    }

    /// Returns whether the lock is still held. Once false, it stays false.
    pub fn is_held(&self) -> bool {
        self.loss().is_none()
    }

    /// Returns the reason if the lock was lost.
    pub fn loss(&self) -> Option<Loss> {
        self.holding.lease.loss(BootInstant::now())
    }

    /// Returns how long the lock stays valid without a renewal, or zero if it was lost.
    pub fn valid_for(&self) -> Duration {
        self.holding.lease.left(BootInstant::now())
    }

    /// Waits until the lock is lost, and returns the reason. This method is cancel safe.
    pub async fn lost(&self) -> Loss {
        self.holding.lease.lost().await
    }

    /// Releases the lock. Retries after an unknown outcome, and succeeds if a retry finds that the lock is no longer
    /// held.
    ///
    /// # Errors
    ///
    /// [`Error::LockNotHeld`] if the lock was already lost. [`Error::OutcomeUnknown`] or [`Error::Unavailable`] if the
    /// store does not respond. The lock is then freed when its lease expires.
    pub async fn release(mut self) -> Result<()> {
        self.renewing.abort();
        let released = self.holding.release().await;
        self.is_released = true;
        released
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.renewing.abort();
        if self.is_released || matches!(self.loss(), Some(Loss::Refused(_))) {
            return;
        }
        if let Ok(runtime) = Handle::try_current() {
            let holding = Arc::clone(&self.holding);
            // There is no caller to report the result to.
            runtime.spawn(async move { drop(holding.release().await) });
        }
    }
}

/// Renews a lock until it is lost.
async fn renew(holding: Arc<Holding>) {
    let Holding { lease, ttl, .. } = &*holding;
    let pause = (*ttl / 20).min(MAX_RETRY_DELAY);
    loop {
        let now = BootInstant::now();
        let left = lease.left(now);
        if left.is_zero() {
            return;
        }
        // Renew after a third of the lease. A lease that was shortened by waiting is renewed immediately.
        let begin = left.saturating_sub(*ttl / 3 * 2);
        if !begin.is_zero() {
            sleep_until(now + begin).await;
            continue;
        }
        let renewed = tokio::select! {
            renewed = holding.renewed(left) => renewed,
            // The connection of that request is probably lost, and its timeout is late.
            () = resumed() => continue,
        };
        match renewed {
            Ok(ends) => lease.extend(BootInstant::now(), ends),
            Err(Error::LockNotHeld(problem)) => return lease.refuse(problem.to_string()),
            Err(error) => {
                lease.record_error(error.to_string());
                sleep(pause).await;
            }
        }
    }
}

#[derive(Deserialize)]
struct Renewed {
    valid_ms: u64,
}

impl Holding {
    /// Renews the lock once, with a timeout of `within`. Returns the new expiry time.
    async fn renewed(&self, within: Duration) -> Result<BootInstant> {
        let body = json!({"token": self.token, "ttl_ms": millis(self.ttl)});
        let message = post(path(&self.name, "/renew")?, Bytes::from(body.to_string()));
        // Renewals are idempotent. Use only part of the lease, so that the error is recorded and another call can
        // follow.
        let within = within.min(self.ttl / 3).min(self.client.deadline());
        let reply =
            self.client.run(Target::Leader(self.name.bytes()), message, Safety::Idempotent, Some(within)).await?;
        if reply.status != StatusCode::OK {
            return Err(refusal(&reply));
        }
        let renewed: Renewed = serde_json::from_slice(&reply.body).map_err(|_| unexpected_write(&reply))?;
        Ok(ends(reply.sent, Duration::from_millis(renewed.valid_ms)))
    }

    async fn release(&self) -> Result<()> {
        release(&self.client, &self.name, self.token).await
    }
}

async fn release(client: &Client, name: &Name, token: u64) -> Result<()> {
    let path = path(name, &format!("?token={token}"))?;
    let message = Message { method: Method::DELETE, path, headers: HeaderMap::new(), body: Bytes::new() };
    let reply = client.run(Target::Leader(name.bytes()), message, Safety::Idempotent, None).await?;
    match refusal(&reply) {
        _ if reply.status.is_success() => Ok(()),
        // An earlier attempt released the lock, or the lease has expired since.
        Error::LockNotHeld(_) if reply.after_unknown_attempt => Ok(()),
        error => Err(error),
    }
}

/// Converts an unsuccessful response into an error.
fn refusal(reply: &Reply) -> Error {
    match reply.status {
        StatusCode::LOCKED => Error::LockHeld(Box::new(Held::read(&reply.problem()))),
        StatusCode::CONFLICT if problem_is(reply, "lock-not-held") => Error::LockNotHeld(Box::new(reply.problem())),
        _ => write_refusal(reply),
    }
}

fn problem_is(reply: &Reply, kind: &str) -> bool {
    reply.problem().kind() == kind
}

fn name_of(name: &[u8]) -> Result<Name> {
    let lossy = || String::from_utf8_lossy(name).into_owned();
    Name::new(Bytes::copy_from_slice(name)).map_err(|error| invalid("lock", &lossy(), &error.to_string()))
}

pub(crate) fn path(name: &Name, rest: &str) -> Result<PathAndQuery> {
    path_of(format!("/v1/locks/{}{rest}", percent_encode(name.bytes(), SEGMENT)))
}

pub(crate) fn post(path: PathAndQuery, body: Bytes) -> Message {
    let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    Message { method: Method::POST, path, headers, body }
}
