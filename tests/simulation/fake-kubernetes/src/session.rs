//! The connection of one client.

use std::sync::{Arc, Mutex};

use crate::server::{Server, lock};
use crate::service::ApiService;

/// One client's connection. Cutting it simulates a crash of that client.
#[derive(Clone)]
pub struct Session {
    server: Arc<Mutex<Server>>,
    number: usize,
}

impl Session {
    pub(crate) fn new(server: Arc<Mutex<Server>>, number: usize) -> Self {
        Self { server, number }
    }

    /// Returns a client for this session. Must be called in a Tokio runtime.
    pub fn client(&self) -> kube::Client {
        kube::Client::new(self.service(), "default")
    }

    pub(crate) fn service(&self) -> ApiService {
        ApiService::new(Arc::clone(&self.server), self.number)
    }

    /// Returns the number used in [`Write::session`](crate::Write::session).
    pub fn number(&self) -> usize {
        self.number
    }

    /// Fails all further requests, and breaks its watches.
    pub fn cut(&self) {
        lock(&self.server).cut(self.number);
    }

    /// Cuts the session after `changes` more changes. The last one still gets its response.
    pub fn cut_after(&self, changes: u64) {
        let mut server = lock(&self.server);
        if changes == 0 {
            server.cut(self.number);
        } else {
            server.sessions[self.number].changes_left = Some(changes);
        }
    }

    /// Returns the number of writes of this session that changed an object.
    pub fn changes(&self) -> u64 {
        lock(&self.server).sessions[self.number].changes
    }

    /// Returns whether the session was cut.
    pub fn is_cut(&self) -> bool {
        lock(&self.server).sessions[self.number].is_cut
    }

    /// Waits until the session is cut.
    pub async fn until_cut(&self) {
        let mut cut = lock(&self.server).sessions[self.number].cut.subscribe();
        // The sender lives as long as the server, which we hold.
        let _ = cut.wait_for(|cut| *cut).await;
    }
}
