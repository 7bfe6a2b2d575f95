//! A held lock, and the task that renews it.

use std::sync::Arc;
use std::time::Duration;

use annulus_api::lock::{LockRenewal, LockRenewed};
use annulus_api::route::Route;
use annulus_clock::{BootInstant, resumed, sleep_until};
use annulus_types::id::ClusterId;
use annulus_types::lock::{Mode, Name};
use bytes::Bytes;
use http::StatusCode;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::lease::{Lease, Loss, ends};
use super::requests::{path, refusal, release};
use crate::client::Client;
use crate::directory::Target;
use crate::error::{Error, Result};
use crate::fence::{Fence, require_store};
use crate::options::millis;
use crate::rejection::unexpected_write;
use crate::request::json;
use crate::transport::post;
use crate::verdict::Safety;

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
pub(super) struct Holding {
    pub(super) client: Client,
    pub(super) name: Name,
    pub(super) token: u64,
    /// The store that has granted the lock, if the client can change its store.
    pub(super) store: Option<ClusterId>,
    pub(super) owner: String,
    pub(super) mode: Mode,
    pub(super) ttl: Duration,
    /// The store's lease is longer than `ttl` by this time.
    pub(super) reserve: Duration,
    pub(super) lease: Lease,
}

impl Lock {
    pub(super) fn new(holding: Holding) -> Self {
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
        Fence::new(self.holding.name.clone(), self.holding.token).of_store(self.holding.store)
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

    /// Returns the [reserve](super::Request::reserve), which follows [`Self::valid_for`].
    pub fn reserve(&self) -> Duration {
        self.holding.reserve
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

impl From<&Lock> for Fence {
    fn from(lock: &Lock) -> Self {
        lock.fence()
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

impl Holding {
    /// Renews the lock once, with a timeout of `within`. Returns the new expiry time.
    async fn renewed(&self, within: Duration) -> Result<BootInstant> {
        let body = LockRenewal { token: self.token, ttl_ms: millis(self.ttl + self.reserve).into() };
        let mut message = post(path(Route::LockRenew, &self.name, "")?, json(&body));
        require_store(&mut message.headers, self.store);
        // Renewals are idempotent. Use only part of the lease, so that the error is recorded and another call can
        // follow.
        let within = within.min(self.ttl / 3).min(self.client.deadline());
        let reply =
            self.client.run(Target::Leader(self.name.bytes()), message, Safety::Idempotent, Some(within)).await?;
        if reply.status != StatusCode::OK {
            return Err(refusal(&reply));
        }
        let renewed: LockRenewed = serde_json::from_slice(&reply.body).map_err(|_| unexpected_write(&reply))?;
        Ok(ends(reply.sent, Duration::from_millis(renewed.valid_ms).saturating_sub(self.reserve)))
    }

    async fn release(&self) -> Result<()> {
        release(&self.client, &self.name, self.token, self.store).await
    }
}
