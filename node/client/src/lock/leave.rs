//! Leaves the queue of a lock before the wait is over.
//!
//! The store keeps the queue position of a disconnected client, because the client may retry. A client that no longer
//! wants the lock repeats its request with `wait_ms: 0`, which ends the wait immediately. If the lock was already
//! granted, the client releases it.

use tokio::runtime::Handle;

use super::Request;

/// Leaves the queue in the background when a call of [`Request::acquire`] is dropped. Does nothing if the caller set
/// the idempotency key, because the caller may retry with it.
#[derive(Debug)]
pub(super) struct LeaveOnDrop(Option<Request>);

impl LeaveOnDrop {
    /// Gives a request an idempotency key if it has none.
    pub(super) fn new(request: Request) -> (Self, Request) {
        if request.idempotency_key.is_some() {
            return (Self(None), request);
        }
        let request = request.idempotency_key(format!("{:032x}", rand::random::<u128>()));
        (Self(Some(request.clone())), request)
    }

    /// Disables the guard after the call has completed.
    pub(super) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        if let (Some(request), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            // If this fails, the queue position expires in the store.
            runtime.spawn(async move { drop(request.leave().await) });
        }
    }
}
