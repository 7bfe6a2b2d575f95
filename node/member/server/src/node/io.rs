//! Additional I/O threads. Each has its own runtime, and all serve the same client port.

use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use futures_util::future::LocalBoxFuture;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::{oneshot, watch};

use super::routing::{NodeParts, NodeRouter};
use crate::http::{self, Management, Port, Resources};
use crate::runtime::{Clock, IoLanes, ReplyQueue, Waiters};

/// The listener and shared state that a thread receives once the node has started.
pub(super) struct Work {
    pub(super) listener: std::net::TcpListener,
    pub(super) parts: NodeParts,
    pub(super) management: &'static Management<NodeRouter>,
    pub(super) resources: Arc<Resources>,
    pub(super) stop: watch::Receiver<bool>,
}

/// One I/O thread.
pub(super) struct IoThread {
    work: oneshot::Sender<Work>,
    handle: JoinHandle<()>,
}

impl IoThread {
    /// Starts a thread, and returns it with its reply queue.
    pub(super) async fn spawn(number: u16, clock: Clock) -> std::io::Result<(Self, ReplyQueue)> {
        let (work, receiver) = oneshot::channel();
        let (queue_sender, queue) = oneshot::channel();
        let handle = thread::Builder::new().name(format!("io-{number}")).spawn(move || {
            // The caller waits for the queue, and then sends the `Work`.
            let runtime = match local_runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(queue_sender.send(Err(error))),
            };
            runtime.block_on(async move {
                let (waiters, queue) = Waiters::start(number, clock);
                let _ = queue_sender.send(Ok(queue));
                if let Ok(work) = receiver.await {
                    serve(work, waiters).await;
                }
            });
        })?;
        let queue = queue.await.map_err(|_| std::io::Error::other("an I/O thread exited during its start"))??;
        Ok((Self { work, handle }, queue))
    }

    /// Starts serving. Returns the handle to join at shutdown.
    pub(super) fn serve(self, work: Work) -> JoinHandle<()> {
        // The thread is waiting for this message.
        let _ = self.work.send(work);
        self.handle
    }
}

/// Builds the single-threaded runtime of an I/O thread.
pub(super) fn local_runtime() -> std::io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}

/// Calls [`http::serve`]. It is neither generic nor `async`, so that this crate compiles the path of reads and writes.
pub(super) fn serve_port(
    listener: TcpListener,
    port: Port,
    router: Rc<NodeRouter>,
    management: &'static Management<NodeRouter>,
    resources: Arc<Resources>,
    stop: watch::Receiver<bool>,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(http::serve(listener, port, router, management, resources, stop))
}

async fn serve(work: Work, waiters: Waiters) {
    let lanes = IoLanes::start(Arc::clone(&work.parts.lanes));
    let router = Rc::new(NodeRouter { parts: work.parts, waiters, lanes });
    match TcpListener::from_std(work.listener) {
        Ok(listener) => serve_port(listener, Port::Client, router, work.management, work.resources, work.stop).await,
        Err(error) => tracing::error!(%error, "an I/O thread can't listen; the other threads keep serving"),
    }
}
