//! Requests to the members of one store, with credentials on the ports that need them.
//!
//! The status of the StorageCluster shows which ports do. It can be stale, so a plain request that a member rejects is repeated with credentials.
//! A request that fails with TLS is never repeated without.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_client::admin::{HistoryEvent, Plan};
use annulus_crds::security::{Clients, TlsClients, TlsMembers};
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::connect::Server;
use crate::credentials::Credentials;
use crate::port_error::Error;
use crate::ports::{Request, Response};

pub(crate) const CLIENT_PORT: u16 = 7070;
pub(crate) const ADMIN_PORT: u16 = 7071;
/// Time for a short response, including the token, the tunnel and the handshake. Pods on lost nodes never respond.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a response that can be large.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of members to try for one request.
const MAX_TRIED_MEMBERS: usize = 3;
const LOCKS_PER_PAGE: usize = 1000;
const MAX_LOCK_PAGES: usize = 100;

pub(crate) struct Members<'a> {
    server: &'a Server,
    cluster: &'a Cluster,
    /// Created on first use. A missing permission is remembered too.
    credentials: Mutex<Option<Result<Credentials, Error>>>,
}

#[derive(Deserialize)]
struct History {
    events: Vec<HistoryEvent>,
}

#[derive(Deserialize)]
struct LockPage {
    items: Vec<Lock>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
struct Lock {
    holders: Vec<Holder>,
}

#[derive(Deserialize)]
struct Holder {
    /// `None`: it is not text.
    owner: Option<String>,
}

impl<'a> Members<'a> {
    pub(crate) fn of(server: &'a Server, cluster: &'a Cluster) -> Self {
        Self { server, cluster, credentials: Mutex::default() }
    }

    pub(crate) async fn send(&self, request: Request<'_>, limit: Duration) -> Result<Response, Error> {
        let sending = async {
            if !self.needs_credentials(request.port) {
                let response = request.send(self.server, None).await?;
                if !asks_for_credentials(&response) {
                    return Ok(response);
                }
            }
            request.send(self.server, Some(&self.credentials().await?)).await
        };
        timeout(limit, sending).await.map_err(|_| Error::Failed(format!("no response within {} s", limit.as_secs())))?
    }

    /// The store's own plan.
    pub(crate) async fn plan(&self) -> Result<Plan, Error> {
        self.get_from_any(ADMIN_PORT, Route::AdminPlan.path()).await
    }

    /// The last changes of the map, newest first.
    pub(crate) async fn history(&self) -> Result<Vec<HistoryEvent>, Error> {
        self.get_from_any(ADMIN_PORT, Route::AdminHistory.path()).await.map(|History { events }| events)
    }

    /// Number of locks that each owner holds.
    pub(crate) async fn locks_by_owner(&self) -> Result<BTreeMap<String, usize>, Error> {
        let (mut counts, mut cursor) = (BTreeMap::new(), String::new());
        for _ in 0..MAX_LOCK_PAGES {
            let page: LockPage = self
                .get_from_any(CLIENT_PORT, &format!("{}?limit={LOCKS_PER_PAGE}{cursor}", Route::Locks.path()))
                .await?;
            for owner in page.items.into_iter().flat_map(|lock| lock.holders).filter_map(|holder| holder.owner) {
                *counts.entry(owner).or_default() += 1;
            }
            let Some(next) = page.cursor else { return Ok(counts) };
            cursor = format!("&cursor={next}");
        }
        Err(Error::Failed(format!("the store has more than {MAX_LOCK_PAGES} pages of locks")))
    }

    /// The response of the first ready member that has one, or the last error.
    async fn get_from_any<T: DeserializeOwned>(&self, port: u16, path: &str) -> Result<T, Error> {
        let mut last = "no member is ready".to_owned();
        for member in self.cluster.members().iter().filter(|member| member.ready).take(MAX_TRIED_MEMBERS) {
            let response = self.send(Request::get(&member.name, port, path), LONG_TIMEOUT).await;
            match response.and_then(|response| response.json()) {
                Err(Error::Failed(reason)) => last = format!("{}: {reason}", member.name),
                result => return result,
            }
        }
        Err(Error::Failed(last))
    }

    pub(crate) fn needs_credentials(&self, port: u16) -> bool {
        self.cluster.security().is_some_and(|security| match port {
            CLIENT_PORT => security.clients == Clients::Authenticated || security.tls_clients == TlsClients::Required,
            _ => security.tls_members == TlsMembers::Required,
        })
    }

    pub(crate) async fn credentials(&self) -> Result<Credentials, Error> {
        let mut kept = self.credentials.lock().await;
        match &*kept {
            Some(Ok(credentials)) if credentials.is_fresh() => Ok(credentials.clone()),
            Some(Err(error @ Error::Forbidden { .. })) => Err(error.clone()),
            _ => kept.insert(Credentials::create(self.server, &self.cluster.name).await).clone(),
        }
    }
}

/// Whether a member has rejected a request for its lack of TLS or a token. Such a request has changed nothing.
fn asks_for_credentials(response: &Response) -> bool {
    matches!(response.status, StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED)
        && response.problem().is_some_and(|kind| {
            kind.ends_with(Kind::TlsRequired.slug()) || kind.ends_with(Kind::Unauthenticated.slug())
        })
}
