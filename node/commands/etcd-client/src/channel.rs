//! Chooses the server for new calls: the current one until it fails, and then the one whose last failure is oldest.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_tls::Connector;
use http::StatusCode;
use http::uri::Authority;
use tokio::time::Instant;

use crate::link::{Failure, Link, Pings};

/// Maximum number of servers that one search for a ready member tries.
const MAX_REPLACEMENTS: usize = 3;
/// Minimum age of a connection that is replaced because its store is not the primary. Otherwise each rejected call would open one.
const LEAVE_STORE_AFTER: Duration = Duration::from_millis(250);

/// The servers of one etcd or store.
#[derive(Debug)]
pub struct Channel {
    endpoints: Vec<Authority>,
    tls: Option<Connector>,
    pings: Pings,
    state: Mutex<State>,
    /// Locked while a connection is opened, so that all waiting calls share it.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The addresses that the servers have reported. They come before the endpoints, which can be load balancers.
    members: Vec<Authority>,
    failed_at: HashMap<Authority, Instant>,
    current: Option<Link>,
}

/// Parses `HOST:PORT` with an optional scheme. Also returns whether that is `https`.
pub fn parse_endpoint(text: &str) -> Result<(Authority, bool), String> {
    let (scheme, rest) = text.trim().split_once("://").unwrap_or(("http", text.trim()));
    let address = rest.trim_end_matches('/').parse::<Authority>().ok();
    match address.filter(|address| address.port_u16().is_some_and(|port| port > 0) && !rest.contains('@')) {
        Some(address) if matches!(scheme, "http" | "https") => Ok((address, scheme == "https")),
        _ => Err("write HOST:PORT, http://HOST:PORT or https://HOST:PORT".to_owned()),
    }
}

impl Channel {
    /// Opens no connection yet. `tls` must offer HTTP/2.
    ///
    /// # Panics
    ///
    /// Panics if there is no endpoint.
    pub fn new(endpoints: Vec<Authority>, tls: Option<Connector>, pings: Pings) -> Self {
        assert!(!endpoints.is_empty(), "a channel has an endpoint");
        Self { endpoints, tls, pings, state: Mutex::default(), opening: tokio::sync::Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current(&self) -> Option<Link> {
        self.state().current.clone().filter(|link| !link.is_closed())
    }

    /// Returns the current connection, or tries one server.
    pub async fn link(&self) -> Result<Link, Failure> {
        if let Some(link) = self.current() {
            return Ok(link);
        }
        let _opening = self.opening.lock().await;
        if let Some(link) = self.current() {
            return Ok(link);
        }
        let address = {
            let mut state = self.state();
            if let Some(closed) = state.current.take() {
                state.failed_at.insert(closed.address().clone(), Instant::now());
            }
            self.next_address(&state)
        };
        self.connect(&address, false).await
    }

    /// Makes this server the current one, if it accepts a connection. Running calls stay with theirs.
    pub(crate) async fn connect(&self, address: &Authority, must_be_ready: bool) -> Result<Link, Failure> {
        // Set first, because the caller can be cancelled while a server is silent.
        self.state().failed_at.insert(address.clone(), Instant::now());
        let link = Link::open(address, self.tls.as_ref(), self.pings).await?;
        if must_be_ready && !self.is_ready(&link).await {
            return Err(Failure::NotSent(format!("{address}: the member is not ready")));
        }
        let mut state = self.state();
        state.failed_at.remove(address);
        Ok(state.current.insert(link).clone())
    }

    async fn is_ready(&self, link: &Link) -> bool {
        link.probe(self.pings.timeout).await == Some(StatusCode::OK)
    }

    /// Returns whether the member of a link can't serve, and a ready one is now the current one.
    pub(crate) async fn replace_if_unready(&self, link: &Link) -> bool {
        if link.probe(self.pings.timeout).await != Some(StatusCode::SERVICE_UNAVAILABLE) {
            return false;
        }
        if let Some(current) = self.current().filter(|current| !current.is_same(link))
            && self.is_ready(&current).await
        {
            return true;
        }
        self.state().failed_at.insert(link.address().clone(), Instant::now());
        for _ in 0..MAX_REPLACEMENTS {
            let address = self.next_address(&self.state());
            if self.connect(&address, true).await.is_ok() {
                return true;
            }
        }
        false
    }

    fn next_address(&self, state: &State) -> Authority {
        let oldest = state.members.iter().chain(&self.endpoints).min_by_key(|it| state.failed_at.get(*it));
        oldest.expect("a channel has an endpoint").clone()
    }

    /// Sends further calls to another server. Returns whether the link was the current one.
    pub fn abandon(&self, link: &Link) -> bool {
        let mut state = self.state();
        let was_current = state.current.take_if(|current| current.is_same(link)).is_some();
        if was_current {
            state.failed_at.insert(link.address().clone(), Instant::now());
        }
        was_current
    }

    /// Opens the next connection to an endpoint, which may lead to the primary by now. The members remain as a fallback. Returns
    /// whether the link was the current one.
    pub(crate) fn leave_store(&self, link: &Link) -> bool {
        let was_current = link.opened.elapsed() >= LEAVE_STORE_AFTER && self.abandon(link);
        if was_current {
            let State { members, failed_at, .. } = &mut *self.state();
            let others = members.iter().filter(|member| !self.endpoints.contains(member));
            // Of two addresses with the same time, the member would come first.
            let later = Instant::now() + Duration::from_nanos(1);
            failed_at.extend(others.map(|member| (member.clone(), later)));
        }
        was_current
    }

    pub(crate) fn set_members(&self, members: Vec<Authority>) {
        let mut state = self.state();
        state.failed_at.retain(|address, _| members.contains(address) || self.endpoints.contains(address));
        state.members = members;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_needs_a_port_and_a_known_scheme() {
        let parsed = |text| parse_endpoint(text).ok().map(|(address, is_tls)| (address.to_string(), is_tls));
        assert_eq!(parsed(" https://[::1]:2379/"), Some(("[::1]:2379".to_owned(), true)));
        assert_eq!(parsed("etcd:2379"), Some(("etcd:2379".to_owned(), false)));
        for wrong in ["", "etcd", "etcd:0", "unix://etcd:1", "root:secret@etcd:2379", "http://etcd:2379/v3"] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }
}
