//! An S3 server for tests: `s3s-fs` with signature checks, behind a layer of [`Faults`].

mod faults;
mod service;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::faults::State;
pub use crate::faults::{Faults, Ranges, Rule};
pub use crate::service::{ACCESS_KEY, SECRET_KEY};

/// The only bucket of a server.
pub const BUCKET: &str = "backups";

/// A server on a loopback port, with its own thread and a temporary folder. It stops when it is dropped.
pub struct Server {
    address: SocketAddr,
    bucket: PathBuf,
    state: Arc<State>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    _root: TempDir,
}

impl Server {
    /// Starts a server without faults.
    pub fn start() -> Self {
        let root = tempfile::tempdir().expect("a temporary folder");
        let bucket = root.path().join(BUCKET);
        std::fs::create_dir(&bucket).expect("a folder for the bucket");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a loopback port");
        listener.set_nonblocking(true).expect("a non-blocking socket");
        let address = listener.local_addr().expect("a bound socket");
        let state = Arc::new(State::default());
        let (stop, stopped) = oneshot::channel();
        let (folder, shared) = (root.path().to_owned(), state.clone());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener).expect("a listening socket");
                tokio::select! {
                    () = service::run(listener, &folder, shared) => {}
                    _ = stopped => {}
                }
            });
        });
        Self { address, bucket, state, running: Some((stop, thread)), _root: root }
    }

    /// Returns `s3://backups/FOLDER`.
    pub fn url(&self, folder: &str) -> String {
        format!("s3://{BUCKET}/{folder}")
    }

    /// Returns the variables with the server's endpoint and credentials.
    pub fn environment(&self) -> Vec<(String, String)> {
        let endpoint = format!("http://{}", self.address);
        let variables = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ("AWS_REGION", "us-east-1"),
        ];
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Returns the folder of the bucket. The object `s3://backups/a/b` is the file `a/b` in it.
    pub fn folder(&self) -> &Path {
        &self.bucket
    }

    /// Returns the number of requests since the start.
    pub fn requests(&self) -> u64 {
        self.state.counts().total_requests
    }

    /// Returns the size of all request bodies since the start.
    pub fn received_bytes(&self) -> u64 {
        self.state.counts().total_bytes
    }

    /// Returns the number of requests that were stalled since the last call of [`Self::set_faults`].
    pub fn stalled_requests(&self) -> u64 {
        self.state.counts().stalled
    }

    /// Replaces the faults, and restarts their counts. The connections of stalled requests are closed.
    pub fn set_faults(&self, faults: Faults) {
        self.state.set_faults(faults);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

/// Serves the bucket [`BUCKET`] from a subfolder of `folder`, without faults. Never returns.
pub async fn serve(listener: TcpListener, folder: &Path) {
    std::fs::create_dir_all(folder.join(BUCKET)).expect("a folder for the bucket");
    service::run(listener, folder, Arc::default()).await;
}
